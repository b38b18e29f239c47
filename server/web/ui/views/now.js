// Now: one headline, then what needs attention, what moved, and whether the next failure would be survived.
import { html } from '../vendor/preact.js';
import { balance, pauseOrResume } from '../actions.js';
import { all, get, isStale, status, useRead } from '../live.js';
import { Changes, Filter, Findings, Head, Mark, Section, Tile } from '../parts.js';
import { filtered, findings, findingsBy, node, pauses, readiness, standing } from '../parts.js';
import * as say from '../words.js';
import { Grid } from './grid.js';
import { quorum } from './servers.js';

function headlineOf(found, services) {
  const down = services.filter((it) => it.kind === 'primary' && it.state[0] === 'critical');
  const moving = services.find((it) => it.kind === 'primary' && it.state[0] === 'moving');
  const moved = found.filter((it) => it.what.code === 'failed_over');
  if (status()?.leader === null) return ['critical', "Tenure's servers have no quorum"];
  if (isStale() || get('failed', 'status')) return ['neutral', 'The current state is unknown'];
  if (down.length) return ['critical', `${down.length > 1 ? `${down.length} services have` : `${down[0].name} has`} no working primary`];
  if (moving) return ['moving', `${moving.primary} is taking over as primary of ${moving.name}`];
  if (!status() || services.some((it) => !it.overview)) return ['neutral', 'Asking the leader…'];
  if (say.worst(found) === 'critical') return ['critical', 'A critical problem needs an operator'];
  if (say.worst(found) === 'unknown') return ['unknown', 'Not all services are known to work'];
  if (services.some((it) => it.adoption)) return ['warning', 'The installation is not finished'];
  if (moved.length) return ['warning', moved.length > 1 ? `${moved.length} services failed over, and are up again` : `${moved[0].subject.values} failed over, and is up again`];
  return found.length ? ['warning', `All services work, with ${say.count(status().stories.length, 'warning')}`] : ['ok', 'All is well'];
}

// One change of the last day. A change that may have lost writes comes before a later one that did not.
function latest(recent) {
  const today = recent.filter((it) => it.from && Date.now() - it.stamp_ms < 86400e3);
  const it = today.find((one) => !one.completeness.lossless) ?? today[0];
  return it ? html`<a href="/change/${it.service}/${it.epoch}">${it.service} moved to ${it.to}</a> ${say.ago(it.stamp_ms)}. ${say.cause(it)}. <b>${say.loss(it)}.</b>`
    : recent.every((one) => Date.now() - one.stamp_ms >= 86400e3) && 'No failover or switchover in the last 24 hours.';
}

function Survival({ primaries }) {
  const automatic = (isReady) => primaries.filter((it) => it.overview?.has_agents && (readiness(it)[0] === 'ok') === isReady);
  const [ready, weak, manual] = [automatic(true), automatic(false), primaries.filter((it) => it.overview?.has_agents === false)];
  const named = (list) => (list.length > 1 ? say.count(list.length, 'service') : list[0].name);
  const [level, value, note] = primaries.some((it) => !it.overview) ? ['neutral', 'Unknown', 'The leader has not answered yet.']
    : weak.length ? ['warning', 'Not ready', `${named(weak)} could not fail over now.`]
    : ready.length ? ['ok', 'Ready', `${named(ready)} would fail over automatically.`] : ['neutral', 'No automatic failover', ''];
  return html`<${Tile} label="The next failover" level=${level} value=${value}><p>${note}</p>${manual.length > 0 && `${named(manual)} can only be failed over manually.`}<//>`;
}

function Automation() {
  const paused = pauses();
  const history = useRead(paused.length ? '/v1/history?limit=1000' : null, 600e3, paused.map((it) => it.modified).join());
  const by = (pause) => history.data?.find((it) => it.revision === pause.modified)?.actor;
  const value = paused.some((it) => it.scope === 'cluster') ? 'Paused' : paused.length ? 'Partly paused' : 'On';
  return html`
    <${Tile} label="Automation" level=${paused.length ? 'warning' : 'ok'} value=${value}>
      ${paused.slice(0, 3).map((it) => html`<p>${it.service ?? it.node ?? 'The whole cluster'}${by(it) && `, by ${by(it)}`}, ${say.until(it.until_ms)}: ${it.reason}</p>`)}
      ${pauseOrResume('cluster')}
    <//>`;
}

// Shows nothing unless a switchover would spread the primaries better.
function Crowded() {
  const primaries = all('assignment').map((it) => it.primary?.node).filter(Boolean);
  const moves = useRead(primaries.length > 1 ? '/v1/balance' : null, 15e3, primaries.join()).data?.moves ?? [];
  return moves.length > 0 && html`
    <div class="notice neutral bar" role="group" aria-label="Balance">
      <${Mark} level="neutral">${node(moves[0].from)} has more than its share of primaries. ${say.count(moves.length, 'switchover')} would balance them.<//>
      ${balance(moves[0])}
    </div>`;
}

export function Now() {
  const [found, of, recent] = [findings(), findingsBy('service'), get('deployment', 'recent')];
  const services = all('service').map(({ name, policy }) => {
    const it = { name, policy, kind: policy.kind, ...standing(name) };
    const own = it.kind === 'primary' ? it.state[0] : it.overview ? 'ok' : 'neutral';
    return { ...it, level: own === 'ok' || (own === 'neutral' && of(name).length) ? say.worst(of(name)) : own };
  });
  services.sort((a, b) => say.rank(a.level) - say.rank(b.level) || say.byName(a.name, b.name));
  const shown = filtered(services, (it) => `${it.name} ${it.primary ?? ''} ${it.kind} ${it.level}`);
  const [level, headline] = headlineOf(found, services);
  const servers = quorum();
  // During an outage, "Nothing lost" about an earlier change would mislead. So the headline omits that change.
  const isOver = level === 'ok' || level === 'warning';
  return html`
    <${Head} level=${level} title=${headline}>${isOver && recent && latest(recent)}<//>
    <${Findings} list=${found} />
    <div class="tiles">
      <${Survival} primaries=${services.filter((it) => it.kind === 'primary')} />
      <${Tile} label="Servers" level=${servers.level} value=${servers.answer}>${servers.meaning}<//>
      <${Automation} />
    </div>
    <${Section} title="Services" aside=${html`<${Filter} label="Filter services" />`}>
      <${Grid} services=${shown} />
      <${Crowded} />
    <//>
    ${recent?.length > 0 && html`<${Section} title="Latest changes"><${Changes} receipts=${recent} named /><//>`}`;
}
