/** @hidden Internal. A cookie to set. Each is `HttpOnly`, and has the path `/`. */
export interface Cookie {
  readonly name: string;
  /** Empty, with `maxAgeSeconds` 0: the browser deletes the cookie. */
  readonly value: string;
  readonly maxAgeSeconds: number;
  readonly secure: boolean;
  readonly domain: string | null;
  /** Default: `lax`. */
  readonly sameSite?: "lax" | "none";
}

/** Returns the values of all cookies of this name, in the order of the header, without quotes around them. */
export function cookieValues(header: string | null, name: string): string[] {
  const values: string[] = [];
  for (const pair of (header ?? "").split(";")) {
    const equals = pair.indexOf("=");
    if (equals === -1 || pair.slice(0, equals).trim() !== name) continue;
    const value = pair.slice(equals + 1).trim();
    const isQuoted = value.length > 1 && value.startsWith('"') && value.endsWith('"');
    values.push(isQuoted ? value.slice(1, -1) : value);
  }
  return values;
}

/** The value of the header `Set-Cookie`. */
export function serializeCookie(cookie: Cookie): string {
  const domain = cookie.domain === null ? "" : `; Domain=${cookie.domain}`;
  const secure = cookie.secure ? "; Secure" : "";
  const sameSite = cookie.sameSite === "none" ? "None" : "Lax";
  return `${cookie.name}=${cookie.value}; Path=/${domain}; Max-Age=${cookie.maxAgeSeconds}; HttpOnly${secure}; SameSite=${sameSite}`;
}
