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
  readonly sameSite?: "strict" | "lax" | "none";
  readonly partitioned?: boolean;
}

/** A framework-independent view of a response. */
export interface WebResponse {
  /** Whether the headers have been sent, after which no cookie can be set. */
  readonly hasBegun: () => boolean;
  /** Sets a cookie immediately, for frameworks that have no hook before the headers are sent. */
  readonly setCookie?: (cookie: Cookie) => void;
  /** Whether `setCookie` may throw, as it does while Next.js renders a page. */
  readonly mayBeReadOnly?: boolean;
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
  const sameSite = { strict: "Strict", lax: "Lax", none: "None" }[cookie.sameSite ?? "lax"];
  const partitioned = cookie.partitioned === true ? "; Partitioned" : "";
  return `${cookie.name}=${cookie.value}; Path=/${domain}${maxAge}; HttpOnly${secure}; SameSite=${sameSite}${partitioned}`;
}
