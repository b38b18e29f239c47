// The web UI's data, and how the web UI fetches it. One stream brings what all views need. Views ask /v1 for details.
import { useEffect, useState } from './vendor/preact.js';

// Older data is shown in grey.
const STALE_MS = 3000;
// A stream sends an event every second. After a longer silence the web UI opens another one.
const SILENCE_MS = 8000;

export const deployment = { kinds: new Map(), changes: 0, caller: {}, loaded: false, currentAt: null, openedAt: Date.now(), error: null };
export const get = (kind, key) => deployment.kinds.get(kind)?.get(key);
export const all = (kind) => [...(deployment.kinds.get(kind)?.values() ?? [])];
export const status = () => get('deployment', 'status');
export const age = () => Date.now() - (deployment.currentAt ?? deployment.openedAt);
export const isStale = () => age() > STALE_MS;
export const redraw = () => dispatchEvent(new Event('redraw'));
const sleep = (ms) => new Promise((wake) => setTimeout(wake, ms));

// The key of `tenure ui` leaves the address at once, so that a copied link never contains it.
function takeKey() {
  if (!location.hash.startsWith('#key=')) return;
  localStorage.setItem('key', location.hash.slice(5));
  history.replaceState(null, '', location.pathname + location.search);
}

async function request(path, options = {}) {
  takeKey();
  const key = localStorage.getItem('key');
  const headers = { 'content-type': 'application/json', ...(key && { authorization: `Bearer ${key}` }) };
  const advice = options.body && 'The change may or may not have been made. Check the history before you repeat it.';
  const silent = { message: `${location.host} does not answer`, advice };
  const answer = await fetch(path, { ...options, headers }).catch(() => Promise.reject(silent));
  if (!answer.ok) throw await answer.json().catch(() => ({ message: `${location.host} answered with HTTP status ${answer.status}`, advice }));
  return answer;
}

export const read = async (path) => (await request(path, { signal: AbortSignal.timeout(40000) })).json();
export const post = async (path, body) => (await request(path, { method: 'POST', body: JSON.stringify(body) })).json();

// Reads `path` every `ms`, and at once when `news` changes. After an error, returns the last data with the error.
export function useRead(path, ms, news) {
  const [known, setKnown] = useState({});
  useEffect(() => {
    let runs = Boolean(path);
    (async () => {
      while (runs) {
        const began = Date.now();
        const next = document.hidden ? null : await read(path).then((data) => ({ data, error: null }), (error) => ({ error }));
        if (runs && next) setKnown((old) => ({ ...(old.path === path && old), ...next, path }));
        // A slow answer means a large or a busy cluster, so the web UI waits longer before the next request.
        await sleep(next?.data ? ms + 4 * (Date.now() - began) : next?.error.error === 'denied' ? 30e3 : 1000);
      }
    })();
    return () => (runs = false);
  }, [path, news]);
  return known.path === path ? known : {};
}

const KEYS = {
  node: (it) => it.name,
  service: (it) => it.name,
  assignment: (it) => it.service,
  pin: (it) => it.node,
};

// Collects one stream's events. A snapshot stays invisible until it is complete.
function collector() {
  let kinds, names;
  return (event, data) => {
    if (event === 'reset') return ([kinds, names] = [new Map(), new Map()]);
    if (event === 'progress') {
      if (!deployment.loaded) deployment.openedAt = Date.now();
      Object.assign(deployment, { kinds, loaded: true, error: null });
      if (data.age_ms !== null) deployment.currentAt = Date.now() - data.age_ms;
      return redraw();
    }
    const { kind, key, record } = data;
    deployment.changes++;
    if (!kinds.has(kind)) kinds.set(kind, new Map());
    if (record && KEYS[kind]) names.set(key, KEYS[kind](record));
    if (record && record.lifecycle !== 'removed') kinds.get(kind).set(names.get(key) ?? key, record);
    else kinds.get(kind).delete(names.get(key) ?? key);
  };
}

// EventSource cannot send the key, so this reads the events itself.
async function listen() {
  const stop = new AbortController();
  let timer = setTimeout(() => stop.abort(), 4 * SILENCE_MS);
  try {
    deployment.caller = await read('/page/caller');
    const answer = await request('/page/live', { signal: stop.signal });
    const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
    const take = collector();
    // A browser has six connections to a host. Hidden tabs must not use them up.
    for (let rest = ''; !document.hidden; ) {
      const { value, done } = await reader.read().catch(() => ({ done: true }));
      if (done) return;
      clearTimeout(timer);
      timer = setTimeout(() => stop.abort(), SILENCE_MS);
      const events = (rest + value).split('\n\n');
      rest = events.pop();
      for (const text of events) take(/^event: (\w+)/.exec(text)?.[1], JSON.parse(text.slice(text.indexOf('data: ') + 6)));
    }
  } finally {
    clearTimeout(timer);
    stop.abort();
  }
}

export async function follow() {
  for (;;) {
    await listen().catch((error) => (deployment.error = error));
    redraw();
    if (document.hidden) await new Promise((wake) => document.addEventListener('visibilitychange', wake, { once: true }));
    // The servers log each denied request. Fast retries would flood their logs.
    else if (deployment.error?.error === 'denied') await sleep(30e3);
    else await sleep(500 + 500 * Math.random());
  }
}
