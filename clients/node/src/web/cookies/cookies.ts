/** A cookie to set, always with `HttpOnly` and `Path=/`. */
export interface Cookie {
  readonly name: string;
  /** An empty value with a `maxAgeSeconds` of 0 deletes the cookie. */
  readonly value: string;
  readonly maxAgeSeconds: number;
  /** Omits `Max-Age`, so that the browser deletes the cookie when it closes. */
  readonly endsWithBrowser?: boolean;
  readonly secure: boolean;
  readonly domain: string | null;
  /** Default: `lax`. */
  readonly sameSite?: "lax" | "none";
  readonly partitioned?: boolean;
}

/** Returns the unquoted values of all cookies with this name, in header order. */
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

/** Returns the `Set-Cookie` header value. */
export function serializeCookie(cookie: Cookie): string {
  const domain = cookie.domain === null ? "" : `; Domain=${cookie.domain}`;
  const maxAge = cookie.endsWithBrowser === true ? "" : `; Max-Age=${cookie.maxAgeSeconds}`;
  const secure = cookie.secure ? "; Secure" : "";
  const sameSite = cookie.sameSite === "none" ? "None" : "Lax";
  const partitioned = cookie.partitioned === true ? "; Partitioned" : "";
  return `${cookie.name}=${cookie.value}; Path=/${domain}${maxAge}; HttpOnly${secure}; SameSite=${sameSite}${partitioned}`;
}
