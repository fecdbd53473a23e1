import { randomBytes } from "../../builtins.js";
import type { WebRequest } from "../request.js";
import type { Services } from "../services.js";
import type { Cookie } from "./cookies.js";
import type { SessionCookie } from "./session-cookie.js";

const MAX_AGE_SECONDS = 365 * 86_400;

/** Holds the random ID by which nodes order a browser's logins, logouts, and writes. It never authenticates a user. */
export class BrowserCookie {
  /** If `false`, another site sent the request, so it must neither use nor overwrite the ID. */
  readonly isUsable: boolean;
  readonly #cookie: SessionCookie;
  readonly #request: WebRequest;
  readonly #send: (cookie: Cookie) => void;
  readonly #name: string | undefined;
  #id: string | undefined;
  readonly #isRemembered: () => boolean;

  constructor(
    { browserCookie, crossSite }: Services,
    request: WebRequest,
    isRemembered: () => boolean,
    send: (cookie: Cookie) => void,
  ) {
    this.isUsable = crossSite.mayActForBrowser(request);
    this.#cookie = browserCookie;
    this.#request = request;
    this.#send = send;
    this.#isRemembered = isRemembered;
    const [found] = browserCookie.find(request);
    this.#name = found?.name;
    if (this.isUsable) this.#id = found?.token;
  }

  /** Whether the request has the cookie, even if it may not use it. */
  get wasSent(): boolean {
    return this.#name !== undefined;
  }

  get id(): string | undefined {
    return this.#id;
  }

  /** Sets the cookie if the browser lacks it. Returns the ID, unless the request may not use one. */
  ensure(): string | undefined {
    if (this.#id === undefined) this.#set(newBrowserId());
    return this.#id;
  }

  /** Whether logins and logouts set the cookie. Other clients often expect only the session cookie. */
  get isExpected(): boolean {
    const { header } = this.#request;
    const sign = header("origin") ?? header("sec-fetch-site") ?? header("sec-fetch-dest");
    return this.#id !== undefined || sign !== null || header("user-agent")?.startsWith("Mozilla/") === true;
  }

  /** Gives the browser a new ID after a logout. */
  replace(): void {
    if (this.isExpected) this.#set(newBrowserId());
  }

  /** Sets the cookie again, to change whether the browser keeps it when it closes. */
  remember(isRemembered: boolean): void {
    if (this.#id !== undefined) this.#set(this.#id, !isRemembered);
  }

  #set(token: string, endsWithBrowser = !this.#isRemembered()): void {
    if (!this.isUsable) return;
    const name = this.#name ?? this.#cookie.nameFor(this.#request);
    this.#send({ ...this.#cookie.withMaxAge(this.#request, { name, token }, MAX_AGE_SECONDS), endsWithBrowser });
    this.#id = token;
  }
}

export function newBrowserId(): string {
  return randomBytes(16).toString("hex");
}
