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
  return (header ?? "")
    .split(";")
    .filter((pair) => nameOf(pair) === name)
    .map((pair) => pair.slice(pair.indexOf("=") + 1).trim())
    .map((value) => /^"(.*)"$/.exec(value)?.[1] ?? value);
}

/** Returns the `Cookie` header with some values replaced. An empty value removes its cookie. */
export function withChanges(header: string | null, changes: ReadonlyMap<string, string>): string {
  const kept = (header?.split(";") ?? []).filter((pair) => !changes.has(nameOf(pair) ?? ""));
  return [...kept, ...[...changes].flatMap(([name, value]) => (value === "" ? [] : `${name}=${value}`))].join(";");
}

/** Skips only the whitespace that browsers do. With any other character before it, `__Host-` protects nothing. */
function nameOf(pair: string): string | undefined {
  return /^[ \t]*([^ \t=]+)[ \t]*=/.exec(pair)?.[1];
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
