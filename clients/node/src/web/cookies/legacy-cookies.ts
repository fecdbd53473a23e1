import { createHash } from "../../builtins.js";
import { LoginRequired } from "../../errors.js";
import type { WebRequest } from "../request.js";
import { ignoreMissingScope } from "../revocation.js";
import type { Services } from "../services.js";
import type { Cookie } from "./cookies.js";

/** Matches the session cookie's name, the kind of cookie, its optional suffix, and its value. */
const PATTERN = /^(.+)-(anonymous|logout|login-time|data)(?:-([\da-f]{1,15}|retry))?="?([\w.-]+)"?$/;
/** Nodes reject a login whose `visitor_token` is not exactly 32 bytes of Base64. */
const TOKEN = /^cft_[\w-]{42}[AEIMQUYcgkosw048]$/;
/** A login that is older than this at a logout had no response in transit. */
const TRANSIT_MS = 600_000;
/** Proxies limit the size of a response's headers. */
const DELETIONS_MAX = 12;

/** Reads and deletes the cookies that version 0.5.0 set. */
export class LegacyCookies {
  readonly #services: Services;
  readonly #request: WebRequest;
  readonly #send: (cookie: Cookie) => void;
  #found: { name: string; kind: string; number: number; value: string }[] = [];

  constructor(services: Services, request: WebRequest, send: (cookie: Cookie) => void) {
    this.#services = services;
    this.#request = request;
    this.#send = send;
    const header = request.header("cookie") ?? "";
    if (!/-(?:anonymous|logout|login-time|data)/.test(header)) return;
    const names = services.cookie.namesIn(request);
    for (const pair of header.split(";")) {
      const [, base = "", kind = "", number = "0", value = ""] = PATTERN.exec(pair.trim()) ?? [];
      if (names.includes(base))
        this.#found.push({ name: pair.trim().replace(/=.*/, ""), kind, number: Number(number), value });
    }
  }

  get isPresent(): boolean {
    return this.#found.length > 0;
  }

  /** The token of the anonymous session. Its cookie's number is lower than the time of any later logout. */
  get anonymousToken(): string | undefined {
    const logoutMs = Math.max(0, ...this.#logoutTimes);
    const current = this.#found.filter(
      ({ kind, number, value }) => kind === "anonymous" && number >= logoutMs && TOKEN.test(value),
    );
    return current.sort((a, b) => b.number - a.number)[0]?.value;
  }

  /** Derived from the anonymous token, so that overlapping requests move the data to the same browser. */
  get browserId(): string | undefined {
    const token = this.anonymousToken;
    return token && createHash("sha256").update(`browser ${token}`).digest("hex").slice(0, 32);
  }

  /** The session of the browser's last login, if that login was still in progress at a logout. */
  get lateSessionId(): string | undefined {
    const [time, sessionId] = this.#found.find(({ kind }) => kind === "login-time")?.value.split(".") ?? [];
    return this.#logoutTimes.some((logoutMs) => Number(time) <= logoutMs && logoutMs <= Number(time) + TRANSIT_MS)
      ? sessionId
      : undefined;
  }

  /** Revokes a cookie's session and throws `LoginRequired` if the logout should have ended that session. */
  async rejectLateLogin(token: string, sessionId: string): Promise<void> {
    if (sessionId !== this.lateSessionId) return;
    const { checker, client } = this.#services;
    await checker.breaker
      .runWrite((options) => client.revoke({ session_id: sessionId, reason: "logout" }, options))
      .catch(ignoreMissingScope);
    for (const key of [token, sessionId]) checker.recordRevocation(key, "logout");
    throw new LoginRequired("the session was revoked", { code: "session_revoked", status: 401 });
  }

  clear(): void {
    for (const { name } of this.#found.splice(0).slice(0, DELETIONS_MAX))
      this.#send(this.#services.cookie.remove(this.#request, name));
  }

  get #logoutTimes(): number[] {
    return this.#found.flatMap(({ kind, value }) => (kind === "logout" && /^\d+$/.test(value) ? Number(value) : []));
  }
}
