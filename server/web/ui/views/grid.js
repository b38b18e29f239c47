// The grid of the first page: one row for each service, as in `tenure status`, and one column for each machine.
import { html } from '../vendor/preact.js';
import { Icon, Mark, Table, addressNote, epochLabel, node, readiness, service, when } from '../parts.js';
import * as say from '../words.js';

// With more machines than these, the cells have no words. With even more, the columns would not fit at all.
const WORDS_UP_TO = 5;
const MACHINES_MAX = 12;

const DUTIES = {
  primary: ['primary', 'primary'],
  serving: ['ok', 'serves'],
  ready: ['ok', 'ready'],
  not_ready: ['moving', 'not ready'],
  drained: ['neutral', 'drained'],
  failing: ['critical', 'failing'],
  unknown: ['unknown', 'unknown'],
};

// A `tenure run` is a node of its own, whose default name is HOST-SERVICE.
const machineOf = (name, of) => (name.endsWith(`-${of}`) ? name.slice(0, -of.length - 1) : name);

function servedBy(it) {
  if (it.kind === 'primary') {
    const since = it.overview?.since_ms && when(it.overview.since_ms);
    return html`${it.primary ? node(it.primary) : 'none'} <small>${it.state[1]}, ${epochLabel(it.now?.epoch ?? 0)}</small>${since && html`<small>${since}</small>`}`;
  }
  const items = it.kind === 'copies' && html`<small><a href="/copies/${it.name}">${it.overview ? say.count(it.overview.items, 'item') : 'items'}</a></small>`;
  // Instances that no agent reports on may well serve.
  const isUnknown = it.summary?.redundancy.have == null || (it.summary.state === 'unknown' && it.summary.serving === 0);
  return html`${isUnknown ? 'unknown' : say.count(it.summary.serving, 'node')}${items}`;
}

function duty({ name, summary, state }, machine, hasWords) {
  const own = summary?.instances.filter((it) => machineOf(it.node, name) === machine) ?? [];
  const cell = (it) => {
    const [shape, word] = DUTIES[it.duty] ?? DUTIES.unknown;
    const level = it.duty === 'primary' ? { ok: shape, moving: 'moving', critical: 'critical' }[state[0]] ?? 'unknown' : shape;
    return html`<a class="duty" href="/nodes/${it.node}" title="${it.node}: ${word}"><${Icon} level=${level} /><small class=${hasWords ? '' : 'brief'}>${word}</small></a>`;
  };
  return own.length ? own.map(cell) : null;
}

function addresses({ summary, reach }) {
  const [first, ...others] = summary?.addresses ?? [];
  const trouble = { critical: 'unreachable', unknown: 'may be unreachable' }[reach];
  return html`
    ${first ? html`<code>${first}</code>` : 'unknown'}
    ${others.length > 0 && html`<small title=${others.join(', ')}>and ${others.length} more</small>`}
    <small>${trouble ? html`<${Mark} level=${reach}>${trouble}<//>` : first && addressNote(summary)}</small>`;
}

function redundancy({ summary, kind, policy }) {
  const { have, want, unit } = summary?.redundancy ?? {};
  const mode = kind === 'primary' && !policy.stateless && `, ${policy.mode}`;
  return have == null ? 'unknown' : html`${have} of ${Math.max(have, want)} <small>${unit}${mode}</small>`;
}

function survival(it) {
  const survival = it.summary?.survival;
  if (it.reach === 'critical' && it.health !== 'critical') return ['critical', 'Already unreachable', 'A failover would not help.'];
  if (survival === 'needs_all_servers') return ['warning', 'Only if no server fails', "Tenure's quorum has none to spare."];
  if (it.kind === 'primary' && (survival === 'yes' || readiness(it)[0] !== 'ok')) return readiness(it);
  if (survival === 'no') return it.summary.state === 'failing' ? ['critical', 'Already down'] : ['warning', 'No'];
  return survival === 'yes' ? ['ok', 'Yes'] : ['neutral', 'Unknown'];
}

export function Grid({ services }) {
  const names = new Set(services.flatMap((it) => it.summary?.instances.map((one) => machineOf(one.node, it.name)) ?? []));
  const machines = names.size > MACHINES_MAX ? [] : [...names].sort(say.byName);
  const cells = (it) => {
    const [level, answer, why] = survival(it);
    return [
      html`<${Mark} level=${it.level}><b>${service(it.name)}</b><//>`,
      servedBy(it),
      ...machines.map((machine) => duty(it, machine, machines.length <= WORDS_UP_TO)),
      addresses(it),
      redundancy(it),
      html`<${Mark} level=${level}>${answer}<small>${why}</small><//>`,
    ];
  };
  return html`
    <div class="grid ${machines.length > WORDS_UP_TO ? 'dense' : ''}">
      <${Table} columns=${['Service', 'Served by', ...machines, 'Clients connect to', 'Redundancy', 'Survives a failure']} step=${12}
        rows=${services} id=${(it) => it.name} cells=${cells} empty="No service found." />
    </div>`;
}
