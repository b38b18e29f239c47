// Now: one headline, then what needs attention, what moved, and whether the next failure would be survived.
import { html } from '../vendor/preact.js';
import { balance, pauseOrResume } from '../actions.js';
import { all, get, isStale, status, useRead } from '../live.js';
import { Changes, Filter, Findings, Head, Mark, Section, Tile } from '../parts.js';
import { filtered, findings, findingsBy, node, pauses, readiness, standing, summaryOf, tellsOfLoss } from '../parts.js';
import * as say from '../words.js';
import { Grid } from './grid.js';
import { quorum } from './servers.js';

const named = (services) => (services.length > 2 ? say.count(services.length, 'service') : say.listed(services.map((it) => it.name)));

// What is wrong with services of peers or copies whose health is critical.
function failureOf(services) {
  const has = `${named(services)} ${services.length > 1 ? 'have' : 'has'}`;
  if (services.every((it) => it.summary?.serving === 0)) return `${has} no instance that serves`;
  return services.every((it) => it.kind === 'peers') ? `${has} too few instances that serve` : `${has} a critical problem`;
}

// Each failover has a finding of its own, so one service may have several.
function failoversIn(found) {
  const servicesOf = (list) => [...new Set(list.map((it) => it.subject.values))].map((name) => ({ name }));
  const lossy = servicesOf(found.filter(tellsOfLoss));
  if (lossy.length) return `${named(lossy)} failed over, and may have lost writes`;
  const moved = servicesOf(found.filter((it) => it.what.code === 'failed_over'));
  return moved.length > 0 && `${named(moved)} failed over, and ${moved.length > 1 ? 'are' : 'is'} up again`;
}

function headlineOf(found, services) {
  const down = services.filter((it) => it.kind === 'primary' && it.state[0] === 'critical');
  const moving = services.find((it) => it.kind === 'primary' && it.state[0] === 'moving');
  const failing = services.filter((it) => it.kind !== 'primary' && it.health === 'critical');
  const unreachable = services.filter((it) => it.reach === 'critical');
  const failovers = failoversIn(found);
  if (status()?.leader === null) return ['critical', "Tenure's servers have no quorum"];
  if (isStale() || get('failed', 'status')) return ['neutral', 'The current state is unknown'];
  if (down.length) return ['critical', `${named(down)} ${down.length > 1 ? 'have' : 'has'} no working primary`];
  if (failing.length) return ['critical', failureOf(failing)];
  if (unreachable.length) return ['critical', `Clients cannot reach ${named(unreachable)}`];
  if (moving) return ['moving', `${moving.primary} is taking over as primary of ${moving.name}`];
  if (!status() || services.some((it) => !it.overview)) return ['neutral', 'Asking the leader…'];
  if (say.worst(found) === 'critical') return ['critical', 'A critical problem needs an operator'];
  if (say.worst(found) === 'unknown') return ['unknown', 'Not all services are known to work'];
  if (services.some((it) => it.adoption)) return ['warning', 'The installation is not finished'];
  if (failovers) return ['warning', failovers];
  return found.length ? ['warning', `All services work, with ${say.count(status().stories.length, 'warning')}`] : ['ok', 'All is well'];
}

// The latest change of the last day. An earlier one that may have lost writes is named too, because "Nothing lost" would hide it.
function latest(recent) {
  const today = recent.filter((it) => Date.now() - it.stamp_ms < 86400e3);
  const [last, ...earlier] = today.filter((it) => it.from);
  if (!last) return today.length === 0 && 'No failover or switchover in the last 24 hours.';
  const link = (it, text) => html`<a href="/change/${it.service}/${it.epoch}">${text}</a>`;
  const lossy = earlier.find((it) => !it.completeness.lossless);
  // A primary that was set by hand has no receipt.
  const primary = get('assignment', last.service)?.primary?.node;
  return html`
    ${link(last, `${last.service} moved to ${last.to}`)} ${say.ago(last.stamp_ms)}. ${say.cause(last)}. <b>${say.loss(last)}.</b>
    ${primary && primary !== last.to && ` Its primary is now ${primary}.`}
    ${lossy && html` ${link(lossy, `An earlier failover of ${lossy.service}`)} may have lost acknowledged writes.`}`;
}

function Survival({ primaries }) {
  const automatic = (isReady) => primaries.filter((it) => it.overview?.has_agents && (readiness(it)[0] === 'ok') === isReady);
  const [ready, weak, manual] = [automatic(true), automatic(false), primaries.filter((it) => it.overview?.has_agents === false)];
  const lossy = ready.filter((it) => say.mayLoseWrites(it.policy));
  const [level, value, note] = primaries.some((it) => !it.overview) ? ['neutral', 'Unknown', 'The leader has not answered yet.']
    : weak.length ? ['warning', 'Not ready', `${named(weak)} could not fail over now.`]
    : ready.length ? ['ok', 'Ready', `${named(ready)} would fail over automatically.`] : ['neutral', 'No automatic failover', ''];
  return html`
    <${Tile} label="The next failover" level=${level} value=${value}>
      <p>${note}</p>
      ${lossy.length > 0 && html`<p><b>A failover of ${named(lossy)} can lose writes</b>, because the mode is asynchronous.</p>`}
      ${manual.length > 0 && `${named(manual)} can only be failed over manually.`}
    <//>`;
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
    const it = { policy, kind: policy.kind, summary: summaryOf(name), ...standing(name) };
    const own = it.kind === 'primary' ? it.state[0] : it.overview ? 'ok' : 'neutral';
    return { ...it, level: own === 'ok' || (own === 'neutral' && of(name).length) ? say.worst(of(name)) : own };
  });
  services.sort((a, b) => say.rank(a.level) - say.rank(b.level) || say.byName(a.name, b.name));
  const nodesOf = (it) => [it.primary, ...it.replicas, ...(it.summary?.instances.map((one) => one.node) ?? [])];
  const shown = filtered(services, (it) => [it.name, ...nodesOf(it), it.kind, it.level].join(' '));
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
