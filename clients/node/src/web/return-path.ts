/** Returns `value` if it is a path on your own site, and `/` otherwise. Use it for the redirect after a login. */
export function returnPath(value: unknown): string {
  if (typeof value !== "string" || !value.startsWith("/") || /[\p{Cc}\p{Cs}]/u.test(value)) return "/";
  // Browsers treat a backslash as a slash, and a proxy can normalize `/.//host` to `//host`.
  return /^[^?#]*(?:\/\/|\\)/.test(value) ? "/" : value.replace(/[^!-~]+/g, encodeURI);
}
