// The parts that several views share.
import { html, useRef, useState } from './vendor/preact.js';
import { all, get, redraw, deployment, status } from './live.js';
import * as say from './words.js';

// Each level has its own shape, so that colour is never the only sign.
const CIRCLE = 'M10 2a8 8 0 1 0 0 16 8 8 0 0 0 0-16z';
const SHAPES = {
  ok: `${CIRCLE}M6.5 10.3l2.4 2.4 4.6-5`,
  unknown: 'M6.5 7a3.5 3.5 0 1 1 5.2 3c-1.1.7-1.7 1.3-1.7 2.6M10 16.2v.1',
  warning: 'M10 2.5l8.3 14.5H1.7zM10 8v3.7M10 14.3v.1',
  critical: 'M6.7 2h6.6L18 6.7v6.6L13.3 18H6.7L2 13.3V6.7zM7.3 7.3l5.4 5.4M12.7 7.3l-5.4 5.4',
  moving: `${CIRCLE}M6.3 10h7.4M10.7 7l3 3-3 3`,
  primary: 'M10 2.3l2.4 5 5.4.7-4 3.8 1 5.4-4.8-2.6-4.8 2.6 1-5.4-4-3.8 5.4-.7z',
  neutral: `${CIRCLE}M7 10h6`,
};

export const Icon = ({ level }) =>
  html`<svg class="icon ${level}" viewBox="0 0 20 20" role="img" aria-label=${level}><path d=${SHAPES[level]} /></svg>`;
export const Mark = ({ level, children }) => html`<span class="mark"><${Icon} level=${level} /><span>${children}</span></span>`;
export const node = (name) => html`<a href="/nodes/${name}">${name}</a>`;
export const service = (name) => html`<a href="/service/${name}">${name}</a>`;
export const epochLabel = (epoch) => html`<span class="word">epoch ${say.inEra(epoch)}</span>`;
export const when = (ms) => html`<time title=${say.utc(ms)}>${say.ago(ms)}<small>${say.local(ms)}</small></time>`;
// Shows a message from a server. Text in backticks is formatted as code.
export const sentence = (text) => text.split('`').map((part, at) => (at % 2 ? html`<code>${part}</code>` : part));

// The stable code of a finding or a blocker, as a link to its page in the runbook.
export const runbookCode = (code) => code && html` <a class="code" href="/runbook/${code}" target="_blank">[${code}]</a>`;

export const Head = ({ level, above, title, children }) => html`
  <div class="head">
    ${above && html`<p class="above">${above}</p>`}
    <h1 aria-live="polite">${level && html`<${Icon} level=${level} />`}<span>${title}</span></h1>
    ${children && html`<p class="lead">${children}</p>`}
  </div>`;

export const Section = ({ title, aside, children }) => html`
  <section aria-label=${title}><div class="bar"><h2>${title}</h2>${aside}</div>${children}</section>`;

export const Tile = ({ label, level, value, children }) => html`
  <div class="tile" role="group" aria-label=${label}>
    <h2>${label}</h2>
    <p class="value">${level ? html`<${Mark} level=${level}>${value}<//>` : value}</p>
    <div class="note">${children}</div>
  </div>`;

export const ErrorNotice = ({ error }) => error && html`
  <p class="notice warning" role="alert"><${Mark} level="warning">${sentence(error.message)}<small>${sentence(error.advice ?? '')}</small><//></p>`;

// Shows the answer of `useRead`. After a failed refresh, the old answer is shown in grey.
export const Answer = ({ of, children }) => html`
  <${ErrorNotice} error=${of.error} />
  ${of.data ? html`<div class=${of.error ? 'old' : ''}>${children(of.data)}</div>` : !of.error && html`<p class="empty" aria-busy="true">Loading…</p>`}`;

// Shows the first items of a long list, and a button for more. A full list would slow the web UI down.
export function useFirst(items, step) {
  const [limit, setLimit] = useState(step);
  const more = items.length > limit && html`
    <button class="more" onClick=${() => setLimit(limit + Math.max(step, 50))}>Show more (${say.number(items.length - limit)} left)</button>`;
  return [items.slice(0, limit), more];
}

export function Table({ columns, rows, cells, id, empty, step = 30 }) {
  const [shown, more] = useFirst(rows, step);
  if (!rows.length) return html`<p class="empty">${empty}</p>`;
  const cell = (content, at) => html`<td data-label=${columns[at]}>${content !== null && html`<div>${content}</div>`}</td>`;
  return html`
    <div class="card">
      <table>
        <thead><tr>${columns.map((name) => html`<th scope="col">${name}</th>`)}</tr></thead>
        <tbody>${shown.map((row) => html`<tr key=${id?.(row)}>${cells(row).map(cell)}</tr>`)}</tbody>
      </table>
      ${more}
    </div>`;
}

// Filters live in the address, so that a link shows a colleague the same rows.
export const parameter = (name) => new URLSearchParams(location.search).get(name) ?? '';

export function setParameter(name, value) {
  const address = new URL(location);
  if (value) address.searchParams.set(name, value);
  else address.searchParams.delete(name);
  history.replaceState(null, '', address);
  redraw();
}

export const Filter = ({ label }) => html`
  <input type="search" aria-label=${label} placeholder=${label} aria-keyshortcuts="/"
    value=${parameter('q')} onInput=${(event) => setParameter('q', event.target.value)} />`;

export function filtered(items, textOf) {
  const words = parameter('q').toLowerCase().split(' ').filter(Boolean);
  return items.filter((it) => words.every((word) => textOf(it).toLowerCase().includes(word)));
}

// A credentials file knows its servers, and the default finds one on this machine. Every other command must name one.
function serverOption() {
  const servers = status()?.servers ?? [];
  const named = servers.find((it) => it.reachable);
  return deployment.caller.name || !named || servers.some((it) => it.api === '127.0.0.1:7400') ? '' : ` --server ${say.quoted(named.api)}`;
}

// A line must not break at the hyphen of a name or an option.
const unbroken = (text) => text.split(/( +)/).map((it) => (it.trim() ? html`<span class="word">${it}</span>` : it));

export function Command({ line, what }) {
  const [copied, setCopied] = useState(false);
  const code = useRef();
  // The newer clipboard API is missing on plain HTTP.
  const copy = () => {
    getSelection().selectAllChildren(code.current);
    setCopied(document.execCommand('copy'));
    setTimeout(() => setCopied(false), 1500);
  };
  return html`
    <div class="command">
      ${what && html`<span class="what">${what}</span>`}
      <code ref=${code}>tenure${unbroken(` ${line}`)}<span class="dim">${unbroken(serverOption())}</span></code>
      <button type="button" aria-label="Copy tenure ${line}" onClick=${copy}>${copied ? 'Copied' : 'Copy'}</button>
    </div>`;
}

export const Commands = ({ lines }) => html`
  <${Section} title="In a terminal">
    <div class="card">${lines.filter(Boolean).map(([what, line]) => html`<${Command} key=${what} what=${what} line=${line} />`)}</div>
  <//>`;

// The findings of the cluster. The worst come first.
export const findings = () => status()?.findings ?? [];

// Such a finding is about the way from the clients to a service, whose instances may be healthy.
const isOfProxy = (it) => ['proxy_fails', 'proxy_unheard'].includes(it.what.code);

// Returns a function from the name of a service or node to its findings.
export function findingsBy(code) {
  const groups = grouped(findings().filter((it) => it.subject.code === code), ({ subject }) => subject.values.name ?? subject.values);
  return (name) => groups.get(name) ?? [];
}

// Whether the leader has lost the heartbeats of a node.
export const isSilent = (name) => findings().some(({ subject, what }) =>
  subject.code === 'node' && subject.values.name === name && what.code === 'unheard' && ['silent', 'never_heard'].includes(what.values.code));

// The `completeness` of a finding has another form than that of a receipt.
export function tellsOfLoss({ what: { code, values } }) {
  if (code !== 'failed_over') return false;
  return values.completeness === 'unknown' || Boolean(values.completeness.bounded || values.completeness.best_survivor);
}

export function grouped(items, keyOf) {
  const groups = new Map();
  for (const item of items) groups.get(keyOf(item))?.push(item) ?? groups.set(keyOf(item), [item]);
  return groups;
}

// A finding's sentence, then its code. Two findings have their own text here, with the local time or with a link.
function finding(found) {
  const { what: { code, values: it, sentence: text }, subject, runbook } = found;
  const tag = runbookCode(runbook);
  if (code === 'paused') return html`Automatic failover and repair are paused for ${subject.sentence} ${say.until(it.until)} (“${it.reason}”).${tag}`;
  if (code !== 'failed_over') return html`${sentence(text)}${tag}`;
  return html`
    ${it.service} failed over ${say.ago(it.at)} (epoch ${say.inEra(it.epoch)}), and no operator has reviewed that yet.
    ${' '}${tellsOfLoss(found) && html`<b>Acknowledged writes may be lost. </b>`}
    <a href="/change/${it.service}/${it.epoch}">Review it</a>${tag}`;
}

// Findings of one kind are shown as one. Each failover is a kind of its own, or a harmless one would hide one that lost writes.
const kindOf = ({ runbook, subject, what }) => `${runbook} ${subject.sentence} ${['failed_over', 'writes_lost'].includes(what.code) ? what.values.epoch : ''}`;

// What follows from a cause. A consequence that has a remedy of its own is always shown, and so is the worst one.
function Consequences({ list }) {
  const kinds = [...grouped(list, kindOf).values()];
  const isShown = ([it], at) => ((at === 0 || isOfProxy(it)) && it.severity !== 'warning') || ['blocked', 'no_quorum', 'failed_over'].includes(it.what.code);
  const item = ([it, ...alike]) => html`
    <li>${it.what.code === 'failed_over' ? finding(it) : html`${sentence(it.brief)}${alike.length > 0 && ` (And ${alike.length} more like this.)`}${runbookCode(it.runbook)}`}</li>`;
  const [shown, folded] = [kinds.filter(isShown), kinds.filter((it, at) => !isShown(it, at))];
  return html`
    ${shown.length > 0 && html`<p class="dim">As a result:</p><ul>${shown.map(item)}</ul>`}
    ${folded.length > 0 && html`<details class="consequences"><summary>${say.count(folded.length, shown.length ? 'more consequence' : 'consequence')}</summary><ul>${folded.map(item)}</ul></details>`}`;
}

// A finding names its node directly, or by a reference, which may have only an id.
const nodeOf = ({ what: { values } }) => (typeof values?.node === 'string' ? values.node : values?.node?.name);

// The stories in which the findings of `list` occur. Each has its cause first, even if that is about something else.
export function Findings({ list }) {
  const key = (it) => `${it.subject.sentence} ${it.what.sentence}`;
  const wanted = new Set(list.map(key));
  const [shown, more] = useFirst((status()?.stories ?? []).filter((it) => [it.cause, ...it.consequences].some((one) => wanted.has(key(one)))), 5);
  const subject = ({ code, values, sentence }) =>
    code === 'service' ? service(values) : code === 'node' && values.name ? node(values.name)
    : code.startsWith('server') ? html`<a href="/servers">${sentence}</a>` : sentence;
  const entry = ({ severity, cause, consequences }) => html`
    <div class="card findings ${severity}" key="${kindOf(cause)} ${nodeOf(cause)}"><dl>
      <dt><${Mark} level=${severity}><b>${subject(cause.subject)}${nodeOf(cause) && html` on ${node(nodeOf(cause))}`}</b><//></dt>
      <dd><p>${finding(cause)}</p><${Consequences} list=${consequences} /></dd>
    </dl></div>`;
  return html`${shown.map(entry)}${more}`;
}

export const pauses = () => all('pause').filter((it) => !it.until_ms || it.until_ms > Date.now());

// A service's row of `tenure status`. After a failed request the old one would pass for current.
export const summaryOf = (name) => (get('failed', 'status') ? undefined : status()?.summaries.find((it) => it.service === name));

// What kind of addresses a summary has, if they are not those of a proxy.
export const addressNote = (summary) => summary?.is_direct && "the database's own port, as there is no proxy";

// Combines a service's assignment with its overview (forecast and receipt). The overview arrives a moment later.
// `health` is the level of its instances, and `reach` that of its proxies. A failover does not help against a bad `reach`.
export function standing(name) {
  const now = get('assignment', name);
  const known = get('overview', name);
  const isUnknown = !known || Boolean(get('failed', 'overview'));
  const overview = isUnknown || (now && known.epoch !== now.epoch) ? null : known;
  const primary = now?.primary?.node;
  const replicas = overview?.in_sync ?? [];
  const isMoving = !isUnknown && (!overview || (!overview.confirmed && Date.now() - overview.since_ms < 2000));
  const own = findings().filter((it) => it.subject.code === 'service' && it.subject.values === name);
  const health = say.worst(own.filter((it) => !isOfProxy(it)));
  const reach = say.worst(own.filter(isOfProxy));
  const isBlind = !status() || get('failed', 'status') || findings().some((it) => ['incomplete', 'no_quorum'].includes(it.what.code));
  const adoption = findings().find((it) => it.what.code === 'not_started' && it.subject.values === name)?.what.values;
  const state = adoption ? ['warning', `${adoption.adopted} of ${adoption.wanted} adopted`] : !primary ? ['critical', 'no primary'] : isUnknown || isBlind ? ['neutral', 'is in an unknown state']
    : isMoving ? ['moving', 'is taking over'] : health === 'critical' ? ['critical', 'is down']
    : health === 'unknown' ? ['unknown', 'may be down'] : ['ok', 'is up'];
  return { name, now, overview, primary, replicas, state, health, reach, adoption, forecast: state[0] === 'ok' ? overview.forecast : null };
}

// Whether a failover would work now: a level, a short answer, and its reason.
export function readiness({ name, overview, forecast, state, adoption }) {
  if (adoption) return ['warning', 'Not started', 'Nothing fails over yet.'];
  if (overview && !overview.has_agents) return ['neutral', 'Manual failover only', 'No agent manages this service.'];
  if (state[0] === 'critical') return ['critical', 'Already down', 'The service has no working primary.'];
  if (!forecast) return ['neutral', 'Unknown', state[0] === 'moving' ? 'The primary is being changed.' : state[0] === 'unknown' ? 'No test write has succeeded recently.' : "Tenure's leader has not answered."];
  if (forecast.takes_over) {
    const risk = say.mayLoseWrites(get('service', name)?.policy ?? {}) && html`, and <b>the latest writes can be lost</b>`;
    return ['ok', `${forecast.takes_over} takes over`, html`after ${say.outage(forecast)} without writes${risk}`];
  }
  const { code, values, sentence: text, runbook } = forecast.blocker;
  const why = code === 'anti_flap' ? `The last failover blocks another one for ${say.length(values.left)}, or until you review it.` : sentence(text);
  return ['warning', 'No failover', html`${why}${runbookCode(runbook)}`];
}

export const Changes = ({ receipts, named }) => html`
  <${Table} columns=${['Change', 'When', 'Why', 'Data', 'Write outage']} rows=${receipts} step=${8}
    id=${(it) => `${it.service} ${it.epoch}`} empty="There has been no failover or switchover."
    cells=${(it) => [
      html`<a href="/change/${it.service}/${it.epoch}"><b>${it.from ?? 'nobody'} → ${it.to}</b></a><small>${named && `${it.service}, `}${epochLabel(it.epoch)}</small>`,
      when(it.stamp_ms),
      html`${say.cause(it)}<small>${it.is_open ? 'not reviewed yet' : it.reviewed && 'reviewed'}</small>`,
      html`<${Mark} level=${say.lossLevel(it)}>${say.loss(it)}<//>`,
      !it.from ? null : it.timeline.confirmed_ms === null ? 'unknown' : say.length(it.timeline.confirmed_ms),
    ]} />`;
