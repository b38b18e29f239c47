// The web UI in Chromium. The checks read words and never colours. Each test continues where the one before ended.
const assert = require('node:assert/strict');
const { createHash } = require('node:crypto');
const { after, before, test } = require('node:test');
const kit = require('./kit.js');

// Only Redis has agents in the example.
const UNSEEN = 'Not all services are known to work';

let dev, ui, browser, page, sees, press, closeWhenDone, old, now;
before(async () => {
  browser = await kit.browser();
  ({ page, sees, press, closeWhenDone } = browser);
  dev = await kit.example();
  // On a busy machine, only the test may move the primary.
  assert.ok((await dev.ask('cluster', 'set', 'switchover=30s', 'fast_lease=10s', 'replica_grace=30s', 'stuck_after=30s')).revision);
  assert.ok((await dev.ask('service', 'set', 'redis-server', 'anti_flap=1h')).revision);
});
after(() => Promise.all([browser, ui].map((it) => it?.stop())));

test('the example looks alive, and a failover appears', async () => {
  old = (await dev.settled()).primary.node;
  await page.goto(dev.follower);
  await sees('heading', UNSEEN);
  await sees('row', 'git-server', '240 items');
  await page.getByRole('row', { name: 'redis-server' }).getByTitle(`${old}: primary`).waitFor();
  process.kill(dev.pidOf('store', old), 'SIGKILL');
  await sees('row', 'redis-server', 'is up, epoch 2');
  now = (await dev.ask('primary', 'redis-server')).primary.node;
});

test('who is primary, and since when?', () => sees('row', 'redis-server', new RegExp(`${now} is up, epoch 2(just now|\\d+ s ago).*\\d\\d:\\d\\d`)));

test('why did it move, and was anything lost?', async () => {
  await press('link', 'redis-server');
  await page.locator('.findings p').filter({ hasText: /Review it \[[a-z-]+\]/ }).waitFor();
  await press('link', 'Review it');
  await sees('group', 'Why', `The process on ${old} exited`);
  await sees('group', 'Data', 'No acknowledged write lost');
  await sees('region', 'Timeline', /Last sign of life.*Fenced.*Confirmed/);
});

test('what happens if the new primary dies now, before and after a review?', async () => {
  await press('link', now);
  // The first failover of a series delays the next by a second, however long `anti_flap` is.
  await sees('region', `If ${now} dies now`, /db-\d takes over/);
  await page.goBack();
  await press('button', 'Review…');
  await press('button', 'Review');
  await sees('dialog', 'Review', 'Marked the failover of redis-server as reviewed (epoch 2)');
  await closeWhenDone();
  await page.getByRole('button', { name: 'Review…' }).waitFor({ state: 'detached' });
  await page.locator('main:focus').waitFor();
  await page.goForward();
  await sees('region', `If ${now} dies now`, /db-\d takes over/);
});

test('who replicates from whom, and how far behind?', async () => {
  const replica = (await dev.settled()).in_sync.find((it) => it !== now);
  const shows = (text) => page.getByRole('list', { name: 'Replicas' }).getByRole('listitem').filter({ hasText: new RegExp(`^${replica}.*${text}`) }).waitFor();
  await page.goto(`${dev.follower}/service/redis-server`);
  await shows(`replicates from ${now}lag: [\\d,]+ byte`);
  await sees('region', 'Replication', /in bytes.*sampled it since.*\d\d:\d\d/s);
  await page.getByRole('img', { name: new RegExp(`Lag of ${replica} since .*: highest`) }).waitFor();
  process.kill(dev.pidOf('store', replica), 'SIGSTOP');
  await shows('replication status unknownlag unknown').finally(() => process.kill(dev.pidOf('store', replica), 'SIGCONT'));
  await shows(`replicates from ${now}lag: `);
});

test('where do clients connect?', async () => {
  const { addresses } = (await dev.ask('status')).summaries.find((it) => it.service === 'redis-server');
  await sees('group', 'Clients connect to', addresses[0]);
});

test('a switchover says that its chosen replica has failed, and offers the other', async () => {
  const [failing, other] = (await dev.settled()).in_sync.filter((it) => it !== now);
  await press('button', 'Switch over…');
  await page.getByLabel('New primary').selectOption(failing);
  await kit.whileFrozen([dev.pidOf('store', failing)], async () => {
    await sees('dialog', 'Switch', `${failing} is no longer in sync. Choose another replica.`);
    await page.getByLabel('New primary').selectOption(other);
    await page.getByRole('button', { name: `Switch over to ${other}`, disabled: false }).waitFor();
  });
  await press('button', 'Cancel');
});

test('the filter finds a service by the machine of a replica', async () => {
  const replica = (await dev.settled()).in_sync.find((it) => it !== now);
  await press('link', 'Now');
  await page.getByRole('searchbox').fill(replica);
  const grid = page.getByRole('region', { name: 'Services' });
  await grid.getByRole('row', { name: 'git-server' }).waitFor({ state: 'detached' });
  await grid.getByRole('row', { name: 'redis-server' }).waitFor();
});

test('the tab of the history clears its dates together with its filter', async () => {
  await page.goto(`${dev.follower}/history?from=2099-01-01T00:00`);
  await page.getByText('No changes found.').waitFor();
  await press('link', 'History');
  await page.getByRole('table').waitFor();
  assert.equal(await page.getByLabel('From').inputValue(), '');
});

test('every view has an address, and fits a phone', async () => {
  await page.setViewportSize({ width: 360, height: 740 });
  for (const [path, heading] of Object.entries({
    '/': UNSEEN, '/service/redis-server': 'redis-server', '/service/git-server': 'git-server', '/change/redis-server/2': 'The primary moved',
    '/nodes': '11 nodes', '/nodes/storage-1': 'storage-1', '/servers': '1 of 1 up', '/copies': 'Not every item is known to be readable', '/history': 'History',
  })) {
    await page.goto(dev.follower + path);
    await sees('heading', heading);
    await browser.loaded();
    assert.doesNotMatch(await page.innerText('main'), /undefined|NaN|\bnull\b|\bfalse\b|\[object/, path);
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), path);
  }
});

test('a switchover through tenure ui shows its effect and its command first', async () => {
  await dev.settled();
  ui = kit.start('--server', dev.servers.join(), 'ui');
  await page.goto((await ui.line(Boolean)).address);
  await press('link', 'redis-server');
  await press('button', 'Switch over…');
  await page.getByLabel('New primary').selectOption(old);
  await page.getByRole('textbox').fill("<b>it's back");
  await sees('dialog', 'Switch', `${old} becomes primary in a new epoch`);
  await page.getByRole('dialog').getByRole('button', { name: 'Copy' }).click();
  const line = `tenure switchover redis-server --to ${old} --reason='<b>it'\\''s back' --server ${dev.servers}`;
  assert.equal(await page.evaluate(() => navigator.clipboard.readText()), line);
  assert.equal((await dev.ask('primary', 'redis-server')).epoch, 2);
  await press('button', `Switch over to ${old}`);
  await press('link', 'See the change');
  await sees('group', 'Why', "alice: <b>it's back");
});

test('a pause names its author, and ends', async () => {
  await press('link', 'Now');
  await press('button', 'Pause automation…');
  await page.getByRole('textbox').fill('rewiring');
  await press('button', 'Pause');
  await closeWhenDone();
  await sees('group', 'Automation', /Paused.*by alice.*rewiring/);
  await press('button', 'Resume automation…');
  await press('button', 'Resume');
  await closeWhenDone();
  await sees('heading', UNSEEN);
});

test("a pause needs a reason, and replaces a colleague's only with consent", async () => {
  await press('button', 'Pause automation…');
  const reason = page.getByRole('textbox');
  await reason.fill('   ');
  assert.equal(await reason.evaluate((input) => input.checkValidity()), false);
  await reason.fill('mine');
  const replace = page.getByRole('button', { name: 'Replace the pause' });
  // The second pause shows that the consent to the first does not carry over.
  for (const theirs of ['power test', 'longer power test']) {
    assert.ok((await dev.ask('pause', '--cluster', '--for', '24h', '--reason', theirs)).revision);
    await sees('dialog', 'Pause', new RegExp(`paused already, until .*“${theirs}”`));
    assert.ok(await replace.isDisabled());
    await page.getByRole('checkbox').check();
  }
  await press('button', 'Replace the pause');
  await closeWhenDone();
  await sees('group', 'Automation', /Paused.*: mine/);
});

test('resuming a service says that the cluster stays paused', async () => {
  assert.ok((await dev.ask('pause', 'redis-server', '--reason', 'upgrade')).revision);
  await press('link', 'redis-server');
  await sees('heading', 'redis-server');
  await press('button', 'Resume automation…');
  await sees('dialog', 'Resume', /stays paused for the whole cluster until .*mine/);
  await press('button', 'Resume');
  await closeWhenDone();
  assert.ok((await dev.ask('resume', '--cluster')).revision);
  await press('link', 'Now');
  await sees('group', 'Automation', /^AutomationOn/);
});

test('a dialog that opens in the moment when another closes stays open', async () => {
  await press('button', 'Pause automation…');
  await page.getByRole('textbox').fill('first');
  await page.evaluate(() => new Promise((closed) => {
    const dialog = document.querySelector('dialog');
    dialog.addEventListener('close', () => requestAnimationFrame(closed));
    dialog.close();
    [...document.querySelectorAll('button')].find((it) => it.textContent === 'Pause automation…').click();
  }));
  assert.equal(await page.getByRole('textbox').inputValue(), '');
  await press('button', 'Cancel');
});

// The example has one real service, and findings that forbid a rehearsal. So these tests supply the answers.
async function supply(path, type, json) {
  const { schemas } = (await kit.request(`${dev.follower}/v1/openapi.json`)).json.components;
  assert.deepEqual(Object.keys(json ?? {}).filter((it) => !schemas[type].properties[it]), []);
  await page.route(`**/v1/${path}`, (route) => route.fulfill({ body: JSON.stringify(json) }));
}

test('a rehearsal says how it went', async () => {
  await supply('rehearse/redis-server', 'RehearsalView', { passed: false, epoch: 3, summary: ['too slow'] });
  await press('link', 'redis-server');
  await press('button', 'Rehearse…');
  await sees('dialog', 'Rehearse', 'tenure rehearse redis-server');
  await press('button', 'Rehearse');
  await sees('dialog', 'Rehearse', /has failed.*too slow/);
  await closeWhenDone();
});

test('crowded primaries get one move, and only the one that the dialog names', async () => {
  const plan = (to) => supply('balance', 'BalanceView', { moves: [{ service: 'redis-server', from: old, to }] });
  await plan(now);
  await supply('balance/step', 'MovedView', null);
  await press('link', 'Now');
  await sees('group', 'Balance', `${old} has more than its share of primaries`);
  await press('button', 'Balance…');
  await plan('db-9');
  await sees('dialog', 'Balance the primaries', 'The plan has changed');
  await plan(now);
  await press('button', `Move redis-server to ${now}`);
  await sees('dialog', 'Balance the primaries', 'nothing has moved');
  await closeWhenDone();
  await page.unrouteAll();
});

test('the console shows no error', () => assert.deepEqual(browser.errors, []));

test('a rehearsal is refused while anything is in doubt', async () => {
  await press('link', 'redis-server');
  await press('button', 'Rehearse…');
  await press('button', 'Rehearse');
  await sees('dialog', 'Rehearse', 'the rehearsal did not start, and nothing has moved');
  await press('button', 'Cancel');
  await press('link', 'Now');
});

test('a mistyped address gets a page, and no word about the access key', async () => {
  const { origin } = new URL(page.url());
  for (const path of ['/runbook/no-such-code', '/node/db-1']) {
    assert.equal((await page.goto(origin + path)).status(), 404);
    await sees('heading', 'There is no such page');
  }
  await press('link', 'Go to the first page.');
  await sees('heading', UNSEEN);
});

test('a page that is cut off goes grey, says its age, and recovers', async () => {
  process.kill(dev.pidOf('server', 1), 'SIGSTOP');
  const grey = page.locator('body:has(main.old)').filter({ hasText: /\d s old/, hasNotText: UNSEEN });
  await grey.getByRole('button', { name: 'Pause automation…', disabled: true }).waitFor().finally(() => process.kill(dev.pidOf('server', 1), 'SIGCONT'));
  await page.locator('main:not(.old)').waitFor();
});

test('the vendored library is the one that its page names', () => {
  const read = (name) => require('node:fs').readFileSync(`${__dirname}/../../../server/web/ui/vendor/${name}`, 'utf8');
  assert.ok(read('README.md').includes(createHash('sha256').update(read('preact.js')).digest('hex')));
});
