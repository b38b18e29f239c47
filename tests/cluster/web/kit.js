// Finds the example cluster that `tests/cluster/web.rs` has started, and starts commands, the demo and a browser.
const { execFile, spawn } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const http = require('node:http');
const os = require('node:os');
const path = require('node:path');
const readline = require('node:readline');
const { setTimeout: sleep } = require('node:timers/promises');

const PROGRAM = process.env.TENURE_PROGRAM;
// How long anything may take on a busy machine.
const BOUND_MS = 90e3;
const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'tenure-web-'));
const env = { PATH: process.env.PATH, HOME: directory, TMPDIR: directory, USER: 'alice' };
const children = [];
process.on('exit', () => {
  children.forEach((child) => child.kill('SIGKILL'));
  fs.rmSync(directory, { recursive: true, force: true, maxRetries: 10 });
});
for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => process.exit(1));

async function until(what, check) {
  for (const end = Date.now() + BOUND_MS; Date.now() < end; await sleep(50)) {
    const found = await check();
    if (found) return found;
  }
  throw new Error(`not within ${BOUND_MS} ms: ${what}`);
}

// Starts a command that prints lines of JSON.
function start(...words) {
  const child = spawn(PROGRAM, ['--json', ...words], { env, stdio: ['ignore', 'pipe', 'inherit'] });
  children.push(child);
  const [lines, ended] = [[], once(child, 'exit')];
  readline.createInterface(child.stdout).on('line', (line) => lines.push(JSON.parse(line)));
  const line = (isIt) => until(`a line with ${isIt}`, () => {
    if (child.exitCode !== null) throw new Error(`${words} ended`);
    return lines.findLast(isIt);
  });
  return { lines, line, pid: child.pid, stop: () => (child.kill('SIGINT'), ended) };
}

// Runs a command, and returns its answer or its error.
const run = (...words) => new Promise((done) => {
  execFile(PROGRAM, ['--json', ...words], { env, maxBuffer: 1 << 26 }, (_, out, error) => done(out || error));
}).then(JSON.parse);

async function example() {
  const dir = process.env.TENURE_EXAMPLE;
  const read = () => JSON.parse(fs.readFileSync(path.join(dir, 'deployment.json')));
  const { servers, credentials } = read();
  const ask = (...words) => run('--server', servers.join(), ...words);
  // The process of a server, by its number, or of a store, by its node.
  const pidOf = (process, name) => read().pids[process][`${name}`.at(-1) - 1];
  // Waits until all replicas are in sync and a failover would work. Returns the assignment.
  const settled = () => until('redis-server settles', async () => {
    const now = await ask('primary', 'redis-server');
    return now.in_sync?.length === 3 && (await ask('explain', 'redis-server')).blocker?.kind === 'nothing' && now;
  });
  const leader = await until('a leader', async () => (await ask(...(credentials ? ['--credentials', credentials] : []), 'status')).leader);
  return { dir, credentials, servers, ask, pidOf, settled, follower: `http://${servers[leader % servers.length]}` };
}

// The processes below `pid`, each with its command line and its working directory.
function descendants(pid) {
  const read = (id) => {
    try {
      const parent = Number(/^PPid:\s+(\d+)/m.exec(fs.readFileSync(`/proc/${id}/status`, 'utf8'))[1]);
      const line = fs.readFileSync(`/proc/${id}/cmdline`, 'utf8').replaceAll('\0', ' ');
      return [{ pid: Number(id), parent, line, cwd: fs.readlinkSync(`/proc/${id}/cwd`) }];
    } catch {
      // The process has ended, or is another user's.
      return [];
    }
  };
  const all = fs.readdirSync('/proc').filter((name) => /^\d+$/.test(name)).flatMap(read);
  const below = (parent) => all.filter((it) => it.parent === parent).flatMap((it) => [it, ...below(it.pid)]);
  return below(pid);
}

// Starts `tenure dev`, and waits until it has lost and regained its machine.
async function demo() {
  // For root, PostgreSQL runs as another user, who must be able to reach its data.
  fs.chmodSync(directory, 0o711);
  const child = spawn(PROGRAM, ['dev'], { env: { ...env, TENURE_DIR: '/nonexistent' }, stdio: ['ignore', 'pipe', 'inherit'] });
  children.push(child);
  const ended = once(child, 'exit');
  let said = '';
  child.stdout.on('data', (text) => (said += text));
  for (const text of ['Killing m1', 'the web UI']) {
    await until(`the demo says "${text}"`, () => {
      if (child.exitCode !== null) throw new Error(`the demo ended:\n${said}`);
      return said.includes(text);
    });
  }
  const credentials = /TENURE_CREDENTIALS=(\S+)/.exec(said)[1];
  const root = path.dirname(path.dirname(credentials));
  // The process whose command line matches `pattern`, on a machine such as m1 or app.
  const pidOf = (pattern, machine) => descendants(child.pid).find((it) => pattern.test(it.line) && `${it.cwd}/`.startsWith(`${root}/${machine}/`)).pid;
  return { credentials, pidOf, ask: (...words) => run('--credentials', credentials, ...words), stop: () => (child.kill('SIGINT'), ended) };
}

// Stops some processes while `check` runs.
async function whileFrozen(pids, check) {
  for (const pid of pids) process.kill(pid, 'SIGSTOP');
  try {
    await check();
  } finally {
    for (const pid of pids) process.kill(pid, 'SIGCONT');
  }
}

// Unlike fetch, this sends any header.
async function open(address, { body, ...options } = {}) {
  const module = address.startsWith('https') ? require('node:https') : http;
  const [answer] = await once(module.request(address, { agent: false, ...options }).end(body), 'response');
  return answer;
}

async function request(address, options) {
  const answer = await open(address, options);
  const text = Buffer.concat(await answer.toArray()).toString();
  return { code: answer.statusCode, headers: answer.headers, json: answer.headers['content-type'] === 'application/json' && JSON.parse(text) };
}

const post = (address, body, { headers, ...options } = {}) =>
  request(address, { method: 'POST', body: JSON.stringify(body), headers: { 'content-type': 'application/json', ...headers }, ...options });

// `errors` collects what the web UI's console shows as an error or a warning.
async function browser() {
  const executablePath = process.env.PATH.split(':').map((it) => path.join(it, 'chromium')).find(fs.existsSync);
  const chromium = await require('playwright-core').chromium.launch({ executablePath, args: ['--disable-gpu'] });
  const page = await chromium.newPage({ viewport: { width: 1280, height: 800 }, permissions: ['clipboard-read'] });
  page.setDefaultTimeout(BOUND_MS);
  const errors = [];
  page.on('console', (it) => ['error', 'warning'].includes(it.type()) && errors.push(`${it.text()} ${it.location().url}`));
  page.on('pageerror', (error) => errors.push(error.stack));
  const loaded = () => page.locator('body:has(.pulse.ok):has(h1):not(:has([aria-busy]))').filter({ hasNotText: /Asking the|has not answered/ }).waitFor();
  const sees = (role, name, text) => page.getByRole(role, { name }).filter({ hasText: text }).first().waitFor();
  const press = (role, name) => page.getByRole(role, { name, exact: true, disabled: false }).first().press('Enter');
  // A dialog is redrawn when its action ends, and a key pressed in that moment may miss the button.
  async function closeWhenDone() {
    const dialog = page.getByRole('dialog');
    await dialog.locator('form > [role=status]').waitFor();
    await press('button', 'Close');
    await dialog.waitFor({ state: 'hidden' });
  }
  return { page, errors, loaded, sees, press, closeWhenDone, stop: () => chromium.close() };
}

module.exports = { browser, demo, example, directory, open, post, request, run, sleep, start, until, whileFrozen };
