// The web UI of `tenure dev`, which has proxies, an agent on every node, MariaDB and PostgreSQL.
// Each test continues where the one before ended.
const assert = require('node:assert/strict');
const { after, before, test } = require('node:test');
const kit = require('./kit.js');

const MACHINES = ['m1', 'm2', 'm3'];
const SERVICES = ['git', 'job', 'mariadb', 'postgres', 'redis', 'web'];

let demo, ui, browser, page, sees, press, closeWhenDone, origin;
before(async () => {
  demo = await kit.demo();
  // On a busy machine, only the tests may move a primary.
  await change('cluster', 'set', 'fast_lease=6s', 'replica_grace=30s', 'stuck_after=10s');
  // The tests fail Redis over several times in a row.
  await change('service', 'set', 'redis', 'anti_flap=0s');
  ui = kit.start('--credentials', demo.credentials, 'ui');
  const { address } = await ui.line(Boolean);
  ({ origin } = new URL(address));
  browser = await kit.browser();
  ({ page, sees, press, closeWhenDone } = browser);
  await page.goto(address);
  await browser.loaded();
});
after(() => Promise.all([browser, ui, demo].map((it) => it?.stop())));

const visit = (path) => page.goto(origin + path);
const summaryOf = async (service) => (await demo.ask('status')).summaries.find((it) => it.service === service);
const rowOf = (service) => page.getByRole('region', { name: 'Services' }).getByRole('row', { name: service });

async function change(...words) {
  const answer = await demo.ask(...words);
  assert.ok(answer.revision, JSON.stringify(answer));
}

// Waits until a failover of Redis would work, and returns its assignment.
const settled = () => kit.until('redis settles', async () => {
  const { survival, redundancy } = await summaryOf('redis');
  return survival === 'yes' && redundancy.have === 2 && demo.ask('primary', 'redis');
});

// Kills the primary of Redis, and returns the epoch of its successor. `meanwhile` runs after the kill.
async function failOver(meanwhile) {
  const { primary, epoch } = await settled();
  process.kill(demo.pidOf(/redis-server/, primary.node), 'SIGKILL');
  await meanwhile?.();
  await kit.until('redis fails over', async () => (await demo.ask('primary', 'redis')).epoch > epoch);
  return epoch + 1;
}

test('the page of the only machine with proxies forecasts that clients could not connect', async () => {
  const [address] = (await summaryOf('redis')).addresses;
  await visit('/nodes/app');
  await sees('row', 'redis', new RegExp(`Clients cannot connect.*${address}`));
});

test('a frozen proxy is not taken for a dead primary', async () => {
  const { primary } = await settled();
  const [address] = (await summaryOf('redis')).addresses;
  await visit('/');
  await kit.whileFrozen([demo.pidOf(/ proxy /, 'app')], async () => {
    await sees('heading', 'Clients cannot reach');
    await rowOf('redis').filter({ hasText: new RegExp(`${primary.node} is up.*${address}.*unreachable`) }).waitFor();
    await press('link', 'redis');
    await sees('group', 'Clients connect to', 'Clients cannot reach the service');
    await sees('group', 'Primary', `${primary.node} is up`);
    assert.doesNotMatch(await page.innerText('main'), /tenure\s+failover/);
  });
});

test('when the machine of the proxies is gone, its page and the first page say so', async () => {
  const [address] = (await summaryOf('redis')).addresses;
  await visit('/nodes/app');
  await kit.whileFrozen([demo.pidOf(/ agent /, 'app'), demo.pidOf(/ proxy /, 'app')], async () => {
    await sees('region', 'While app is silent', 'Clients cannot reach it');
    await press('link', 'Now');
    await sees('heading', 'Clients cannot reach');
    await rowOf('redis').filter({ hasText: address }).waitFor();
  });
});

test('a silent storage node is credited with no copies, and its rows stay in order', async () => {
  await settled();
  await visit('/copies');
  const names = () => page.getByRole('region', { name: 'git' }).locator('td:first-child b').allInnerTexts();
  await browser.loaded();
  assert.deepEqual(await names(), MACHINES);
  const { primaries } = await demo.ask('status');
  const idle = MACHINES.find((machine) => primaries.every((it) => it.node !== machine));
  await kit.whileFrozen([demo.pidOf(/ agent /, idle)], () => sees('row', `${idle} lost`, 'none readable'));
});

test('the headline names a service of which no peer serves, and its row keeps the focus', async () => {
  await settled();
  await visit('/');
  await rowOf('web').getByRole('link', { name: 'web', exact: true }).focus();
  const weigh = async (weight) => {
    for (const machine of MACHINES) await change('node', 'set', `${machine}-web`, `weight=${weight}`);
  };
  await weigh(0);
  try {
    await sees('heading', 'web has no instance that serves');
    await page.locator('.grid tbody tr:first-child').filter({ hasText: /^web/ }).waitFor();
    assert.equal(await page.evaluate(() => document.activeElement.textContent), 'web');
  } finally {
    await weigh(100);
  }
});

test('the first page says that an asynchronous failover can lose writes', async () => {
  await change('service', 'set', 'redis', 'mode=asynchronous');
  await visit('/');
  await rowOf('redis').filter({ hasText: /asynchronous.*the latest writes can be lost/ }).waitFor();
  await sees('group', 'The next failover', 'A failover of redis can lose writes');
});

test('a harmless failover does not hide an earlier one that may have lost writes', async () => {
  const lossy = await failOver();
  await change('service', 'set', 'redis', 'mode=strict');
  await kit.until('writes wait for a replica', async () => (await demo.ask('primary', 'redis')).acks === 1);
  const harmless = await failOver();
  const { primary } = await settled();
  await page.locator('.findings').filter({ hasText: new RegExp(`epoch ${lossy}\\).*writes may be lost`) }).waitFor();
  await sees('heading', 'redis failed over, and may have lost writes');
  await visit('/service/redis');
  await press('button', 'Review…');
  await sees('list', 'Failovers', new RegExp(`Epoch ${harmless},.*Epoch ${lossy}, [^:]*: Acknowledged writes may be lost`));
  await press('button', 'Review 2 failovers');
  await closeWhenDone();
  await press('link', 'Now');
  await page.locator('.lead').filter({ hasText: new RegExp(`^redis moved to ${primary.node}.*An earlier failover of redis may have lost`) }).waitFor();
});

test('a receipt says for how long its failover was blocked, and by what', async () => {
  await settled();
  const { primary, epoch } = await demo.ask('primary', 'redis');
  await change('pause', 'redis', '--reason', 'rewiring');
  await kit.whileFrozen([demo.pidOf(/redis-server/, primary.node)], async () => {
    await kit.until('the failover is blocked', async () => (await demo.ask('status')).findings.some((it) => it.what.code === 'blocked'));
    // A receipt does not name a short block.
    await kit.sleep(3000);
    await change('resume', 'redis');
    await visit(`/change/redis/${epoch + 1}`);
    await sees('region', 'Timeline', /Detected.*Unblocked.*was blocked for .*paus.*Fenced/);
  });
});

test('without a quorum, clients still connect to the proxy', async () => {
  await settled();
  const [address] = (await summaryOf('redis')).addresses;
  await visit('/');
  await browser.loaded();
  await kit.whileFrozen(['m1', 'm2'].map((machine) => demo.pidOf(/ server /, machine)), async () => {
    await sees('heading', 'no quorum');
    assert.equal(await rowOf('redis').locator('[data-label="Clients connect to"] code').innerText(), address);
  });
});

// Runs in the browser. Returns what a person would find wrong with the layout.
function faultsOfLayout() {
  const faults = [];
  const widthOf = (element) => element.getBoundingClientRect().width;
  if (document.documentElement.scrollWidth > innerWidth) faults.push('the page scrolls sideways');
  for (const card of document.querySelectorAll('.card, .tile')) {
    if (card.scrollWidth > card.clientWidth + 1) faults.push(`this overflows: ${card.innerText.slice(0, 40)}`);
  }
  const main = document.querySelector('main');
  const { paddingLeft, paddingRight } = getComputedStyle(main);
  const textWidth = widthOf(main) - parseFloat(paddingLeft) - parseFloat(paddingRight);
  if (textWidth < Math.min(innerWidth - 60, 640) || textWidth > 1200) faults.push(`the text is ${textWidth} px wide`);
  for (const block of main.querySelectorAll('p, li, dd, td')) {
    const isSqueezed = block.checkVisibility() && block.innerText.length > 50 && widthOf(block) < 140;
    if (isSqueezed) faults.push(`this has only ${widthOf(block)} px: ${block.innerText.slice(0, 40)}`);
  }
  return faults;
}

test('with nine machines, every page is readable on a phone, a laptop and a large screen', async () => {
  await settled();
  await change('service', 'add', 'search', 'kind=peers');
  for (let number = 4; number <= 9; number++) {
    await change('node', 'add', `m${number}`);
    // Nothing connects to this address, because the node has no agent and the service no proxy.
    await change('service', 'instance', 'add', 'search', `m${number}`, `127.0.0.${number}:9`);
  }
  await visit('/');
  await sees('columnheader', 'm9');
  // The tests before have made requests fail on purpose.
  browser.errors.length = 0;
  const paths = [
    '/', ...[...SERVICES, 'search'].map((name) => `/service/${name}`),
    ...['redis', 'mariadb', 'postgres'].map((name) => `/change/${name}/2`),
    '/nodes', '/nodes/m2', '/nodes/app', '/nodes/m9', '/servers', '/copies', '/history', '/runbook/replicas-missing', '/runbook/README',
  ];
  const faults = [];
  for (const path of paths) {
    await visit(path);
    const isRunbook = path.startsWith('/runbook/');
    if (!isRunbook) await browser.loaded();
    const garbage = isRunbook ? /\(docs\// : /undefined|NaN|\bnull\b|\bfalse\b|\[object|units? of position/;
    const [found] = (await page.innerText('main')).match(garbage) ?? [];
    if (found) faults.push(`${path} shows "${found}"`);
    for (const width of [390, 1280, 1920]) {
      await page.setViewportSize({ width, height: 900 });
      faults.push(...(await page.evaluate(faultsOfLayout)).map((fault) => `${path} at ${width} px: ${fault}`));
    }
  }
  assert.deepEqual(faults, []);
  assert.deepEqual(browser.errors, []);
});
