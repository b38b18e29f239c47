// What an operator can do. Each action first shows what would happen, and its command.
import { html, useLayoutEffect, useRef, useState } from './vendor/preact.js';
import { all, get, isStale, post, redraw, deployment, useRead } from './live.js';
import { Answer, Command, Mark, ErrorNotice, pauses, sentence, standing } from './parts.js';
import * as say from './words.js';

// A successful action often removes the button that opened its dialog. So the dialog lives outside the views.
let open = null;
// Counts the dialogs. Without this key, a dialog would inherit the state of the one before it.
let shown = 0;
const Open = () => open;
export const Action = () => html`<${Open} key=${shown} />`;

export function show(dialog) {
  open = dialog;
  shown++;
  redraw();
}

const button = (label, dialog, look) => html`<button class=${look} onClick=${() => show(dialog)}>${label}…</button>`;
export const switchover = (name) => button('Switch over', html`<${Switchover} name=${name} />`);
export const rehearse = (name) => button('Rehearse', html`<${Rehearse} name=${name} />`);
export const balance = (move) => button('Balance', html`<${Balance} move=${move} />`);
export const review = (receipt) => button('Review', html`<${Review} receipt=${receipt} />`, 'main');

// `scope` is 'cluster', 'service' or 'node'.
export function pauseOrResume(scope, name) {
  const pause = pauses().find((it) => it.scope === scope && (scope === 'cluster' || it[scope] === name));
  const target = {
    title: name ?? 'the whole cluster',
    words: { cluster: '--cluster', service: name, node: `--node ${name}` }[scope],
    body: { [scope]: name ?? true },
    covers: (now) => ({ cluster: get('service', now.service), service: now.service === name, node: now.primary?.node === name })[scope],
  };
  return pause ? button('Resume automation', html`<${Resume} target=${target} pause=${pause} />`)
    : button('Pause automation', html`<${Pause} target=${target} />`);
}

function Dialog({ title, verb, path, body, line, obstacle, effects, outcome = (it) => html`<${Mark} level="ok">${it.what}<//>`, children }) {
  const dialog = useRef();
  const [run, setRun] = useState({});
  // The browser reports a close late. The next dialog may be open by then, and must stay.
  const [number] = useState(shown);
  const closed = () => number === shown && show(null);
  useLayoutEffect(() => dialog.current.showModal(), []);
  const blocked = !deployment.caller.may_act ? 'You have read-only access here. A user with the role operator can run the command above.'
    : isStale() ? 'This action is disabled, because the data on this page is out of date.' : obstacle;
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
          <div><h3>What will happen</h3><ul class="effects">${effects.filter(Boolean).map((it) => html`<li>${it}</li>`)}</ul></div>
          <${Command} line=${line} />
          <${ErrorNotice} error=${run.error ?? (!run.busy && blocked && { message: blocked })} />`}
        <div class="buttons">
          <button type="button" onClick=${() => dialog.current.close()}>${run.done || run.busy ? 'Close' : 'Cancel'}</button>
          ${!run.done && html`<button class="main" disabled=${Boolean(blocked || run.busy)}>${run.busy ? 'Working…' : verb}</button>`}
        </div>
      </form>
    </dialog>`;
}

const Reason = ({ value, set, required }) => html`
  <label>Reason<input required=${required} maxlength="200" placeholder="for your colleagues" value=${value} onInput=${(event) => set(event.target.value)} /></label>`;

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
  const [reason, setReason] = useState('');
  const explained = useRead(`/v1/explain/${name}`, 1000);
  const from = seen.primary.node;
  const budget = useRead('/v1/cluster', 60e3).data?.automation.switchover_ms;
  const obstacle = now.epoch !== seen.epoch ? 'The primary has moved since you opened this dialog.'
    : !replicas.includes(to) ? 'A switchover needs a replica that is in sync.'
    : get('pin', to)?.pin === 'down' ? `${to} cannot become primary, because it is pinned down.`
    : get('node', to)?.lifecycle !== 'active' && `${to} cannot become primary, because the node is not active.`;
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
        <label>New primary<select value=${to} onChange=${(event) => setTo(event.target.value)}>${replicas.map((it) => html`<option value=${it}>${it}</option>`)}</select></label>
        <${Answer} of=${explained}>${({ facts }) => html`<small>${facts.findLast((it) => it.values?.node === to)?.sentence}</small>`}<//>
      </div>
      <${Reason} value=${reason} set=${setReason} />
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

function Review({ receipt }) {
  const { service, epoch, to } = receipt;
  return html`
    <${Dialog} title="Review the failover of ${service}" verb="Review"
      path="/v1/review/${service}" body=${{ epoch }} line="service review ${service} --epoch ${epoch}"
      effects=${[
        `The warning about the failover to ${to} (epoch ${say.inEra(epoch)}) is cleared.`,
        `This failover no longer blocks the next automatic failover of ${service}.`,
        standing(service).state[0] === 'critical' && 'The primary is down now, so another failover may start at once.',
      ]}>
      <p><${Mark} level=${receipt.completeness.lossless ? 'ok' : 'critical'}>${say.cause(receipt)}. ${say.proof(receipt)}<//></p>
    <//>`;
}

const covered = (target) => all('assignment').filter(target.covers).map((it) => it.service);
const listed = (names) => (names.length > 5 ? say.count(names.length, 'service') : names.join(', '));

function Pause({ target }) {
  const [time, setTime] = useState('1h');
  const [reason, setReason] = useState('');
  const names = covered(target);
  return html`
    <${Dialog} title="Pause automation for ${target.title}" verb="Pause" path="/v1/pause" body=${{ ...target.body, for: time, reason }}
      line="pause ${target.words} --for ${time} --reason=${say.quoted(reason)}"
      effects=${[
        names.length > 0 && `Tenure will not fail over ${listed(names)} automatically. If a primary fails, writes stop until an operator acts or the pause ends.`,
        target.body.node ? 'Tenure will not choose this node as a new primary.' : (target.body.cluster || !names.length) && 'Tenure will not repair lost copies.',
        'The pause itself stops nothing and moves nothing. Commands from operators still work.',
      ]}>
      <${Reason} value=${reason} set=${setReason} required />
      <label>Ends after<select value=${time} onChange=${(event) => setTime(event.target.value)}>${['15m', '1h', '4h', '24h'].map((it) => html`<option value=${it}>${it}</option>`)}</select></label>
    <//>`;
}

function Resume({ target, pause }) {
  const down = covered(target).filter((name) => standing(name).state[0] === 'critical');
  return html`
    <${Dialog} title="Resume automation for ${target.title}" verb="Resume" path="/v1/resume"
      body=${{ ...target.body, expected: pause.modified }} line="resume ${target.words}"
      effects=${[
        'This pause no longer blocks automatic failover and repair.',
        down.length > 0 && `A failover of ${listed(down)} may start at once, because there is no working primary.`,
      ]}>
      <p>Paused ${say.until(pause.until_ms)} (“${sentence(pause.reason)}”).</p>
    <//>`;
}
