// Requests to the node that served the page. They are authenticated by the console's cookie together with the
// console secret, which is in local storage because other servers on this host receive the cookie.

/** An error response from the node, or a connection failure (`status` 0). */
export class Failure extends Error {
  constructor(status, code, detail, progress) {
    super(detail);
    Object.assign(this, { status, code, progress });
  }
}

/** Whether a request failed because the node isn't responding or can't reach a quorum. */
export const isOutage = (failure) => failure.status === 0 || failure.code === 'node_stale';

/** `signedout`: the console's session has ended. `changed`: the console has changed something. */
export const events = new EventTarget();
const tell = (name) => events.dispatchEvent(new Event(name));

const SECRET_HEADER = 'Curfew-Console-Secret';
const SECRET = 'curfew-console-secret';
const storedSecret = () => localStorage.getItem(SECRET) ?? '';

const PATIENCE_MS = 5000;
/** A receipt's stream is idle while it waits for a lease to expire, which the policy allows to take 60 seconds. */
const LEASE_PATIENCE_MS = 70000;
/** Options for a request that scans all sessions. */
export const SCAN = { patience: 30000 };
const ENDED = ['api_key_missing', 'api_key_invalid'];

/** Aborts a request if the node sends nothing for `ms` milliseconds. */
function impatience(ms) {
  const controller = new AbortController();
  let timer;
  const stop = () => clearTimeout(timer);
  const heard = (next) => {
    stop();
    timer = setTimeout(() => controller.abort(), next);
  };
  heard(ms);
  return { signal: controller.signal, heard, stop };
}

/** Reads an event stream. Passes the data of each `progress` event to `each`, and returns the final event. */
async function lastEvent(stream, each, heard) {
  const reader = stream.pipeThrough(new TextDecoderStream()).getReader();
  let rest = '';
  for (;;) {
    const { done, value } = await reader.read();
    if (done) throw new Error('The stream ended unexpectedly.');
    heard(LEASE_PATIENCE_MS);
    const events = (rest + value).split('\n\n');
    rest = events.pop();
    for (const event of events) {
      const [, name, data] = /^event: (.*)\ndata: (.*)$/.exec(event);
      if (name !== 'progress') return { name, data: JSON.parse(data) };
      // Run the callback separately, so that an exception in it isn't mistaken for a connection failure.
      queueMicrotask(() => each(JSON.parse(data)));
    }
  }
}

const isStream = (response) => response.headers.get('Content-Type')?.startsWith('text/event-stream');

/** The requests that are in flight. */
const pending = new Set();
/** During sign-out, a promise that resolves to whether the sign-out succeeded. */
let closing = null;

/** Browsers resolve `.` and `..` in a path even if they are percent-encoded, which would request a different route. */
const hasDotSegment = (path) => /^[^?]*\/\.\.?([/?]|$)/.test(path);

async function request(method, path, options) {
  if (hasDotSegment(path)) throw new Failure(404, 'not_found', 'This link contains an invalid ID.');
  // After sign-out, the node would reject this request and record it in the audit log. Nothing needs its result.
  if (closing && (await closing)) return new Promise(() => {});
  const sent = send(method, path, options);
  pending.add(sent);
  return sent.finally(() => pending.delete(sent));
}

async function send(method, path, { body, headers = {}, patience = PATIENCE_MS, each } = {}) {
  const { signal, heard, stop } = impatience(patience);
  const secret = storedSecret();
  let response;
  let text;
  let event;
  try {
    response = await fetch(path, {
      method,
      headers: {
        [SECRET_HEADER]: secret,
        ...(body !== undefined && { 'Content-Type': 'application/json' }),
        ...headers,
      },
      body: body === undefined ? undefined : JSON.stringify(body),
      signal,
      redirect: 'error',
    });
    if (isStream(response)) event = await lastEvent(response.body, each, heard);
    else text = await response.text();
  } catch {
    throw new Failure(0, 'lost', 'The node is not responding.');
  } finally {
    stop();
  }
  return { response, text, event, secret };
}

/** Parses a response body. The API never returns HTML, so an HTML page must have come from a proxy. */
function content({ response, text }) {
  const type = response.headers.get('Content-Type') ?? '';
  if (type.includes('html')) throw new Failure(0, 'lost', `A proxy returned ${response.status} instead of the node.`);
  return type.includes('json') ? JSON.parse(text) : text;
}

function read(answer) {
  const { response, event } = answer;
  if (event?.name === 'ended') return event.data;
  if (event) throw new Failure(event.data.status, event.data.code, event.data.detail, event.data.in_progress);
  const value = content(answer);
  if (response.ok) return value;
  const detail = value.detail ?? `The node returned status ${response.status}.`;
  const failure = new Failure(response.status, value.code ?? 'unknown', detail, value.in_progress);
  // The rejection of a request that was sent before the latest sign-in says nothing about the new session.
  if (response.status === 401 && ENDED.includes(failure.code) && answer.secret === storedSecret()) tell('signedout');
  throw failure;
}

/** Reads from the node. */
export const get = async (path, options) => read(await request('GET', path, options));

/** The node's readiness, which is also included in a 503 response. */
export async function readiness() {
  const answer = await request('GET', '/readyz?verbose');
  const value = content(answer);
  if (value.failing) return value;
  const { status } = answer.response;
  throw new Failure(status, 'unknown', value.detail ?? `The node returned status ${status}.`);
}

/** The findings of a partitioned node, which rejects the cookie. Empty if the node has recovered or is unreachable. */
export const findingsOfOutage = () =>
  request('GET', '/verdict')
    .then((answer) => content(answer).findings?.filter(({ level }) => level !== 'ok') ?? [])
    .catch(() => []);

/** Sends a read-only request. The parameters go in the body because they may be secret. */
export const ask = async (path, body, { method = 'POST', patience } = {}) =>
  read(await request(method, path, { body, patience }));

const UNKNOWN = 'The request timed out and may or may not have been applied. Check this page before you retry.';

/**
 * Sends a write. If the outcome is unknown, it retries with the same `Idempotency-Key`, so the write is applied only
 * once. A confirmed revocation reports its progress to `each`.
 */
export async function change(method, path, body, headers = {}, each = undefined) {
  const all = { 'Idempotency-Key': crypto.randomUUID(), ...(each && { Accept: 'text/event-stream' }), ...headers };
  for (let [tries, handled] = [1, -1]; ; tries += 1) {
    try {
      const result = read(await request(method, path, { body, headers: all, patience: 15000, each }));
      tell('changed');
      return result;
    } catch (failure) {
      if (failure.status !== 0 && failure.status !== 504) throw failure;
      // A revocation of very many sessions outlasts a request, so keep waiting while it makes progress.
      if (failure.progress?.sessions > handled) [tries, handled] = [0, failure.progress.sessions];
      if (tries === 3) throw new Failure(failure.status, failure.code, UNKNOWN);
    }
    await new Promise((resolve) => setTimeout(resolve, 500 * tries));
  }
}

const SESSION = '/console/session';

/** Exchanges an API key for the cookie and the console secret. The browser does not keep the key. */
export async function openSession(key) {
  const answer = await request('POST', SESSION, { headers: { Authorization: `Bearer ${key}` } });
  read(answer);
  localStorage.setItem(SECRET, answer.response.headers.get(SECRET_HEADER));
}

/** The name and scopes of the API key that was used to sign in. */
export const showSession = () => get(SESSION);

/** Revokes the console session. Fails if the session may still be valid. */
export async function closeSession() {
  const closed = Promise.allSettled(pending).then(async () => {
    const answer = await send('DELETE', SESSION);
    // A 401 response means that the session had already ended.
    if (answer.response.status !== 401) read(answer);
    localStorage.removeItem(SECRET);
  });
  closing = closed.then(
    () => true,
    () => false,
  );
  await closed.finally(() => {
    closing = null;
  });
}
