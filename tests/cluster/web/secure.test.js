// HTTP in a secure cluster. The server calls the API on behalf of its HTTP caller, and must not lend that caller its
// own rights.
const assert = require('node:assert/strict');
const { once } = require('node:events');
const fs = require('node:fs');
const { before, test } = require('node:test');
const kit = require('./kit.js');

const file = (name) => `${kit.directory}/${name}.pem`;
const as = (name) => ({ ca, key: fs.readFileSync(file(name)), cert: fs.readFileSync(file(name)) });
const PAUSE = { cluster: true, reason: 'a test' };
let dev, admin, ca, base;
before(async () => {
  dev = await kit.example();
  admin = (...words) => dev.ask('--credentials', dev.credentials, ...words);
  ca = (await admin('access', 'ca', 'show')).pem;
  base = dev.follower.replace('http', 'https');
  for (const role of ['operator', 'reader', 'service']) {
    await kit.run('join', (await admin('invite', 'user', role, '--role', role)).token, '--out', file(role));
  }
});

test('an anonymous client gets only the checks', async () => {
  for (const server of [base, dev.follower]) {
    for (const [path, code] of [['/status', 200], ['/', 403], ['/v1/cluster', 403], ['/v1/watch', 403], ['/page/live', 403]]) {
      assert.equal((await kit.request(server + path, { ca })).code, code, server + path);
    }
  }
});

test('a browser without a credentials file gets a page with the way in', async () => {
  for (const server of [base, dev.follower]) {
    const answer = await kit.open(`${server}/service/redis-server`, { ca, headers: { accept: 'text/html' } });
    assert.deepEqual([answer.statusCode, answer.headers['content-type']], [403, 'text/html; charset=utf-8']);
    assert.match(Buffer.concat(await answer.toArray()).toString(), /tenure invite user.*tenure join TOKEN.*tenure ui.*it has no client certificate/s);
    assert.equal((await kit.request(`${server}/v1/status`, { ca, headers: { accept: 'text/html' } })).json.error, 'denied');
  }
});

test('each role has its own rights', async () => {
  for (const [role, codes] of [['operator', [200, 200, 200, 200]], ['reader', [200, 200, 403, 403]], ['service', [200, 403, 403, 403]]]) {
    const answers = [];
    for (const path of ['cluster', 'explain/redis-server', 'access/who']) answers.push(await kit.request(`${base}/v1/${path}`, as(role)));
    answers.push(await kit.post(`${base}/v1/pause`, PAUSE, as(role)));
    assert.deepEqual(answers.map((it) => it.code), codes, `${role}: ${answers.map((it) => it.json.message)}`);
  }
  const paused = (await admin('history')).filter((it) => it.what.code === 'paused');
  assert.deepEqual(paused.map((it) => it.actor), ['user operator from 127.0.0.1 (web)']);
});

test('a caller who may not read receipts gets the health without them', async () => {
  await admin('resume', '--cluster');
  const { primary } = await kit.until('a failover would work', async () => (await admin('explain', 'redis-server')).blocker?.kind === 'nothing' && admin('primary', 'redis-server'));
  process.kill(dev.pidOf('store', primary.node), 'SIGKILL');
  const codes = async (role) => (await kit.request(`${base}/v1/status`, as(role))).json.findings.map((it) => it.what.code);
  await kit.until('the reader sees the failover', async () => (await codes('reader')).includes('failed_over'));
  const seen = await codes('service');
  assert.deepEqual([seen.includes('withheld'), seen.includes('failed_over')], [true, false]);
});

test('only a server may name another caller', async () => {
  for (const [options, code] of [[as('service'), '7'], [{ ca }, '16']]) {
    const session = require('node:http2').connect(base, options);
    const call = session.request({ ':method': 'POST', ':path': '/tenure.v1.Admin/History', 'content-type': 'application/grpc', 'user-agent': 'tenure-for/anonymous' });
    const [headers] = await once(call.end(Buffer.alloc(5)), 'response');
    session.destroy();
    assert.equal(headers['grpc-status'], code);
  }
});

test('tenure ui has the rights of its credentials file', async (t) => {
  const ui = kit.start('--credentials', file('reader'), 'ui');
  t.after(ui.stop);
  const [door, key] = (await ui.line(Boolean)).address.split('/#key=');
  const options = { headers: { authorization: `Bearer ${key}` } };
  assert.equal((await kit.request(`${door}/v1/history`, options)).code, 200);
  assert.equal((await kit.post(`${door}/v1/pause`, PAUSE, options)).json.error, 'denied');
  await kit.until('the web UI hides its actions', async () => (await kit.request(`${door}/page/caller`, options)).json.may_act === false);
});

test('a revocation ends an open stream', async () => {
  const stream = await kit.open(`${base}/v1/watch`, as('reader'));
  assert.equal(stream.statusCode, 200);
  stream.on('error', () => {}).resume();
  await admin('access', 'revoke', 'user', 'reader');
  await kit.until('the stream ends', () => stream.closed);
  assert.equal((await kit.request(`${base}/v1/cluster`, as('reader'))).code, 403);
});

test('an anonymous client who may see the web UI may not act', async () => {
  await admin('pause', '--cluster', '--reason', 'there must be a pause to end');
  const config = `${dev.dir}/server-3.toml`;
  fs.writeFileSync(config, fs.readFileSync(config, 'utf8').replace('anonymous_may_see = []', 'anonymous_may_see = ["ui"]'));
  process.kill(dev.pidOf('server', 3), 'SIGKILL');
  const plain = `http://${dev.servers[2]}`;
  await kit.until('server 3 is back', async () => (await kit.request(`${plain}/ready`).catch(() => ({}))).code === 200);
  assert.equal((await kit.request(`${plain}/v1/explain/redis-server`)).code, 200);
  assert.equal((await kit.post(`${plain}/v1/resume`, { cluster: true })).code, 403);
  assert.equal((await kit.post(`${plain}/v1/switchover/redis-server`, {})).code, 403);
  assert.equal((await kit.request(`${plain}/page/caller`)).json.may_act, false);
});
