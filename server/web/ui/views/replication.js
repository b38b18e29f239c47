// Who replicates from whom, and each replica's lag. The servers keep no past lag, so this tab collects the samples.
import { html, useLayoutEffect } from '../vendor/preact.js';
import { isStale, redraw } from '../live.js';
import { Mark, Section, node, useFirst } from '../parts.js';
import * as say from '../words.js';

const KEPT_MS = 300e3;
// The leader repeats the last heartbeat of a dead agent. An older heartbeat proves nothing (promise 10).
const HEARD_MS = 3000;
// A sample says nothing about a later time than this. Without the limit, a line would bridge a time that nobody saw.
const GAP_MS = 5000;

// The samples of each service. They outlive the view, so a look at another view leaves only a gap.
const samples = new Map();

// One replica, by the latest heartbeats. `follows` is true, false or unknown. `lag` is missing unless it is known.
function reading(own, lead, facts) {
  const fact = (code, of) => facts.find((it) => it.code === code && it.values.node === of?.node)?.values;
  const [epoch, heard, ahead] = [fact('primary', lead)?.epoch, fact('instance', own), fact('instance', lead)];
  const answers = (it) => it.presence === 'running' && !['failing', 'unknown'].includes(it.health);
  if (!heard || heard.silent > HEARD_MS) return { why: 'its agent does not report' };
  // An instance that does not answer its agent may still replicate.
  if (!answers(heard) && heard.presence !== 'exited') return { why: heard.note || `its health is ${heard.health}` };
  if (!heard.linked || !answers(heard)) return { follows: false };
  // After a change of primary, a replica may still be linked to the old one.
  if (own.role_epoch !== epoch) return { why: 'it has not reported since the primary changed' };
  if (!ahead || ahead.silent > HEARD_MS || !answers(ahead)) return { follows: true, why: 'the primary does not report' };
  if (heard.offset === null || ahead.offset === null) return { follows: true, why: 'a replication position is missing' };
  if (own.position.state !== 'known' || own.position.history !== lead.position.history) return { follows: true, why: 'the replication histories differ' };
  return { follows: true, lag: Math.max(0, ahead.offset - heard.offset) };
}

function sample(name, instances, facts) {
  const lead = instances.find((it) => it.node === facts.find((one) => one.code === 'primary')?.values.node);
  const of = new Map(instances.filter((it) => it !== lead).map((it) => [it.node, reading(it, lead, facts)]));
  samples.set(name, [...(samples.get(name) ?? []), { at: Date.now(), primary: lead?.node, of }]);
  for (const [key, list] of samples) samples.set(key, list.filter((it) => Date.now() - it.at <= KEPT_MS));
  redraw();
}

// No report names its unit. Only the agents of Redis, PostgreSQL (`timeline`) and MySQL (`gtid`) report these values.
const unitOf = (instances) => (instances.some((it) => it.facts.barrier.driver === 'redis' || 'timeline' in it.attributes) ? ['byte', 'bytes']
  : instances.some((it) => 'gtid' in it.attributes) ? ['transaction', 'transactions'] : ['unit of position', 'units of position']);

// Splits one replica's samples into runs of [time, lag]. An unknown lag, a gap or a new primary ends a run.
function runsOf(list, name) {
  const runs = [];
  list.forEach(({ at, primary, of }, index) => {
    const [lag, before] = [of.get(name)?.lag, list[index - 1]];
    if (lag === undefined) return;
    if (before?.of.get(name)?.lag === undefined || before.primary !== primary || at - before.at > GAP_MS) runs.push([]);
    runs.at(-1).push([at, lag]);
  });
  return runs;
}

const highest = (runs) => Math.max(0, ...runs.flat().map(([, lag]) => lag));

function Chart({ name, runs, from, to, top, unit }) {
  const [x, y] = [(at) => (1000 * (at - from)) / (to - from || 1), (lag) => 92 - (84 * lag) / (top || 1)];
  const most = runs.length ? `highest ${say.count(highest(runs), ...unit)}` : 'no lag is known';
  const known = (run) => html`
    <rect x=${x(run[0][0])} width=${x(run.at(-1)[0]) - x(run[0][0])} height="100" />
    <polyline points=${[run[0], ...run].map(([at, lag]) => `${x(at)},${y(lag)}`).join(' ')} />`;
  return html`
    <div class="chart">
      <svg viewBox="0 0 1000 100" preserveAspectRatio="none" role="img" aria-label="Lag of ${name} since ${say.local(from)}: ${most}">${runs.map(known)}</svg>
      <small aria-hidden="true"><span>${say.length(Math.max(to - from, 1000))} ago</span><span>${most}</span><span>now</span></small>
    </div>`;
}

function Replica({ it, now: { follows, lag, why }, primary, unit, role, children }) {
  const waiting = lag !== undefined && Number(it.attributes.lag_transactions);
  const [level, link] = follows ? ['linked', `replicates from ${primary}`] : follows === false ? ['warning', `does not replicate from ${primary}`] : ['unknown', 'replication status unknown'];
  return html`
    <li class=${level}>
      <div class="box">
        <div>
          <b>${node(it.node)}</b> <span class="dim">${role(it)}</span>
          <${Mark} level=${!follows ? level : lag === undefined ? 'unknown' : 'moving'}>
            ${link}
            <small>${lag === undefined ? `lag unknown${why ? `: ${why}` : ''}` : `lag: ${say.count(lag, ...unit)}`}</small>
            ${waiting > 0 && html`<small>received, but not applied yet: ${say.count(waiting, ...unit)}</small>`}
          <//>
        </div>
        ${children}
      </div>
    </li>`;
}

// `facts` is a new list with each answer of the leader. A failed request leaves the old list, and so adds no sample.
export function Replication({ name, primary, state, instances, facts, role }) {
  useLayoutEffect(() => void (facts && sample(name, instances, facts)), [facts]);
  const replicas = instances.filter((it) => it.node !== primary).sort((a, b) => say.byName(a.node, b.node));
  const [shown, more] = useFirst(replicas, 8);
  const [list, unit] = [samples.get(name) ?? [], unitOf(instances)];
  const last = list.at(-1);
  const isCurrent = last?.primary === primary && Date.now() - last.at <= GAP_MS && !isStale();
  const [from, to] = [list[0]?.at ?? Date.now(), isCurrent ? last.at : Date.now()];
  const runs = new Map(shown.map((it) => [it.node, runsOf(list, it.node)]));
  const top = highest([...runs.values()].flat());
  const replica = (it) => html`
    <${Replica} key=${it.node} it=${it} now=${(isCurrent && last.of.get(it.node)) || { why: 'the leader has not answered' }} primary=${primary} unit=${unit} role=${role}>
      <${Chart} name=${it.node} runs=${runs.get(it.node)} from=${from} to=${to} top=${top} unit=${unit} />
    <//>`;
  return replicas.length > 0 && html`
    <${Section} title="Replication">
      <div class="card">
        <div class="tree">
          <div class="box"><b>${node(primary)}</b> <span class="dim">primary</span><${Mark} level=${state[0]}>${state[1]}<//></div>
          <ul aria-label="Replicas">${shown.map(replica)}</ul>
        </div>
        ${more}
      </div>
      <small>
        Lag is the primary's position minus the replica's, in ${unit[1]}. The two come from different heartbeats, so it is approximate.
        This tab has sampled it since ${say.local(from)}, and keeps ${say.length(KEPT_MS)}. All charts use the same scale. Where a chart is hatched, the lag is unknown.
      </small>
    <//>`;
}
