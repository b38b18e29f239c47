// Who did what, and what Tenure decided.
import { html } from '../vendor/preact.js';
import { get, useRead } from '../live.js';
import { Answer, Filter, Head, Table, filtered, parameter, setParameter, when } from '../parts.js';
import * as say from '../words.js';

const LIMIT = 2000;
const who = (entry) => entry.actor || 'unknown';

// The times in the address are UTC, so that a link means the same in every time zone.
const Time = ({ name, label }) => html`
  <label>${label} (UTC)<input type="datetime-local" value=${parameter(name)} onChange=${(event) => setParameter(name, event.target.value)} /></label>`;
const bound = (name) => (parameter(name) ? Date.parse(`${parameter(name)}Z`) : NaN);

function cells(entry) {
  const { code, values, sentence } = entry.what;
  const what = code === 'promoted' && values.cause ? html`<a href="/change/${values.service}/${values.succeeds + 1}"><b>${sentence}</b></a>` : sentence;
  const notes = [entry.reason, entry.more > 0 && `and ${say.count(entry.more, 'more change')} at once`];
  return [html`${what}<small>${notes.filter(Boolean).join(', ')}</small>`, who(entry), when(entry.stamp_ms)];
}

export function History() {
  const history = useRead(`/v1/history?limit=${LIMIT}`, 5000, get('deployment', 'recent'));
  const [from, to, oldest] = [bound('from'), bound('to'), history.data?.at(-1)];
  const within = (it) => !(it.stamp_ms < from || it.stamp_ms >= to + 60e3);
  return html`
    <${Head} title="History">${oldest && `The latest ${say.count(history.data.length, 'change')}, back to ${say.local(oldest.stamp_ms)}.`}<//>
    <div class="filters">
      <${Filter} label="Filter by service, node or person" />
      <${Time} name="from" label="From" /><${Time} name="to" label="To" />
    </div>
    <${Answer} of=${history}>${(list) => html`
      <${Table} columns=${['What', 'Who', 'When']} step=${50} id=${(it) => it.revision} cells=${cells} empty="No changes found."
        rows=${filtered(list.filter(within), (it) => `${it.what.sentence} ${it.reason} ${who(it)}`)} />`}
    <//>`;
}
