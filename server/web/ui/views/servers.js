// Tenure's own servers: who leads, how many may fail, and whether their states agree.
import { html, useState } from '../vendor/preact.js';
import { read, deployment, status } from '../live.js';
import { Answer, Commands, Findings, Head, Mark, Section, Table, findings, grouped } from '../parts.js';
import * as say from '../words.js';

export function quorum() {
  if (!status()) return { level: 'neutral', answer: 'Unknown' };
  const voters = status().servers.filter((it) => it.voter);
  const [up, need] = [voters.filter((it) => it.reachable).length, Math.floor(voters.length / 2) + 1];
  const answer = `${up} of ${voters.length} up`;
  if (status().leader === null) return { level: 'critical', answer, meaning: `A quorum needs ${say.count(need, 'server')}. Without a quorum, nothing can fail over.` };
  const spare = up > need ? `The cluster can lose ${say.count(up - need, 'server')} and keep its quorum.` : 'Losing one more server would stop all failovers.';
  return { level: up < voters.length ? 'warning' : 'ok', answer, meaning: `Server ${status().leader} is the leader. ${spare}` };
}

// Writes go on while the servers answer. Only digests of the same log entry can be compared.
function agreement(digests) {
  const groups = [...grouped(digests.filter((it) => !it.error), (it) => it.applied).values()];
  if (groups.some((same) => same.some((it) => it.digest !== same[0].digest))) return ['critical', 'The servers have different states at the same log entry.'];
  const most = Math.max(0, ...groups.map((same) => same.length));
  return most === digests.length ? ['ok', 'All servers have the same state.']
    : ['neutral', `Only ${most} of ${digests.length} servers answered at the same log entry. Compare again.`];
}

// A digest reads a server's whole state, so only a person starts it.
function Digests() {
  const [digests, setDigests] = useState(null);
  const compare = () => {
    setDigests({});
    read('/v1/raft/digest').then((data) => setDigests({ data }), (error) => setDigests({ error }));
  };
  const result = ([level, text]) => html`<p class="notice ${level}" role="status"><${Mark} level=${level}>${text}<//></p>`;
  return html`
    <${Section} title="Do their states agree?" aside=${deployment.caller.may_act && html`<button onClick=${compare}>Compare now</button>`}>
      ${digests ? html`<${Answer} of=${digests}>${(list) => result(agreement(list))}<//>` : html`<p class="empty">An operator can compare them. Each server reads its whole state for this.</p>`}
    <//>`;
}

export function Servers() {
  const { level, answer, meaning } = quorum();
  const cells = (it) => {
    const log = it.reachable ? it : null;
    return [
      html`<${Mark} level=${it.reachable ? 'ok' : 'critical'}><b>Server ${it.id}</b><small>${it.api}</small><//>`,
      it.reachable ? html`${it.role}${!it.voter && ', not a voter'}<small>term ${say.inEra(it.term)}</small>` : 'does not answer',
      html`${it.reachable && `entry ${say.number(it.applied)}`}<small>${it.lag !== null && !it.leader && `${say.number(it.lag)} behind`}</small>`,
      log?.sync_p99_us ? `${(log.sync_p99_us / 1000).toFixed(1)} ms` : null,
      !log ? null : !log.checkpoint ? 'none yet' : html`${say.count(log.applied - log.checkpoint, 'entry', 'entries')} ago<small>${log.checkpoint_ms && say.ago(log.checkpoint_ms)}</small>`,
      log?.version ?? null,
    ];
  };
  return html`
    <${Head} above="Servers" level=${level} title=${answer}>${meaning}<//>
    <${Findings} list=${findings().filter((it) => it.subject.code.startsWith('server'))} />
    <${Table} columns=${['Server', 'Role', 'Log', 'Disk sync, p99', 'Checkpoint', 'Version']} rows=${status()?.servers ?? []} cells=${cells} empty="Asking the servers…" />
    <${Digests} />
    <${Commands} lines=${[['Show their Raft status', 'raft status'], ['Compare their states', 'raft digest'], ['Transfer leadership', 'raft transfer']]} />`;
}
