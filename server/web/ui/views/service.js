// One service: who serves, what the leader thinks, what would happen, and what happened.
import { html } from '../vendor/preact.js';
import { review, pauseOrResume, rehearse, switchover } from '../actions.js';
import { get, useRead } from '../live.js';
import { Answer, Changes, Commands, Findings, Head, Mark, Section, Table, Tile } from '../parts.js';
import { addressNote, findingsBy, node, readiness, runbookCode, sentence, standing, summaryOf } from '../parts.js';
import * as say from '../words.js';
import { Replication } from './replication.js';

const ROLES = { primary: 'primary', in_sync: 'replica, in sync', syncing: 'replica, catching up', behind: 'replica, behind', differs: 'replica, other data' };
// The log goes on listing a replica as in sync after its link has broken. The leader's evidence comes first.
const isOnlyListed = (it) => it.assigned === 'in_sync' && !standing(it.service).replicas.includes(it.node);
export const role = (it) => (isOnlyListed(it) ? 'replica, not in sync now' : ROLES[it.assigned]) ?? (get('assignment', it.service) ? 'not in sync' : 'peer');
export const health = (it) => html`<${Mark} level=${say.healthLevel(it.health)}>${it.health}${it.note && html`<small>${it.note}</small>`}<//>`;

// The leader's facts have the positions of the latest heartbeats. The records have older ones.
function Instances({ instances, facts, primary }) {
  const heard = (name) => facts?.find((it) => it.code === 'instance' && it.values.node === name)?.values;
  const position = (name) => {
    const own = heard(name);
    return own?.offset == null ? null : html`${say.number(own.offset)}<small>${own.silent > 3000 && `reported ${say.length(own.silent)} ago`}</small>`;
  };
  const order = (it) => (it.node === primary ? -1 : say.rank(say.healthLevel(it.health)));
  const requests = (it) => {
    if (it.takes_requests === undefined) return 'unknown';
    if (!it.takes_requests) return 'no';
    return primary && it.node !== primary ? 'only reads' : 'yes';
  };
  return html`
    <${Table} columns=${['Node', 'Role', 'Health', 'Gets requests', 'Address', ...(facts ? ['Position'] : [])]} id=${(it) => it.node}
      rows=${[...instances].sort((a, b) => order(a) - order(b))} empty="This service has no instances yet."
      cells=${(it) => [html`<b>${node(it.node)}</b>`, role(it), health(it), requests(it), html`<code>${it.endpoint}</code>`, ...(facts ? [position(it.node)] : [])]} />`;
}

const REACH = {
  critical: 'Clients cannot reach the service through its proxy.',
  unknown: 'No proxy is known to serve clients.',
  warning: 'One of its proxies fails.',
};

function WayIn({ name }) {
  const summary = summaryOf(name);
  const { reach } = standing(name);
  const [first, ...others] = summary?.addresses ?? [];
  const note = first && addressNote(summary);
  return html`
    <${Tile} label="Clients connect to" level=${reach === 'ok' ? null : reach} value=${first ?? 'Unknown'}>
      ${others.length > 0 && html`<p>or ${others.join(', ')}</p>`}
      ${REACH[reach] ?? (note && `This is ${note}.`)}
    <//>`;
}

// A primary that was named by hand has no receipt. The history may still have the time.
function Since({ name, now, overview }) {
  const history = useRead(overview && !overview.since_ms ? '/v1/history?limit=1000' : null, 600e3, now.epoch);
  const isIt = ({ what }) => what.code === 'promoted' && what.values.service === name && what.values.succeeds === now.epoch - 1;
  const ms = overview?.since_ms ?? history.data?.find(isIt)?.stamp_ms;
  if (ms) return html`<p>Primary since ${say.local(ms)}.</p>Epoch ${say.inEra(now.epoch)} began ${say.ago(ms)}.`;
  return `Epoch ${say.inEra(now.epoch)}${now.epoch === 1 ? '. The primary has never moved' : ''}.`;
}

const Decision = ({ decision, blocker, facts }) => html`
  <details class="card">
    <summary><${Mark} level=${decision ? 'moving' : blocker.kind === 'nothing' ? 'ok' : 'warning'}>${sentence((decision ?? blocker).sentence)}${runbookCode(blocker?.runbook)}<//></summary>
    <ul class="effects">${facts.map((it) => html`<li>${it.sentence}</li>`)}</ul>
  </details>`;

function WithPrimary({ name, policy, found }) {
  const it = standing(name);
  const { now, overview, primary, replicas, state } = it;
  const news = `${now?.modified} ${state} ${found.map((one) => one.what.code)}`;
  const isAutomatic = get('overview', name)?.has_agents;
  const shown = useRead(`/v1/services/${name}`, 2000, news);
  const explained = useRead(isAutomatic ? `/v1/explain/${name}` : null, 1000, news);
  const receipts = useRead(`/v1/receipts?service=${name}&limit=32`, 10e3, news);
  const open = receipts.data?.find((it) => it.is_open);
  const [level, answer, why] = readiness(it);
  const next = it.forecast?.takes_over ?? replicas[0] ?? 'NODE';
  const move = !isAutomatic ? ['Set another primary manually', `service manual primary ${name} --to ${next} --expected-epoch ${now?.epoch ?? 0}`]
    : !primary ? ['Choose the first primary', `service start ${name} --on NODE`]
    : state[0] === 'critical' ? ['Replace the primary', `failover ${name}`] : ['Move the primary', `switchover ${name} --to ${next}`];
  return html`
    <div class="bar top">
      <${Head} above="Service" title=${name} />
      <div class="buttons">
        ${open && review(open)}${isAutomatic && state[0] === 'ok' && [switchover(name), rehearse(name)]}${pauseOrResume('service', name)}
      </div>
    </div>
    <${Findings} list=${found} />
    <div class="tiles">
      <${Tile} label="Primary" level=${state[0]} value=${primary ? html`${node(primary)} ${state[1]}` : 'None'}>
        ${primary && html`<${Since} name=${name} now=${now} overview=${overview} />`}
      <//>
      <${WayIn} name=${name} />
      <${Tile} label="If ${primary ?? 'the primary'} dies now" level=${level} value=${answer}>${why}<//>
      <${Tile} label="Replicas" level=${replicas.length < policy.replicas ? 'warning' : 'ok'} value="${replicas.length} of ${policy.replicas} in sync">
        ${say.protection(policy, now?.acks)}
        ${now?.loss > 0 && html` <b>${say.count(now.loss, 'change')} of primary may have lost some.</b>`}
      <//>
    </div>
    ${isAutomatic && !policy.stateless && primary && shown.data && html`
      <${Replication} name=${name} primary=${primary} state=${state} instances=${shown.data.instances} facts=${explained.data?.facts} role=${role} />`}
    ${isAutomatic && html`<${Section} title="What Tenure is doing"><${Answer} of=${explained}>${Decision}<//><//>`}
    <${Section} title="Instances">
      <${Answer} of=${shown}>${({ instances }) => html`<${Instances} instances=${instances} facts=${explained.data?.facts} primary=${primary} />`}<//>
    <//>
    <${Section} title="Changes of primary" aside=${html`<a href="/history?q=${name}">History</a>`}>
      <${Answer} of=${receipts}>${(list) => html`<${Changes} receipts=${list} />`}<//>
    <//>
    <${Commands} lines=${[
      open && ['Mark the failover as reviewed', `service review ${name} --epoch ${open.epoch}`],
      ['Explain its state', `explain ${name}`],
      primary && ['Predict a failover', `what-if node lost ${primary}`],
      overview && move,
    ]} />`;
}

function WithoutPrimary({ name, policy, found }) {
  const { overview } = standing(name);
  const shown = useRead(`/v1/services/${name}`, 3000, overview?.healthy);
  return html`
    <div class="bar top">
      <${Head} above="Service" title=${name}>
        ${overview && `${say.number(overview.healthy)} of ${say.count(overview.instances, 'instance')} healthy. `}
        ${policy.kind === 'peers' ? `The service needs ${policy.healthy_min}.` : html`<a href="/copies/${name}">See its copies.</a>`}
      <//>
      ${policy.kind === 'copies' && pauseOrResume('service', name)}
    </div>
    <${Findings} list=${found} />
    <div class="tiles"><${WayIn} name=${name} /></div>
    <${Section} title="Instances"><${Answer} of=${shown}>${({ instances }) => html`<${Instances} instances=${instances} />`}<//><//>
    <${Commands} lines=${[['Show the service', `service show ${name}`], ['Follow its changes', `cluster watch ${name}`]]} />`;
}

export function Service({ name }) {
  const policy = get('service', name)?.policy;
  if (!policy) return html`<${Head} title="There is no such service"><a href="/">See all services.</a><//>`;
  return html`<${policy.kind === 'primary' ? WithPrimary : WithoutPrimary} name=${name} policy=${policy} found=${findingsBy('service')(name)} />`;
}
