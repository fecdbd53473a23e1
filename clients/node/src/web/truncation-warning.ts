const REMEDY = "so a download that is interrupted when its session ends looks complete; send Content-Length, and let the client check it";
const warned = new Set<string>();

/** Warns, once per cause, that clients can't detect a truncated download. */
function warnOnce(cause: string, remedy = ""): void {
  if (warned.has(cause)) return;
  warned.add(cause);
  process.emitWarning(`${cause}, ${REMEDY}${remedy}`);
}

export function warnAboutRuntime(): void {
  if ("bun" in process.versions) warnOnce("Bun cannot abort a response");
}

/** HTTP/1.0 has no chunked encoding, so only a TCP reset can signal an incomplete body. */
export function warnAboutMissingReset(server: string): void {
  warnOnce(`over HTTP/1.0, ${server} cannot reset a connection`, "; or in nginx, set `proxy_http_version 1.1` and `proxy_set_header Connection \"\"`");
}
