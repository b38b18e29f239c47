// What an operator can do. Each action first shows what would happen, and its command.
import { html, useLayoutEffect, useRef, useState } from './vendor/preact.js';
import { all, get, isStale, post, redraw, deployment, useRead } from './live.js';
import { Answer, Command, Mark, ErrorNotice, pauses, sentence, standing } from './parts.js';
import * as say from './words.js';

// A successful action often removes the button that opened its dialog. So the dialog lives outside the views.
// This is a function that draws it. Preact skips an element that it has seen before, so a stored one would never show news.
let open = null;
// Counts the dialogs. Without this key, a dialog would inherit the state of the one before it.
let shown = 0;
const Open = () => open?.();
export const Action = () => html`<${Open} key=${shown} />`;

export function show(dialog) {
  open = dialog;
  shown++;
  redraw();
}

// Why no action is possible now, if that is so.
function refusal() {
  if (!deployment.caller.may_act) return 'You have read-only access here. A user with the role operator can run the command.';
  return isStale() ? 'This action is disabled, because the data on this page is out of date.' : null;
}

// A disabled button still opens its dialog, which has the reason and the command. With `disabled` it would also lose the focus.
const button = (label, dialog, look) => html`
  <button class=${look} aria-disabled=${refusal() ? 'true' : null} title=${refusal() ?? ''} onClick=${() => show(dialog)}>${label}…</button>`;
export const switchover = (name) => button('Switch over', () => html`<${Switchover} name=${name} />`);
export const rehearse = (name) => button('Rehearse', () => html`<${Rehearse} name=${name} />`);
export const balance = (move) => button('Balance', () => html`<${Balance} move=${move} />`);
export const review = (receipt) => button('Review', () => html`<${Review} service=${receipt.service} epoch=${receipt.epoch} />`, 'main');

// Whether a pause blocks the automatic failover of the service that has the assignment `now`.
function covers(pause, now) {
  if (pause.scope === 'service') return pause.service === now.service;
  return pause.scope === 'node' ? pause.node === now.primary?.node : Boolean(get('service', now.service));
}

// `scope` is 'cluster', 'service' or 'node'.
export function pauseOrResume(scope, name) {
  const target = {
    pause: () => pauses().find((it) => it.scope === scope && (scope === 'cluster' || it[scope] === name)),
    title: name ?? 'the whole cluster',
    words: { cluster: '--cluster', service: name, node: `--node ${name}` }[scope],
    body: { [scope]: name ?? true },
    covers: (now) => covers({ scope, [scope]: name }, now),
  };
  const pause = target.pause();
  return pause ? button('Resume automation', () => html`<${Resume} target=${target} pause=${pause} />`)
    : button('Pause automation', () => html`<${Pause} target=${target} />`);
}

const said = (done) => html`<${Mark} level="ok">${sentence(done.what)}<//>`;

// An `obstacle` disables the action and says why. `waits` disables it without a notice, while the dialog itself shows what is missing.
function Dialog({ title, verb, path, body, line, obstacle, waits, effects, outcome = said, children }) {
  const dialog = useRef();
  const [run, setRun] = useState({});
  // The browser reports a close late. The next dialog may be open by then, and must stay.
  const [number] = useState(shown);
  const closed = () => number === shown && show(null);
  useLayoutEffect(() => dialog.current.showModal(), []);
  const blocked = refusal() ?? obstacle;
  const submit = (event) => {
    event.preventDefault();
    setRun({ busy: true });
    post(path, body).then((done) => setRun({ done: done ?? {} }), (error) => setRun({ error }));
  };
  return html`
    <dialog ref=${dialog} aria-label=${title} onClose=${closed}>
      <form onSubmit=${submit}>
        <h2>${title}</h2>
        ${run.done ? html`<p role="status">${outcome(run.done)}</p>` : html`
          ${children}
          ${effects.length > 0 && html`<div><h3>What will happen</h3><ul class="effects">${effects.filter(Boolean).map((it) => html`<li>${it}</li>`)}</ul></div>`}
          <${Command} line=${line} />
          <${ErrorNotice} error=${run.error ?? (!run.busy && blocked && { message: blocked })} />`}
        <div class="buttons">
          <button type="button" onClick=${() => dialog.current.close()}>${run.done || run.busy ? 'Close' : 'Cancel'}</button>
          ${!run.done && html`<button class="main" disabled=${Boolean(blocked || waits || run.busy)}>${run.busy ? 'Working…' : verb}</button>`}
        </div>
      </form>
    </dialog>`;
}

// Returns the reason, and its field. By itself, `required` would accept a reason of only spaces.
function useReason({ required }) {
  const [text, setText] = useState('');
  const field = html`
    <label>
      Reason
      <input required=${required} pattern=${required ? '.*\\S.*' : '.*'} title="Say why, in a few words" maxlength="200"
        placeholder="for your colleagues" value=${text} onInput=${(event) => setText(event.target.value)} />
    </label>`;
  return [text.trim(), field];
}

const moved = ({ service, primary, epoch, receipt }) => html`
  <${Mark} level=${receipt ? 'ok' : 'warning'}>
    ${primary} is now the primary. ${receipt ? `Writes were paused for ${say.length(receipt.timeline.confirmed_ms)}.` : 'It has not reported yet that it takes writes.'}
    ${' '}<a href="/change/${service}/${epoch}">See the change</a>
  <//>`;

function Switchover({ name }) {
  const { now, replicas, forecast } = standing(name);
  const [seen] = useState(now);
  const [chosen, setTo] = useState(forecast?.takes_over ?? replicas[0]);
  const to = chosen ?? replicas[0] ?? '';
  const [reason, reasonField] = useReason({ required: false });
  const explained = useRead(`/v1/explain/${name}`, 1000);
  const from = seen.primary.node;
  const budget = useRead('/v1/cluster', 60e3).data?.automation.switchover_ms;
  const obstacle = now.epoch !== seen.epoch ? 'The primary has moved since you opened this dialog.'
    : !replicas.length ? 'A switchover needs a replica that is in sync, and none is known to be.'
    : !replicas.includes(to) ? `${to} is no longer in sync. Choose another replica.`
    : get('pin', to)?.pin === 'down' ? `${to} cannot become primary, because it is pinned down.`
    : get('node', to)?.lifecycle !== 'active' && `${to} cannot become primary, because the node is not active.`;
  // Without an option for the chosen replica, the list would show another one than the button names.
  const options = to && !replicas.includes(to) ? [to, ...replicas] : replicas;
  const option = (it) => html`<option key=${it} value=${it} disabled=${!replicas.includes(it)}>${it}${!replicas.includes(it) && ' (not in sync)'}</option>`;
  return html`
    <${Dialog} title="Switch ${name} over" verb="Switch over to ${to}" obstacle=${obstacle} outcome=${moved}
      path="/v1/switchover/${name}" body=${{ to, reason }}
      line="switchover ${name}${to && ` --to ${to}`}${reason && ` --reason=${say.quoted(reason)}`}"
      effects=${[
        `${from} pauses writes until ${to || 'a replica'} has all of them. No acknowledged write is lost.`,
        `${to || 'The replica'} becomes primary in a new epoch, and ${from} becomes its replica. Clients reconnect.`,
        `If the switchover takes ${budget ? `over ${say.length(budget)}` : 'too long'}, Tenure cancels it, and ${from} stays primary.`,
      ]}>
      <div>
        <label>New primary<select value=${to} onChange=${(event) => setTo(event.target.value)}>${options.map(option)}</select></label>
        <${Answer} of=${explained}>${({ facts }) => html`<small>${facts.findLast((it) => it.values?.node === to)?.sentence}</small>`}<//>
      </div>
      ${reasonField}
    <//>`;
}

function Rehearse({ name }) {
  const { now } = standing(name);
  const [seen] = useState(now);
  const obstacle = now.epoch !== seen.epoch && 'The primary has moved since you opened this dialog.';
  const outcome = ({ passed, summary, epoch }) => html`
    <${Mark} level=${passed ? 'ok' : 'warning'}>
      The rehearsal has ${passed ? 'passed' : 'failed'}. <a href="/change/${name}/${epoch}">See the change</a>
      ${summary.map((it) => html`<small>${sentence(it)}</small>`)}
    <//>`;
  return html`
    <${Dialog} title="Rehearse a change of primary for ${name}" verb="Rehearse" obstacle=${obstacle} outcome=${outcome}
      path="/v1/rehearse/${name}" body=${{}} line="rehearse ${name}"
      effects=${[
        `A switchover moves the primary from ${seen.primary.node} to the replica that would take over. The primary stays there afterwards.`,
        'Writes pause, and clients reconnect. No acknowledged write is lost.',
        'Tenure compares the outage with its forecast and with the outage objective. To measure it with test writes too, run the command below.',
        'Tenure refuses to start unless the whole cluster is healthy.',
      ]} />`;
}

function Balance({ move: { service, from, to } }) {
  // The server plans anew at each step. Without this check, a click could move another service than the dialog names.
  const plan = useRead('/v1/balance', 1000).data?.moves;
  const obstacle = plan && (plan[0]?.service !== service || plan[0].to !== to) && 'The plan has changed since you opened this dialog.';
  const outcome = (it) => (it.primary ? moved(it) : html`<${Mark} level="neutral">No switchover was needed any more, so nothing has moved.<//>`);
  return html`
    <${Dialog} title="Balance the primaries" verb="Move ${service} to ${to}" obstacle=${obstacle} outcome=${outcome}
      path="/v1/balance/step" body=${{}} line="cluster balance --yes"
      effects=${[
        `A switchover moves the primary of ${service} from ${from} to ${to}.`,
        'Writes of that service pause, and its clients reconnect. No acknowledged write is lost.',
        'The button makes only this move. The command makes all moves, one at a time.',
      ]} />`;
}

const Reviewed = ({ receipt }) => html`
  <li>
    <${Mark} level=${say.lossLevel(receipt)}>
      <b>Epoch ${say.inEra(receipt.epoch)}, ${receipt.from ?? 'nobody'} → ${receipt.to}: ${say.loss(receipt)}</b>
      <small>${say.local(receipt.stamp_ms)}. ${say.cause(receipt)}. ${say.proof(receipt)}</small>
      ${say.discarded(receipt).map((it) => html`<small>${sentence(it)}</small>`)}
    <//>
  </li>`;

// The server marks every open receipt up to the epoch, so an earlier loss would go unseen unless the dialog lists them all.
function Review({ service, epoch }) {
  const receipts = useRead(`/v1/receipts?service=${service}&limit=32`, 2000);
  const marked = receipts.data?.filter((it) => it.epoch <= epoch && it.is_open) ?? [];
  const hasLater = receipts.data?.some((it) => it.epoch > epoch && say.isFailover(it));
  const isSeveral = marked.length > 1;
  const epochs = marked.map((it) => say.inEra(it.epoch)).reverse().join(', ');
  return html`
    <${Dialog} title="Review ${isSeveral ? `${marked.length} failovers` : 'the failover'} of ${service}" verb=${isSeveral ? `Review ${marked.length} failovers` : 'Review'}
      path="/v1/review/${service}" body=${{ epoch }} line="service review ${service} --epoch ${epoch}"
      waits=${!receipts.data} obstacle=${receipts.data && !marked.length && 'This failover has been reviewed since you opened this dialog.'}
      effects=${marked.length === 0 ? [] : [
        isSeveral ? `The warnings about all these failovers (epochs ${epochs}) are cleared.` : `The warning about this failover (epoch ${epochs}) is cleared.`,
        !hasLater && `The last failover no longer blocks the next automatic failover of ${service}.`,
        !hasLater && standing(service).state[0] === 'critical' && 'The primary is down now, so another failover may start at once.',
      ]}>
      <${Answer} of=${receipts}>${() => html`
        <ul class="receipts" aria-label="Failovers">${marked.map((it) => html`<${Reviewed} key=${it.epoch} receipt=${it} />`)}</ul>`}
      <//>
    <//>`;
}

const covered = (target) => all('assignment').filter(target.covers);
const listed = (assignments) => say.listed(assignments.map((it) => it.service), 'service');
const terms = (pause) => `${say.until(pause.until_ms)} (“${pause.reason}”)`;

function Pause({ target }) {
  const [time, setTime] = useState('1h');
  const [reason, reasonField] = useReason({ required: true });
  // The consent is for one revision of a pause. Otherwise it would extend to a pause that a colleague makes afterwards.
  const [consent, setConsent] = useState(null);
  const existing = target.pause();
  const replaces = Boolean(existing) && consent === existing.modified;
  const affected = covered(target);
  return html`
    <${Dialog} title="Pause automation for ${target.title}" verb=${existing ? 'Replace the pause' : 'Pause'} waits=${existing && !replaces}
      path="/v1/pause" body=${{ ...target.body, for: time, reason, ...(replaces && { expected: consent }) }}
      line="pause ${target.words} --for ${time} --reason=${say.quoted(reason)}${replaces ? ` --expected ${consent}` : ''}"
      effects=${[
        existing && `The present pause ends, and automation resumes after ${time}.`,
        affected.length > 0 && `Tenure will not fail over ${listed(affected)} automatically. If a primary fails, writes stop until an operator acts or the pause ends.`,
        target.body.node ? 'Tenure will not choose this node as a new primary.' : (target.body.cluster || !affected.length) && 'Tenure will not repair lost copies.',
        'The pause itself stops nothing and moves nothing. Commands from operators still work.',
      ]}>
      ${existing && html`
        <div class="notice warning" role="alert">
          <${Mark} level="warning">Automation for ${target.title} is paused already, ${terms(existing)}.<//>
          <label class="check">
            <input type="checkbox" checked=${replaces} onChange=${(event) => setConsent(event.target.checked ? existing.modified : null)} />
            Replace that pause with mine
          </label>
        </div>`}
      ${reasonField}
      <label>Ends after<select value=${time} onChange=${(event) => setTime(event.target.value)}>${['15m', '1h', '4h', '24h'].map((it) => html`<option value=${it}>${it}</option>`)}</select></label>
    <//>`;
}

function Resume({ target, pause }) {
  const affected = covered(target);
  const others = pauses().filter((it) => it.modified !== pause.modified);
  const remaining = others.filter((it) => it.scope === 'cluster' || pause.scope === 'cluster' || affected.some((now) => covers(it, now)));
  const down = affected.filter((now) => standing(now.service).state[0] === 'critical' && !others.some((it) => covers(it, now)));
  const stays = (it) => `Automation stays paused for ${it.service ?? it.node ?? 'the whole cluster'} ${terms(it)}.`;
  const outcome = (done) => html`${said(done)}${remaining.map((it) => html`<${Mark} level="warning">${stays(it)}<//>`)}`;
  return html`
    <${Dialog} title="Resume automation for ${target.title}" verb="Resume" path="/v1/resume" outcome=${outcome}
      body=${{ ...target.body, expected: pause.modified }} line="resume ${target.words}"
      effects=${[
        'This pause no longer blocks automatic failover and repair.',
        ...remaining.map((it) => html`<b>${stays(it)}</b>`),
        down.length > 0 && `A failover of ${listed(down)} may start at once, because there is no working primary.`,
      ]}>
      <p>Paused ${terms(pause)}.</p>
    <//>`;
}
