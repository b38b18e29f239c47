// One change of primary, for a post-mortem: why, how long, what was lost, and why this node.
import { html } from '../vendor/preact.js';
import { review } from '../actions.js';
import { get, useRead } from '../live.js';
import { Answer, Commands, Head, Mark, Section, Table, Tile, node, sentence, service } from '../parts.js';
import * as say from '../words.js';

const blockOf = (receipt) => receipt.evidence.find((it) => it.code === 'blocked')?.values;

function Timeline({ receipt }) {
  const { timeline, from, to, epoch } = receipt;
  const isPlanned = receipt.completeness.proof === 'equal';
  const isAskedToStop = !isPlanned && from && !say.isFailover(receipt);
  const block = blockOf(receipt);
  const steps = [
    isAskedToStop ? [0, 'Asked to stop', `Tenure told ${from} to stop.`] : isPlanned ? [0, 'Writes paused', `${from} paused new writes.`]
      : from ? [0, 'Last sign of life', `This is the last time that ${from} was known to be working.`] : [0, 'Requested', 'The service got its first primary.'],
    [timeline.detected_ms, 'Detected', `${say.cause(receipt)}.`],
    [timeline.unblocked_ms ?? null, 'Unblocked', block ? sentence(`The failover was blocked for ${say.length(block.lasted)}: ${block.why}.`) : 'The failover was blocked until then.', 'warning'],
    [timeline.fenced_ms, 'Fenced', say.fence(receipt)],
    [timeline.surveyed_ms, 'Surveyed', isPlanned ? `${to} had caught up.` : 'The candidates reported their replication positions.'],
    [timeline.committed_ms, 'Committed', `The servers recorded epoch ${say.inEra(epoch)}.`],
    [timeline.confirmed_ms, 'Confirmed', `${to} reported that it takes writes.`],
  ].filter(([ms]) => ms !== null).sort(([a], [b]) => a - b);
  const share = (ms) => `${(100 * ms) / (steps.at(-1)[0] || 1)}%`;
  return html`
    <ol class="card timeline">
      ${steps.map(([ms, name, what, level], at) => {
        const before = steps[at - 1]?.[0] ?? 0;
        return html`
          <li class=${level}>
            <span class="at">${say.number(ms)} ms</span>
            <span class="step"><b>${name}</b><small>${what}</small></span>
            <span class="track"><i style=${{ left: share(before), width: share(ms - before) }} /></span>
            <small class="took">${at > 0 && `+${say.number(ms - before)} ms`}</small>
          </li>`;
      })}
    </ol>`;
}

function afterwards({ from, returned }) {
  if (!returned) return `${from} has not come back as a replica in this epoch.`;
  return `${from} ${returned.sentence}.`;
}

function Receipt({ it, epochs }) {
  const history = useRead('/v1/history?limit=1000', 600e3);
  const entry = history.data?.find(({ what }) => what.code === 'promoted' && what.values.service === it.service && what.values.succeeds === it.epoch - 1);
  const isOpen = it.is_open;
  const block = blockOf(it);
  const outage = it.timeline.confirmed_ms;
  const link = (epoch, label) => epochs.includes(epoch) && html`<a href="/change/${it.service}/${epoch}">${label}</a>`;
  return html`
    <div class="bar top">
      <${Head} above=${html`${service(it.service)} · epoch ${say.inEra(it.epoch)}`}
        title=${it.from ? `The primary moved from ${it.from} to ${it.to}` : `${it.to} became the first primary`}>
        ${say.utc(it.stamp_ms)}, ${say.ago(it.stamp_ms)}. ${isOpen ? 'Not reviewed yet.' : it.reviewed && 'Reviewed.'}
      <//>
      ${isOpen && review(it)}
    </div>
    <div class="tiles">
      <${Tile} label="Why" value=${say.cause(it)}>${say.isFailover(it) ? 'Tenure failed over automatically.' : entry?.reason}<//>
      <${Tile} label="Data" level=${say.lossLevel(it)} value=${say.loss(it)}>${say.proof(it)}<//>
      <${Tile} label="Write outage" value=${outage === null ? 'Unknown' : say.length(outage)}>
        ${outage === null ? `There is no record of when ${it.to} began to take writes.` : `This is the time until ${it.to} took writes. Clients may have needed longer to reconnect.`}
        ${block && html` <b>The failover was blocked for ${say.length(block.lasted)}.</b>`}
      <//>
    </div>
    <${Section} title="Timeline" aside=${html`<span class="buttons">${link(it.epoch - 1, '← Earlier change')}${link(it.epoch + 1, 'Later change →')}</span>`}>
      <${Timeline} receipt=${it} />
    <//>
    <${Section} title="Why ${it.to} was chosen">
      <${Table} columns=${['Candidate', 'Replication position', 'Outcome']} rows=${it.considered} empty="An operator chose this node."
        cells=${(one) => [
          html`<b>${node(one.node)}</b>`,
          one.position.state === 'known' && html`<span title="history ${one.position.history}">${say.number(one.position.offset)}</span>`,
          html`<${Mark} level=${one.passed_over ? 'neutral' : 'ok'}>${one.passed_over ? `not chosen, because it ${one.passed_over.sentence}` : 'chosen'}<//>`,
        ]} />
    <//>
    <${Section} title="Evidence">
      <dl class="card">
        <dt>Observed</dt><dd>${it.evidence.map((one) => html`<p>${sentence(one.sentence)}</p>`)}</dd>
        <dt>Fence</dt><dd>${say.fence(it)}</dd>
        ${it.from && html`<dt>Afterwards</dt><dd><p>${afterwards(it)}</p>${it.set_aside?.map((text) => html`<p>${text}</p>`)}</dd>`}
      </dl>
    <//>
    <${Commands} lines=${[isOpen && ['Review', `service review ${it.service} --epoch ${it.epoch}`], ['Save the receipts', `receipts ${it.service} --limit 32 --json`]]} />`;
}

export function Change({ name, epoch }) {
  const receipts = useRead(`/v1/receipts?service=${encodeURIComponent(name)}&limit=32`, 5000, get('deployment', 'recent'));
  return html`
    <${Answer} of=${receipts}>${(list) => {
      const it = list.find((receipt) => receipt.epoch === epoch);
      return it ? html`<${Receipt} it=${it} epochs=${list.map((receipt) => receipt.epoch)} />` : html`
        <${Head} above=${service(name)} title="This change has no receipt">
          Tenure keeps the latest 32 receipts of each service. A primary that was set manually has no receipt. <a href="/history?q=${name}">See the history.</a>
        <//>`;
    }}<//>`;
}
