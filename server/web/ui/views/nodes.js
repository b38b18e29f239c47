// The nodes by zone, and one node with the effects of its loss.
import { html, useMemo } from '../vendor/preact.js';
import { pauseOrResume } from '../actions.js';
import { all, get, deployment, status, useRead } from '../live.js';
import { Answer, Commands, Filter, Findings, Head, Mark, Section, Table, Tile } from '../parts.js';
import { filtered, findingsBy, grouped, isSilent, readiness, service, standing, summaryOf, useFirst } from '../parts.js';
import * as say from '../words.js';
import { health, role } from './service.js';

function Zone({ name, cells }) {
  const [shown, more] = useFirst(cells, 20);
  return html`
    <${Section} title=${name ? `Zone ${name}` : 'No zone'} aside=${html`<span class="dim">${say.count(cells.length, 'node')}</span>`}>
      <div class="card">
        ${shown.map((it) => html`<a class="cell" key=${it.name} href="/nodes/${it.name}"><${Mark} level=${it.level}><b>${it.name}</b><small>${it.notes}</small><//></a>`)}
        ${more}
      </div>
    <//>`;
}

// One cell for each node, trouble first.
function allCells() {
  const of = findingsBy('node');
  const primaries = grouped(all('assignment'), (it) => it.primary?.node);
  const replicas = grouped(all('overview').flatMap((it) => it.in_sync ?? []), (name) => name);
  const failing = grouped(get('deployment', 'failing') ?? [], ([name]) => name);
  const cells = all('node').map(({ name, zone, lifecycle, labels, proxies }) => {
    const [leads, follows, pin] = [primaries.get(name), replicas.get(name), get('pin', name)];
    const notes = [
      // A cell has room only for the first sentence. The node's own view has the whole message.
      ...of(name).map((it) => `${it.what.sentence.split('. ')[0]} [${it.runbook}]`),
      failing.has(name) && `failing: ${failing.get(name).map(([, service]) => service).join(', ')}`,
      pin && `pinned ${pin.pin}`,
      leads && `primary of ${leads.length > 2 ? say.count(leads.length, 'service') : leads.map((it) => it.service).join(', ')}`,
      follows && `replica of ${say.count(follows.length, 'service')}`,
      proxies?.length > 0 && say.count(proxies.length, 'proxy', 'proxies'),
    ];
    const level = of(name).length ? say.worst(of(name)) : failing.has(name) ? 'warning' : lifecycle === 'active' && status()?.leader ? 'ok' : 'neutral';
    const text = notes.filter(Boolean).join(' · ') || lifecycle;
    const words = `${name} ${zone ?? ''} ${text} ${Object.entries(labels).map((pair) => pair.join('='))}`;
    return { name, zone: zone ?? '', level, rank: say.rank(level), notes: text, words };
  });
  return cells.sort((a, b) => a.rank - b.rank || say.byName(a.name, b.name));
}

function Zones() {
  // Thousands of cells take too long to rebuild at each keystroke.
  const cells = useMemo(allCells, [deployment.kinds, deployment.changes]);
  const shown = filtered(cells, (it) => it.words);
  const byZone = [...grouped(shown, (it) => it.zone)].sort(([a, [one]], [b, [other]]) => one.rank - other.rank || say.byName(a, b));
  const [zones, more] = useFirst(byZone, 12);
  const troubled = cells.filter((it) => it.rank < say.rank('ok')).length;
  return html`
    <div class="bar top">
      <${Head} title=${say.count(cells.length, 'node')}>${troubled > 0 && `${say.count(troubled, 'needs', 'need')} attention. `}Choose a node to see what happens if it dies.<//>
      <${Filter} label="Filter nodes" />
    </div>
    <div class="zones">${zones.map(([name, cells]) => html`<${Zone} key=${name} name=${name} cells=${cells} />`)}</div>
    ${more}${!zones.length && html`<p class="empty">No nodes found.</p>`}`;
}

// The leader does not forecast the loss of a replica, so this function counts the remaining ones.
function effect(instance, forecasts) {
  const it = standing(instance.service);
  const policy = get('service', instance.service)?.policy;
  if (!policy || !it.overview || it.primary === instance.node) return readiness(it);
  if (policy.kind === 'primary') {
    if (it.state[0] !== 'ok') return readiness(it);
    const left = it.replicas.filter((name) => name !== instance.node).length;
    const { acks } = it.now;
    const goesOn = left < acks && policy.mode.startsWith('synchronous');
    const then = goesOn ? 'so writes would pause and then wait for fewer' : `and each write must reach ${acks}`;
    const why = `${say.count(left, 'replica')} would be left in sync, ${then}.`;
    return left < acks && !goesOn ? ['critical', 'Writes may stop', why] : [left && !goesOn ? 'ok' : 'warning', `${it.primary} stays primary`, why];
  }
  const spread = forecasts.find((one) => one.service === instance.service && one.spread)?.spread;
  if (!spread) return ['neutral', 'Unknown', "Tenure's leader has no forecast for this service."];
  const why = `${say.count(spread.serving.length, 'instance')} would still serve, and the service needs ${spread.needed}.`;
  if (spread.serving.length < spread.needed) return ['critical', 'Too few instances are left', why];
  if (spread.items?.unreadable) return ['critical', `${say.count(spread.items.unreadable, 'item')} would be unreadable`, 'No other node has an up-to-date copy.'];
  return spread.items?.lacking ? ['warning', 'Works with too few copies', why] : ['ok', 'The service keeps working', why];
}

function effectOfProxy(proxy, forecasts) {
  if (proxy.role === 'replica') return ['warning', 'Its readers lose this address', 'Writes do not go through this proxy.'];
  const lost = forecasts.find((it) => it.service === proxy.service && it.lost_proxies)?.lost_proxies;
  if (lost) return ['critical', 'Clients cannot connect', `No other working proxy could take the place of ${lost.join(', ')}.`];
  return ['warning', 'Its clients need another proxy', 'The service has a working proxy on another node.'];
}

// What a service is like now, for a node that is gone already.
function presentState(name) {
  const { state, primary, health: level, reach } = standing(name);
  const summary = summaryOf(name);
  if (reach === 'critical' && level !== 'critical') return ['critical', 'Clients cannot reach it'];
  if (reach === 'unknown' && level !== 'critical') return ['unknown', 'Clients may be unable to reach it'];
  if (get('service', name)?.policy.kind === 'primary') return [state[0], primary ? `The primary ${primary} ${state[1]}` : 'It has no primary'];
  return summary ? [level, `${say.count(summary.serving, 'instance serves', 'instances serve')} it`] : ['neutral', 'Unknown'];
}

// One row for each instance and each proxy of a node, the worst first. `ofInstance` and `ofProxy` return a level, an answer and its reason.
function Duties({ name, instances, column, ofInstance, ofProxy }) {
  const proxies = (get('node', name).proxies ?? []).filter((it) => get('service', it.service));
  const rows = [
    ...instances.map((it) => ({ id: it.service, of: it.service, duty: role(it), condition: health(it), result: ofInstance(it) })),
    ...proxies.map((it) => ({ id: it.listen, of: it.service, duty: html`proxy<small>${it.listen}</small>`, condition: null, result: ofProxy(it) })),
  ];
  const hasHealth = instances.length > 0;
  const cells = ({ of, duty, condition, result: [level, answer, why] }) => [
    html`<b>${service(of)}</b>`,
    duty,
    ...(hasHealth ? [condition] : []),
    html`<${Mark} level=${level}>${answer}<small>${why}</small><//>`,
  ];
  return html`
    <${Table} columns=${['Service', 'Role here', ...(hasHealth ? ['Health'] : []), column]} empty="Tenure knows of no instance and no proxy on this node."
      rows=${rows.sort((a, b) => say.rank(a.result[0]) - say.rank(b.result[0]))} id=${(it) => it.id} cells=${cells} />`;
}

function Forecast({ name, instances }) {
  const forecasts = useRead(`/v1/what-if/node/lost/${name}`, 3000, get('node', name).modified);
  return html`
    <${Answer} of=${forecasts}>${(list) => html`
      <${Duties} name=${name} instances=${instances} column="Effect" ofInstance=${(it) => effect(it, list)} ofProxy=${(it) => effectOfProxy(it, list)} />`}
    <//>`;
}

function Aftermath({ name, instances }) {
  const ofEither = (it) => presentState(it.service);
  return html`<${Duties} name=${name} instances=${instances} column="The service now" ofInstance=${ofEither} ofProxy=${ofEither} />`;
}

function Node({ name }) {
  const { lifecycle, reason, incarnation, zone, weight, labels, modified } = get('node', name);
  const isLost = isSilent(name);
  const shown = useRead(`/v1/nodes/${name}`, 3000, get('deployment', 'recent'));
  const obstacles = useRead(`/v1/copies/obstacles/${name}?limit=3`, 30e3, modified);
  const [pin, found, silent] = [get('pin', name), findingsBy('node')(name), shown.data?.node.silent_ms];
  const stuck = all('assignment').filter((it) => it.primary?.node === name).map((it) => [it.service, standing(it.service)])
    .filter(([, it]) => !it.replicas.length || it.overview?.has_agents === false)
    .map(([service, it]) => [service, it.replicas.length ? 'The primary has no agent, so you must move it manually.' : 'No replica is in sync, so none can take over as primary.']);
  const items = (it) => [it.service, `${say.count(it.drain, 'item')} could not be moved to another node, for example ${it.drain_items.join(', ')}.`];
  return html`
    <div class="bar top">
      <${Head} above=${html`<a href="/nodes">Nodes</a>`} title=${name}>
        ${[zone ? `Zone ${zone}` : 'No zone', `weight ${weight}`, ...Object.entries(labels).map((pair) => pair.join('='))].join(' · ')}
      <//>
      ${pauseOrResume('node', name)}
    </div>
    <${Findings} list=${found} />
    <div class="tiles">
      <${Tile} label="Lifecycle" value=${lifecycle}>${reason} Incarnation ${say.inEra(incarnation)}. <a href="/history?q=${name}">History</a><//>
      <${Tile} label="Last heartbeat" value=${silent === undefined || shown.error ? 'unknown' : silent === null ? 'no agent' : `${say.length(silent)} ago`}>
        ${silent === null ? 'Tenure would not notice the loss of this node.' : 'Heartbeats reach the leader directly or through another server.'}
      <//>
      <${Tile} label="Pin" value=${pin ? `pinned ${pin.pin}` : 'none'}>${pin ? `${pin.reason}, ${say.until(pin.until_ms)}` : 'No pin keeps primaries on this node or away from it.'}<//>
    </div>
    <${Section} title=${isLost ? `While ${name} is silent` : `If ${name} dies now`}>
      <${Answer} of=${shown}>${({ instances }) => html`<${isLost ? Aftermath : Forecast} name=${name} instances=${instances} />`}<//>
    <//>
    <${Section} title="What prevents a drain">
      <${Answer} of=${obstacles}>${(list) => html`
        <${Table} columns=${['Service', 'Obstacle']} rows=${[...stuck, ...list.filter((it) => it.drain).map(items)]} empty="Nothing is known to prevent it."
          cells=${([name, why]) => [html`<b>${service(name)}</b>`, why]} />`}
      <//>
    <//>
    <${Commands} lines=${[
      !isLost && ['Predict its loss', `what-if node lost ${name}`],
      lifecycle === 'active' ? ['Drain it', `node drain ${name} --deadline 1h`] : ['Put it back into service', `node activate ${name}`],
      pin && ['Remove the pin', `node unpin ${name}`],
    ]} />`;
}

export const Nodes = ({ name }) => !name ? html`<${Zones} />`
  : get('node', name) ? html`<${Node} name=${name} />` : html`<${Head} title="There is no such node"><a href="/nodes">See all nodes.</a><//>`;
