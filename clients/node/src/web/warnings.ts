/** Reports mistakes that would otherwise go unnoticed. */
const WARNINGS_MAX = 100;
const warned = new Set<string>();

const SESSION_PROPERTIES = "userId sessionId claims jwt sessionToken refreshToken actor ended data".split(" ");

export function warnOnce(message: string): void {
  if (warned.has(message) || warned.size >= WARNINGS_MAX) return;
  warned.add(message);
  process.emitWarning(message);
}

/** Warns that clients can't detect a truncated download. */
export function warnAboutTruncation(cause: string, alternative = ""): void {
  const effect = "a download that is interrupted when its session ends looks complete";
  warnOnce(`${cause}, so ${effect}; send Content-Length, and let the client check it${alternative}`);
}

/** HTTP/1.0 has no chunked encoding, so only a TCP reset can signal an incomplete body. */
export function warnAboutMissingReset(server: string): void {
  const alternative = '; or in nginx, set `proxy_http_version 1.1` and `proxy_set_header Connection ""`';
  warnAboutTruncation(`over HTTP/1.0, ${server} cannot reset a connection`, alternative);
}

/** Turns a missing `await` into an error. Otherwise `userId` would be `undefined`, which passes a `!== null` check. */
export function mustBeAwaited<Result>(call: string, promise: Promise<Result>): Promise<Result> {
  const get = (): never => {
    throw new TypeError(`this is a promise, not a session; write \`await ${call}\``);
  };
  return Object.defineProperties(promise, Object.fromEntries(SESSION_PROPERTIES.map((name) => [name, { get }])));
}
