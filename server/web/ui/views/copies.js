// The services that keep copies: endangered items first, then the repair, then the room on each node.
import { html } from '../vendor/preact.js';
import { useRead } from '../live.js';
import { Answer, Commands, Head, Mark, Section, Table, findings, node, useFirst } from '../parts.js';
import * as say from '../words.js';

const WAITS = {
  waits_for_grace: 'waiting for a lost node to return',
  waits_for_limits: 'waiting for other transfers to finish',
  waits_after_failure: 'to be retried after a failure',
  no_source: 'with no readable copy',
  no_room: 'for which no other node has free space',
};
const levelOf = (it) => (it.by_fresh_copies[0] ? 'critical' : it.under_replicated ? 'warning' : 'ok');

function repairing({ repair, missing_bytes }) {
  if (!repair) return 'The progress of the repair is unknown, because the leader has not answered.';
  const waits = Object.entries(WAITS).filter(([key]) => repair[key]).map(([key, why]) => `${say.number(repair[key])} ${why}.`);
  const pace = repair.remaining_s === null ? '' : ` at ${say.bytes(repair.bytes_per_second)}/s, about ${say.length(repair.remaining_s * 1000)} left`;
  return [`${say.bytes(missing_bytes)} to copy.`, repair.paused ? 'The repair is paused.' : `${say.count(repair.running, 'transfer')} running${pace}.`, ...waits].join(' ');
}

function Lacking({ of }) {
  const items = useRead(`/v1/copies/list?under_replicated=true&service=${of.service}`, 3000);
  return html`
    <p class="notice ${levelOf(of)}">
      <${Mark} level=${levelOf(of)}><b>${say.count(of.under_replicated, 'item lacks', 'items lack')} copies.</b> ${repairing(of)}<//>
    </p>
    <${Answer} of=${items}>${({ items: list }) => html`
      <${Table} columns=${['Most at risk', 'Up-to-date copies', 'Size', 'Where']} rows=${list} step=${5} empty="The repair has just finished."
        cells=${(it) => [
          html`<code>${it.item}</code>`,
          html`<${Mark} level=${it.counted < 2 ? 'critical' : 'warning'}>${it.counted} of ${it.wanted}<//>`,
          say.bytes(it.bytes),
          it.copies.map((copy) => `${copy.node} (${copy.lost ? 'lost' : copy.state})`).join(', '),
        ]} />`}
    <//>`;
}

const storeCells = (it) => [
  html`<${Mark} level=${it.lost ? 'critical' : it.draining ? 'moving' : 'ok'}><b>${node(it.node)}</b> ${it.lost ? 'lost' : it.draining && 'draining'}<//>`,
  it.zone,
  // The catalog goes on listing the copies of a lost node, but nobody can read them.
  it.lost ? html`none readable<small>had ${say.number(it.fresh)}</small>` : `${say.number(it.fresh)} of ${say.number(it.items)}`,
  it.lost ? null : say.bytes(it.fresh_bytes),
  it.lost ? html`<span class="dim">unknown</span>` : it.total ? html`${say.bytes(it.free)} free of ${say.bytes(it.total)}<span class="track"><i style=${{ width: `${100 - (100 * it.free) / it.total}%` }} /></span>`
    : html`<span class="dim">not reported</span>`,
];

// Trouble comes first. The free bytes change with each write, so rows that were sorted by them would keep swapping.
const isNearlyFull = (it) => it.free < it.total / 10;
const byTrouble = (a, b) => b.lost - a.lost || b.draining - a.draining || isNearlyFull(b) - isNearlyFull(a) || say.byName(a.node, b.node);

function OfService({ it }) {
  const spread = Object.entries(it.by_fresh_copies).filter(([, items]) => items)
    .map(([copies, items]) => `${say.count(items, 'item')} with ${say.count(Number(copies), 'up-to-date copy', 'up-to-date copies')}`);
  return html`
    <${Section} title=${it.service} aside=${html`<span class="dim">${spread.join(' · ') || 'no items yet'}</span>`}>
      ${it.under_replicated > 0 && html`<${Lacking} of=${it} />`}
      ${it.rebalance && html`<p class="notice">A rebalance ${it.rebalance.paused ? 'is paused' : 'is running'}, with ${say.count(it.rebalance.moves, 'copy', 'copies')} left to move.</p>`}
      ${it.verify && html`<p class="notice">Verified ${say.number(it.verify.compared)} of ${say.number(it.verify.copies)} copies: ${say.number(it.verify.differ)} differ.</p>`}
      <${Table} columns=${['Node', 'Zone', 'Up-to-date copies', 'Size', 'Disk space']} step=${10} id=${(store) => store.node} cells=${storeCells}
        rows=${it.storage_nodes.toSorted(byTrouble)} empty="This service has no instances yet." />
    <//>`;
}

function Services({ list, name }) {
  const [shown, more] = useFirst([...list].sort((a, b) => say.rank(levelOf(a)) - say.rank(levelOf(b))), 6);
  if (!list.length) return html`<${Head} above="Copies" title="No service keeps copies" />`;
  const sum = (of) => list.reduce((total, it) => total + (of(it) ?? 0), 0);
  const [unreadable, lacking] = [sum((it) => it.by_fresh_copies[0]), sum((it) => it.under_replicated)];
  const isSuspect = !unreadable && findings().some((it) => it.what.code === 'items_suspect' && (!name || it.subject.values === name));
  const title = isSuspect ? 'Not every item is known to be readable' : unreadable ? `${say.count(unreadable, 'item has', 'items have')} no readable copy`
    : lacking ? `${say.count(lacking, 'item lacks', 'items lack')} copies` : 'Every item has all its copies';
  return html`
    <${Head} above=${name ? html`<a href="/copies">Copies</a> · ${name}` : 'Copies'} level=${isSuspect ? 'unknown' : levelOf(shown[0])} title=${title}>
      ${say.count(sum((it) => it.items), 'item')} in ${say.count(list.length, 'service')}, ${say.bytes(sum((it) => it.bytes))}.
    <//>
    ${shown.map((it) => html`<${OfService} key=${it.service} it=${it} />`)}${more}
    <${Commands} lines=${[['Follow the repair', 'copies status --wait --deadline 1h'], ['List the items that lack copies', `copies list --under-replicated --service ${shown[0].service}`]]} />`;
}

export function Copies({ name }) {
  const services = useRead(`/v1/copies/status${name ? `?service=${encodeURIComponent(name)}` : ''}`, 2000);
  return html`<${Answer} of=${services}>${(list) => html`<${Services} list=${list} name=${name} />`}<//>`;
}
