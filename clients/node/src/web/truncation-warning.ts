/** Warns that clients can't detect a truncated download. */
import { warnOnce } from "./warn-once.js";

const REMEDY =
  "so a download that is interrupted when its session ends looks complete; send Content-Length, and let the client check it";

export function warnAboutRuntime(): void {
  if ("bun" in process.versions) warnOnce(`Bun cannot abort a response, ${REMEDY}`);
}

/** HTTP/1.0 has no chunked encoding, so only a TCP reset can signal an incomplete body. */
export function warnAboutMissingReset(server: string): void {
  warnOnce(
    `over HTTP/1.0, ${server} cannot reset a connection, ${REMEDY}; or in nginx, set \`proxy_http_version 1.1\` and \`proxy_set_header Connection ""\``,
  );
}
