// The HTTP API of a follower, which must ask the leader for many answers.
const assert = require('node:assert/strict');
const { before, test } = require('node:test');
const kit = require('./kit.js');

let dev, base, api;
before(async () => {
  dev = await kit.example();
  base = dev.follower;
  api = (await kit.request(`${base}/v1/openapi.json`)).json;
});

// Where a value differs from its schema. A field that the schema lacks is a difference too.
function misfits(value, schema, at = '') {
  if (typeof schema === 'boolean') return schema ? [] : [`${at}: ${JSON.stringify(value)}`];
  if (schema.$ref) return misfits(value, api.components.schemas[schema.$ref.split('/').pop()], at);
  if ('const' in schema) return value === schema.const ? [] : [`${at}: ${JSON.stringify(value)}`];
  if (schema.anyOf ?? schema.oneOf) return (schema.anyOf ?? schema.oneOf).some((one) => !misfits(value, one).length) ? [] : [`${at}: ${JSON.stringify(value)}`];
  if (!schema.type) return [];
  const type = value === null ? 'null' : Array.isArray(value) ? 'array' : Number.isInteger(value) ? 'integer' : typeof value;
  if (![schema.type].flat().includes(type) || schema.enum?.includes(value) === false) return [`${at}: ${JSON.stringify(value)}`];
  if (type !== 'array' && type !== 'object') return [];
  const of = (key) => schema.items ?? schema.properties?.[key] ?? Object.values(schema.patternProperties ?? {})[0] ?? schema.additionalProperties ?? { type: 'absent' };
  return [...new Set([...Object.keys(value), ...(schema.required ?? [])])].flatMap((key) => misfits(value[key], of(key), `${at}.${key}`));
}

function fits(operation, { code, json }) {
  assert.equal(code, 200, `${operation.operationId}: ${json?.message}`);
  assert.deepEqual(misfits(json, operation.responses[200].content['application/json'].schema, operation.operationId), []);
  return json;
}

const act = async (path, body) => fits(api.paths[path].post, await kit.post(base + path.replace('{service}', 'redis-server'), body));

// Reads a watch until it is complete up to `revision`.
async function watch(server, query, revision, headers) {
  const seen = { lines: [], isReset: false };
  const answer = await kit.open(`${server}/v1/watch${query}`, { headers });
  for await (const line of require('node:readline').createInterface(answer)) {
    seen.isReset ||= line === 'event: reset';
    if (line.includes('"what"')) seen.lines.push(JSON.parse(line.slice(6)));
    if (line.startsWith('id: ') && (seen.id = Number(line.slice(4))) >= revision) break;
  }
  answer.destroy();
  return seen;
}

test('actions take effect', async () => {
  assert.ok((await dev.ask('cluster', 'set', 'switchover=30s', 'replica_grace=30s', 'stuck_after=30s')).revision);
  await dev.settled();
  assert.equal((await act('/v1/switchover/{service}', { to: 'db-3' })).primary, 'db-3');
  await act('/v1/review/{service}', {});
  assert.deepEqual([await act('/v1/balance/step', {}), await act('/v1/finalize', {})], [null, null]);
  await act('/v1/pause', { cluster: true, reason: 'a' });
  await act('/v1/pause', { service: 'git-server', for: '1h', reason: '--cluster' });
  await act('/v1/resume', { cluster: true });
  assert.deepEqual((await dev.ask('cluster', 'show')).pauses.map((it) => [it.service, it.reason]), [['git-server', '--cluster']]);
  assert.deepEqual((await act('/v1/plan', { topology: '[nodes.db-9]' })).steps.map(it => it.sentence), ['add node db-9']);
});

test('every read fits its schema', async () => {
  await dev.ask('node', 'pin', 'search-1', 'down', '--reason', 'disk');
  for (const [path, { get }] of Object.entries(api.paths).filter(([path, it]) => it.get && path.startsWith('/v1/') && !/access|watch/.test(path))) {
    const values = path.includes('copies') ? { service: 'git-server', node: 'storage-1', item: 'repository-1' } : { service: 'redis-server', node: 'db-3', zone: 'a' };
    const query = get.parameters.filter((it) => it.in === 'query' && values[it.name]).map((it) => `${it.name}=${values[it.name]}`);
    fits(get, await kit.request(`${base}${path.replace(/{(\w+)}/g, (_, name) => values[name])}?${query.join('&')}`));
  }
  assert.notDeepEqual(misfits({ ...(await dev.ask('cluster', 'show')).settings, more: 1 }, { $ref: 'Settings' }), []);
});

test('answers and errors are those of --json', async () => {
  for (const [path, words, code] of [
    ['services/web-server', 'service show web-server', 200],
    ['nodes/id%3A5', 'node show id:5', 200],
    ['copies/list?service=git-server&limit=2', 'copies list --service git-server --limit 2', 200],
    ['primary/nothing', 'primary nothing', 404],
  ]) {
    const answer = await kit.request(`${base}/v1/${path}`);
    assert.deepEqual([answer.code, answer.json], [code, await dev.ask(...words.split(' '))]);
  }
  const { code, json } = await kit.post(`${base}/v1/switchover/redis-server`, { to: 'search-1' });
  assert.deepEqual([code, json.error, misfits(json, { $ref: 'OpsError' })], [409, 'blocked', []]);
  assert.ok(json.reason.code && json.advice);
});

test('gRPC, the command line and HTTP report the same health', async () => {
  const codes = ({ findings }) => findings.map((it) => it.what.code);
  const [http, command] = [(await kit.request(`${base}/v1/status`)).json, await dev.ask('status')];
  // Only Redis has agents in the example.
  assert.deepEqual([http.status, codes(http).includes('paused')], ['unknown', true]);
  assert.deepEqual(http.primaries.map((it) => it.writes), ['unknown', 'confirmed']);
  assert.deepEqual([command.findings, command.primaries], [http.findings, http.primaries]);
  const session = require('node:http2').connect(`http://${dev.servers[http.leader - 1]}`);
  const call = session.request({ ':method': 'POST', ':path': '/tenure.v1.Admin/Status', 'content-type': 'application/grpc' });
  const answer = Buffer.concat(await call.end(Buffer.alloc(5)).toArray());
  session.destroy();
  assert.ok(answer.includes(http.findings[0].what.sentence));
});

test('bad requests get an error', async () => {
  for (const [path, code] of [
    ['/v1/history?limit=0', 400], ['/v1/primary/--help', 400], ['/v1/primary/%ff%00', 400], ['/v1/status?server=a:1', 400],
    ['/v1/copies/rebalance?cancel', 400], ['/v1/watch?after=x', 400], ['/v1/pause?cluster&reason=a', 405], ['/v1/nothing', 404],
  ]) {
    const answer = await kit.request(base + path);
    assert.deepEqual([path, answer.code, typeof answer.json.message], [path, code, 'string']);
  }
  assert.match((await kit.post(`${base}/v1/plan`, { file: '/etc/passwd' })).json.message, /unknown field `file`/);
  assert.equal((await kit.post(`${base}/v1/pause`, [])).code, 400);
});

test('other web sites are kept out', async () => {
  const code = async (path, headers) => (await kit.request(base + path, { headers })).code;
  assert.equal(await code('/v1/cluster', { host: 'localhost:1' }), 200);
  assert.equal(await code('/v1/cluster', { host: 'localhost.evil.example' }), 403);
  assert.equal(await code('/v1/cluster', { 'sec-fetch-site': 'cross-site' }), 403);
  for (const headers of [{ origin: 'http://127.0.0.1:1' }, { origin: 'null' }, { 'content-type': 'text/plain' }]) {
    assert.equal((await kit.post(`${base}/v1/pause`, { cluster: true, reason: 'evil' }, { headers })).code, 403);
  }
  assert.equal((await kit.request(`${base}/tenure.v1.Admin/TransferLeader`, { method: 'POST', body: Buffer.alloc(5) })).code, 403);
});

test('tenure ui answers only with its key', async (t) => {
  const ui = kit.start('--server', dev.servers.join(), 'ui');
  t.after(ui.stop);
  const [door, key] = (await ui.line(Boolean)).address.split('/#key=');
  for (const path of ['/v1/cluster', '/page/live']) {
    for (const given of ['', key.slice(0, -1), '0'.repeat(32)]) {
      assert.equal((await kit.request(door + path, { headers: { authorization: `Bearer ${given}` } })).code, 403);
    }
  }
  assert.equal((await kit.request(`${door}/v1/cluster`, { headers: { authorization: `Bearer ${key}` } })).code, 200);
});

test('a watch has the lines of the command, and resumes or says that it cannot', async (t) => {
  const [one, other] = dev.servers.map((it) => `http://${it}`);
  const everything = await watch(other, '', 0);
  assert.deepEqual(everything.lines.flatMap((it) => misfits(it, { $ref: 'WatchLine' })), []);
  const first = await watch(one, '?service=web-server', everything.id);
  const command = kit.start('--server', dev.servers.join(), 'cluster', 'watch', 'web-server');
  t.after(command.stop);
  await command.line((it) => it.key === 'web-server on front-2');
  const bare = (lines) => lines.map((it) => ({ ...it, revision: 0 }));
  assert.deepEqual(bare(first.lines), bare(command.lines));
  const { revision } = await dev.ask('service', 'instance', 'remove', 'web-server', 'front-2');
  for (const server of [one, other]) {
    const { isReset, lines } = await watch(server, '?service=web-server', revision, { 'last-event-id': first.id });
    assert.deepEqual([isReset, ...lines.map((it) => `${it.what} ${it.key}`)], [false, 'changed service web-server', 'removed web-server on front-2']);
  }
  assert.ok((await watch(one, '?after=1', revision)).isReset);
});

test('without a quorum a server runs, but is not ready', async (t) => {
  const code = async (path) => (await kit.request(`http://${dev.servers[0]}${path}`)).code;
  await kit.until('ready', async () => (await code('/ready')) === 200);
  const signal = (name) => [2, 3].forEach((id) => process.kill(dev.pidOf('server', id), name));
  t.after(() => signal('SIGCONT'));
  signal('SIGSTOP');
  await kit.until('not ready', async () => (await code('/ready')) === 503);
  assert.equal(await code('/status'), 200);
  const { status, leader, findings } = (await kit.request(`http://${dev.servers[0]}/v1/status`)).json;
  assert.deepEqual([status, leader, findings[0].what.code], ['critical', null, 'no_quorum']);
});
