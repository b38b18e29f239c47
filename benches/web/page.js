// Measures the page in Chromium: how soon a failover shows, and how fluent a large cluster is.
// CONTRIBUTING.md has the command and its options.
const fs = require('node:fs');
const kit = require('../../tests/web/kit.js');

const defaults = { rounds: '10', nodes: '5000', services: '500', servers: '3', shots: '' };
const options = require('node:util').parseArgs({
  options: Object.fromEntries(Object.entries(defaults).map(([name, value]) => [name, { type: 'string', default: value }])),
}).values;

function report(what, times) {
  times.sort((a, b) => a - b);
  if (times.length) console.log(`${what}: median ${Math.round(times[times.length >> 1])} ms, max ${Math.round(times.at(-1))} ms, of ${times.length}`);
}

// Runs in the page. Returns the time after the first frame that shows `text`.
const painted = (text) => new Promise((done, fail) => {
  setTimeout(() => fail(new Error(`no ${text} within 30 s: ${document.body.innerText}`)), 30e3);
  const watcher = new MutationObserver(() => {
    if (!document.querySelector('main').textContent.includes(text)) return;
    watcher.disconnect();
    setTimeout(() => done(Date.now()));
  });
  watcher.observe(document.body, { subtree: true, childList: true, characterData: true });
});

// The leader stamps a receipt when it proposes the change. So these times include the commit itself.
async function failovers(dev, { page, loaded }) {
  const times = [];
  for (let round = 0; round < options.rounds; round++) {
    await dev.ask('ack', 'redis-server');
    const { epoch, primary } = await dev.settled();
    await loaded();
    const shown = page.evaluate(painted, `epoch ${epoch + 1}`);
    await kit.sleep(300 + 500 * Math.random());
    process.kill(dev.pidOf('store', primary.node), 'SIGKILL');
    times.push((await shown) - (await dev.ask('receipts', 'redis-server')).find((it) => it.epoch === epoch + 1).stamp_ms);
  }
  report('from the proposal of a failover to its frame', times);
}

async function shots(dev, { page, loaded }) {
  const { epoch } = await dev.ask('primary', 'redis-server');
  const views = { now: '', service: 'service/redis-server', change: `change/redis-server/${epoch}`, nodes: 'nodes', node: 'nodes/db-2', servers: 'servers', copies: 'copies', history: 'history' };
  for (const [view, path] of Object.entries(views)) {
    await page.goto(`${dev.follower}/${path}`);
    await loaded();
    for (const [look, width, colorScheme] of [['narrow', 390, 'light'], ['dark', 1280, 'dark'], ['light', 1280, 'light']]) {
      await page.setViewportSize({ width, height: 800 });
      await page.emulateMedia({ colorScheme });
      await page.screenshot({ path: `${options.shots}/${view}-${look}.png`, fullPage: true });
    }
  }
}

// The added nodes have no agents. So each added service has findings, which is the most that the page can get.
async function grow(dev) {
  const each = (count, text) => Array.from({ length: count }, (_, at) => text(at)).join('\n');
  const share = Math.floor(options.nodes / options.services);
  const instances = (service) => each(share, (at) => `node-${service * share + at} = "10.1.0.1:${at + 1}"`);
  fs.writeFileSync(`${kit.folder}/large.toml`, [
    each(options.nodes, (at) => `[nodes.node-${at}]\nzone = "${'abc'[at % 3]}"`),
    each(options.services, (at) => `[services.service-${at}]\nkind = "primary"\n[services.service-${at}.instances]\n${instances(at)}`),
  ].join('\n'));
  const done = await dev.ask('apply', '--yes', '--deadline', '2m', '-f', `${kit.folder}/large.toml`);
  if (!done.applied) throw new Error(done.message);
}

// Runs in the page. Types into the filter, and returns the time from each key to the end of its frame.
async function typing(text) {
  const [filter, times] = [document.querySelector('input[type=search]'), []];
  for (let length = 1; length <= 2 * text.length; length++) {
    const began = performance.now();
    filter.value = text.slice(0, Math.min(length, 2 * text.length - length));
    filter.dispatchEvent(new Event('input'));
    await new Promise((done) => requestAnimationFrame(() => setTimeout(done)));
    times.push(performance.now() - began);
  }
  return times;
}

async function large(dev, { page, loaded }) {
  await grow(dev);
  const inspector = await page.context().newCDPSession(page);
  await inspector.send('Performance.enable');
  const cpuMs = async () => 1000 * (await inspector.send('Performance.getMetrics')).metrics.find((it) => it.name === 'ThreadTime').value;
  console.log(`with ${options.nodes} more nodes and ${options.services} more services:`);
  for (const [path, text] of [['nodes', 'node-4321'], ['', 'service-321']]) {
    await page.locator('main').filter({ hasText: path ? /service-0.*has no primary/ : /node-/ }).waitFor();
    const began = Date.now();
    await page.goto(`${dev.follower}/${path}`);
    await loaded();
    console.log(`/${path}: loaded in ${Date.now() - began} ms, ${await page.locator('*').count()} elements`);
    const [before, times] = [await cpuMs(), await page.evaluate(typing, text)];
    report(`/${path}: from a key to its frame (${(((await cpuMs()) - before) / times.length).toFixed(1)} ms of CPU)`, times);
    if (options.shots) await page.screenshot({ path: `${options.shots}/large-${path || 'now'}.png` });
  }
  await page.getByRole('searchbox').fill('redis');
}

(async () => {
  const browser = await kit.browser();
  const dev = await kit.dev('--servers', options.servers);
  await browser.page.goto(dev.follower);
  await failovers(dev, browser);
  if (options.shots) await shots(dev, browser);
  if (options.nodes > 0) {
    await browser.page.goto(dev.follower);
    await large(dev, browser);
    await failovers(dev, browser);
  }
  console.log('errors in the console:', browser.errors);
  await Promise.all([browser.stop(), dev.stop()]);
})();
