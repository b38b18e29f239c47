// The frame of the web UI: addresses, navigation, and the sign that the web UI is live.
import { html, render } from './vendor/preact.js';
import { Action, show } from './actions.js';
import { age, all, follow, get, isStale, redraw, deployment, status } from './live.js';
import { Head, Mark, ErrorNotice } from './parts.js';
import { length, local } from './words.js';
import { Change } from './views/change.js';
import { Copies } from './views/copies.js';
import { History } from './views/history.js';
import { Nodes } from './views/nodes.js';
import { Now } from './views/now.js';
import { Servers } from './views/servers.js';
import { Service } from './views/service.js';

const VIEWS = { '': Now, service: Service, change: Change, nodes: Nodes, servers: Servers, copies: Copies, history: History };
const TABS = { '': 'Now', nodes: 'Nodes', servers: 'Servers', copies: 'Copies', history: 'History' };

const NoSuchPage = () => html`<${Head} title="There is no such page"><a href="/">Go to the first page.</a><//>`;

function CutOff() {
  const others = all('server').filter((it) => deployment.caller.is_server && deployment.error && it.status === 'admitted' && it.api !== location.host);
  const link = ({ id, api }) => html` <a href="//${api}${location.pathname}${location.search}">Try server ${id}.</a>`;
  return html`
    <p class="notice warning cut" role="alert">
      <${Mark} level="warning">
        <b>This page is not live.</b> ${deployment.currentAt ? `It shows the state as of ${local(deployment.currentAt)}.` : 'The age of its data is unknown.'}
        <small>${deployment.error?.message ?? 'No server with a quorum has confirmed that the data is current'}. The web UI keeps trying.${others.map(link)}</small>
      <//>
    </p>`;
}

function App() {
  const [, view, name, epoch] = location.pathname.split('/');
  const View = Object.hasOwn(VIEWS, view) ? VIEWS[view] : NoSuchPage;
  const isOld = deployment.loaded && isStale();
  const failed = !isOld && (get('failed', 'status') ?? get('failed', 'overview'));
  const pulse = isOld ? (deployment.currentAt ? `${length(age())} old` : 'Not live') : deployment.currentAt ? 'Live' : 'Connecting';
  document.title = [View === NoSuchPage ? 'No such page' : name ?? TABS[view], status()?.cluster, 'Tenure'].filter(Boolean).join(' · ');
  return html`
    <a class="skip" href="#main">Skip to the content</a>
    <header>
      <a class="brand" href="/"><img src="/page/icon.svg" alt="" />Tenure<span class="dim">${status()?.cluster}</span></a>
      <nav>${Object.entries(TABS).map(([path, label]) => html`<a href="/${path}" aria-current=${path === view ? 'page' : null}>${label}</a>`)}</nav>
      <span class="who dim">${[deployment.caller.name, deployment.caller.may_act === false && 'read-only'].filter(Boolean).join(' · ')}</span>
      <span class="pulse ${pulse === 'Live' ? 'ok' : ''}" title="The data is at most ${length(age())} old">${pulse}</span>
    </header>
    ${isOld && html`<${CutOff} />`}
    <main id="main" tabindex="-1" class=${isOld ? 'old' : ''}>
      <${ErrorNotice} error=${failed && { message: `Findings and forecasts may be missing: ${failed}` }} />
      ${deployment.loaded ? html`<${View} key=${location.pathname} name=${name} epoch=${Number(epoch)} />`
        : html`<${Head} title="Connecting…" /><${ErrorNotice} error=${deployment.error} />`}
    </main>
    <${Action} />`;
}

// Many changes within one frame cause only one redraw.
let isDue = false;
addEventListener('redraw', () => {
  if (isDue) return;
  isDue = true;
  requestAnimationFrame(() => {
    isDue = false;
    render(html`<${App} />`, document.getElementById('app'));
  });
});

addEventListener('click', (event) => {
  const link = event.target.closest('a');
  if (link?.origin !== location.origin || link.hash || link.target || event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  history.pushState(null, '', link.href);
  show(null);
  document.getElementById('main').focus({ preventScroll: true });
  scrollTo(0, 0);
});

addEventListener('keydown', (event) => {
  const filter = document.querySelector('input[type=search]');
  if (event.key !== '/' || !filter || event.target.closest('input, dialog')) return;
  event.preventDefault();
  filter.focus();
});

// The browser drops the focus when its element is moved or removed. A keyboard user would then start again at the top.
let focused = null;
addEventListener('focusin', (event) => (focused = event.target));
addEventListener('pointerdown', () => (focused = null));
new MutationObserver((changes) => {
  if (!focused || document.activeElement !== document.body) return;
  if (!changes.some((change) => [...change.removedNodes].some((it) => it.contains(focused)))) return;
  const substitute = document.querySelector('dialog[open] .buttons button') ?? document.getElementById('main');
  (focused.isConnected ? focused : substitute).focus({ preventScroll: true });
}).observe(document.body, { childList: true, subtree: true });

addEventListener('popstate', () => show(null));
setInterval(redraw, 1000);
redraw();
follow();
