// Numbers, times and codes as words.

export const number = new Intl.NumberFormat('en').format;
export const count = (n, one, many = `${one}s`) => `${number(n)} ${n === 1 ? one : many}`;
// An epoch or a term. After a recovery the integer begins at 10^12 times the era.
export const inEra = (n) => (n < 1e12 ? `${n}` : `${n % 1e12} of era ${Math.floor(n / 1e12)}`);
// Some names, or only how many they are if a list would be too long to read.
export const listed = (names, noun) => (names.length > 5 ? count(names.length, noun) : new Intl.ListFormat('en').format(names));
export const capitalized = (text) => text.charAt(0).toUpperCase() + text.slice(1);
export const byName = new Intl.Collator('en', { numeric: true }).compare;
export const utc = (ms) => new Date(ms).toISOString().replace('T', ' ').replace('Z', ' UTC');
export const local = new Intl.DateTimeFormat(undefined, {
  month: 'short', day: 'numeric', hour: '2-digit', minute: '2-digit', second: '2-digit', hourCycle: 'h23', timeZoneName: 'short',
}).format;

export function length(ms) {
  if (ms < 1000) return `${Math.round(ms)} ms`;
  if (ms < 10e3) return `${+(ms / 1000).toFixed(1)} s`;
  if (ms < 120e3) return `${Math.round(ms / 1000)} s`;
  if (ms < 7200e3) return `${Math.round(ms / 60e3)} min`;
  return ms < 172800e3 ? `${Math.round(ms / 3600e3)} h` : `${Math.round(ms / 86400e3)} days`;
}

export const ago = (ms) => (Date.now() - ms < 10e3 ? 'just now' : `${length(Date.now() - ms)} ago`);
export const until = (ms) => (ms ? `until ${local(ms)}` : 'until further notice');

export function bytes(n) {
  const power = Math.min(5, Math.floor(Math.log2(n || 1) / 10));
  return `${+(n / 1024 ** power).toFixed(1)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'][power]}`;
}

// One word for a shell.
export const quoted = (text) => (/^[\w.:,/-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`);

const RANKS = ['critical', 'unknown', 'warning', 'moving'];
export const rank = (level) => (RANKS.includes(level) ? RANKS.indexOf(level) : RANKS.length);
export const worst = (findings) => RANKS.find((level) => findings.some((it) => it.severity === level)) ?? 'ok';
export const healthLevel = (health) => ({ healthy: 'ok', starting: 'moving', failing: 'critical' })[health] ?? 'warning';

export const isFailover = ({ cause }) => ['exited', 'node_lost', 'agent_lost', 'stuck', 'one_way_partition', 'cut_off'].includes(cause);

const stopped = (evidence) => evidence.find(({ code }) => code === 'stopped')?.values.why;

export const cause = ({ cause, from, evidence }) => ({
  lease: `The agent on ${from} stopped the primary, because its lease had run out`,
  restart: `An operator ordered a restart of the primary on ${from}`,
  first: 'The service had no primary yet',
  exited: `The process on ${from} exited`,
  node_lost: `The node ${from} stopped responding`,
  agent_lost: `The agent on ${from} stopped responding`,
  stuck: `${from} was running, but stopped taking writes`,
  one_way_partition: `${from} no longer received messages from Tenure's leader`,
  cut_off: `${from} was cut off from its replicas`,
  caught_up: `Another instance caught up from the interim primary ${from}`,
  switchover: 'An operator asked for a switchover',
  drain: `${from} was drained or stopped`,
  operator: 'An operator asked for a failover',
})[stopped(evidence) ?? cause] ?? cause;

export const fence = ({ fence, from }) => ({
  nobody: 'There was no primary to stop.',
  confirmed: `The agent of ${from} confirmed that it takes no more writes.`,
  exited: `The agent of ${from} saw the process exit.`,
  lease_over: `The lease of ${from} expired after ${length(fence.silent_ms)} without a sign of life. It did not confirm that it had stopped.`,
  operator: `An operator stated that ${from} is off.`,
})[fence.proof] ?? fence.proof;

const cameBack = ({ returned }) => ['ahead', 'diverged'].includes(returned?.rejoin);
const notCompared = ({ returned }) => returned?.rejoin === 'not_compared';
const leftBehind = ({ evidence }) => evidence.some(({ code }) => code === 'left_behind');

export const lossLevel = (it) => (!it.completeness.lossless ? 'critical' : cameBack(it) || leftBehind(it) ? 'warning' : 'ok');
export const loss = (it) => (!it.completeness.lossless ? 'Acknowledged writes may be lost' : cameBack(it) ? 'No acknowledged write lost, but later ones were'
  : leftBehind(it) ? 'No replicated write lost, but something was left behind'
  : it.other_writes || notCompared(it) ? 'No acknowledged write lost' : 'Nothing lost');

const covered = ({ completeness, from, to }) => ({
  first: 'Nothing was written before.',
  kept: `${to} restarted with all its data.`,
  stateless: 'The service has no data.',
  equal: `${to} had every write of ${from} when it took over.`,
  proven: `${to} has every write that a replica had acknowledged. The replication positions of ${completeness.heard?.join(', ')} prove it.`,
  best_survivor: `Restarts left no proof, and ${to} had the most data once all members were back. ${
    completeness.has_all_that_survived ? 'Nothing that survived the restarts was lost.' : 'It is unknown whether writes were lost.'}`,
  bounded: `${to} was ${number(completeness.lacks)} bytes or transactions behind the last position that ${from} reported.`,
})[completeness.proof] ?? `Nothing proves that ${to} has every acknowledged write. Check the data.`;

export const proof = (it) => `${covered(it)}${it.other_writes ? ` ${it.other_writes}` : ''}`;

// One sentence for each loss that `proof` does not cover.
export function discarded(it) {
  const left = it.evidence.filter(({ code }) => code === 'left_behind').map((one) => `${capitalized(one.sentence)}.`);
  const returned = cameBack(it) || notCompared(it) ? [`${it.from} ${it.returned.sentence}.`] : [];
  return [...left, ...returned, ...(it.set_aside ?? [])];
}

// Whether a service's mode allows an automatic failover that loses writes.
export const mayLoseWrites = ({ mode, stateless }) => !stateless && Boolean(mode?.startsWith('asynchronous'));

// What a service's mode, and the acknowledgements in force, mean for its writes.
export const protection = ({ mode, stateless }, acks) => (stateless ? 'The service has no data.'
  : acks > 0 ? `The mode is ${mode}, and each write waits for ${count(acks, 'replica')}.`
  : mode.startsWith('asynchronous') ? `The mode is ${mode}, so a failover can lose the latest writes.`
  : `The mode is ${mode}, but writes wait for no replica until one has caught up.`);

export const outage = (forecast) => `${[forecast.outage_least_ms, forecast.outage_most_ms].map((ms) => (ms / 1000).toFixed(1)).join(' to ')} s`;
