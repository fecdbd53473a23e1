/** Revokes the sessions that a request presents, at logout and at login. */
import type { RevokeRequest, SessionShape, StartRequest } from "../client/api.js";
import type { StartedSession } from "../client/client.js";
import { CurfewError, LoginRequired, RequestRefused } from "../errors.js";
import { markOf } from "./data/repeated-login.js";
import type { PresentedCredential } from "./identity/identify.js";
import { cacheKey } from "./identity/jwt-cache.js";
import { peekClaims } from "./identity/jwt.js";
import { NEW_LOGIN_REASON } from "./identity/rejection-cache.js";
import type { Services } from "./services.js";

/** Describes a refresh token as a credential to revoke. For that purpose, nodes accept it as a session token. */
export function fromRefreshToken(refreshToken: string): PresentedCredential {
  return { credential: { kind: "token", value: refreshToken }, isCookie: true, state: "unknown", sessionId: null };
}

/** Revokes every presented session that may still be active. */
export async function revokePresented(services: Services, presented: readonly PresentedCredential[], reason: string): Promise<void> {
  const revoked = new Set<string>();
  for (const entry of presented.filter(({ state }) => state !== "rejected")) {
    const key = entry.sessionId ?? entry.credential.value;
    if (!revoked.has(key)) await services.client.revoke({ ...toRevokeRequest(entry), reason });
    revoked.add(key);
    recordRevocation(services, entry, reason === NEW_LOGIN_REASON ? "replaced" : "logout");
  }
}

/** Revokes the rejected tokens' sessions, because a session stays active after `addFactor` replaces its token. */
export async function revokeRejected({ client }: Services, presented: readonly PresentedCredential[], reason = "logout"): Promise<void> {
  for (const { credential, state } of presented) {
    if (state === "rejected" && credential.kind === "token") await client.revoke({ session_token: credential.value, reason });
  }
}

/** Whether a rejected cookie belongs to an active session. Only a revocation looks up replaced tokens, hence the dry run. */
export async function includesReplacedCookie({ checker, client }: Services, presented: readonly PresentedCredential[]): Promise<boolean> {
  for (const { credential } of presented.filter(({ isCookie, state }) => isCookie && state === "rejected")) {
    const result = await checker.breaker.run((options) => client.revoke({ session_token: credential.value, dry_run: true }, options)).catch(ignoreMissingScope);
    if (result !== null && result.revoked > 0) return true;
  }
  return false;
}

/** Guards and first logins don't require the `sessions:revoke` scope. */
export function ignoreMissingScope(error: unknown): null {
  if (error instanceof CurfewError && error.code === "insufficient_scope") return null;
  throw error;
}

/** Revokes the refresh cookies' sessions at logout. Returns the tokens that it kept because their user isn't the JWT's. */
export async function revokeRefreshCookies(services: Services, presented: readonly PresentedCredential[], rejection: CurfewError | null, tokens: readonly string[]): Promise<string[]> {
  const jwt = presented.find(({ credential }) => credential.kind === "jwt");
  const caller = jwt && peekClaims(jwt.credential.value)?.sub;
  const kept: string[] = [];
  for (const token of tokens) {
    if (caller !== undefined && (await belongsToOtherUser(services, token, caller))) kept.push(token);
    else await revokePresented(services, [fromRefreshToken(token)], "logout");
  }
  // The logout now depends on the JWT alone, and an invalid one has revoked nothing.
  if (kept.length > 0 && jwt?.state === "rejected" && rejection !== null && !["session_revoked", "session_expired"].includes(rejection.code)) throw rejection;
  return kept;
}

async function belongsToOtherUser({ client }: Services, session_token: string, userId: string): Promise<boolean> {
  try {
    const call = { method: "POST", path: "/v1/sessions/explain", body: { session_token } } as const;
    const session = await client.request<Pick<SessionShape, "status" | "user_id">>(call).catch(async (error: unknown) => {
      if (!(error instanceof CurfewError && (error.status === 404 || error.code === "insufficient_scope"))) throw error;
      // The node may lag, or the API key may lack `sessions:read`. Discarding the token's successor is safe.
      return (await client.refresh({ refresh_token: session_token })).session;
    });
    return session.status === "active" && session.user_id !== userId;
  } catch (error) {
    if (error instanceof LoginRequired) return false;
    throw error;
  }
}

/**
 * Revokes the sessions stored under an earlier cookie name, which would otherwise return if `domain` were changed back.
 */
export async function revokeRetired({ client }: Services, tokens: readonly string[], reason: string): Promise<void> {
  for (const session_token of tokens) await client.revoke({ session_token, reason });
}

/** Starts a session, and revokes the browser's previous session only if that succeeds. */
export async function replaceSession(services: Services, presented: readonly PresentedCredential[], request: StartRequest & { user_id: string }, idempotencyKey?: string): Promise<StartedSession> {
  const start = (body: typeof request): Promise<StartedSession> => services.checker.breaker.runWrite((options) => services.client.start(body, { ...options, idempotencyKey }));
  const cookies = presented.filter(({ isCookie, state }) => isCookie && state !== "rejected");
  const previous = cookies.length > 0 ? cookies : presented.filter(({ state }) => state === "active");
  const [first, ...others] = previous;
  // Without `inherit_data`, the session starts with the copy in `data`.
  const { inherit_data, visitor_token, ...fields } = request;
  const plain = inherit_data || visitor_token === undefined ? fields : request;
  let started: StartedSession | null = null;
  if (first?.credential.kind === "token") {
    for (const body of inherit_data ? [request, plain] : [plain]) {
      started ??= await start({ ...body, replaces_token: first.credential.value }).catch((error: unknown) => {
        // Nodes from earlier releases reject `inherit_data` or `replaces_token`.
        if (error instanceof RequestRefused && error.status === 400) return null;
        throw error;
      });
    }
    if (started !== null) recordRevocation(services, first, "replaced");
  }
  const remaining = started === null ? previous : others;
  started ??= await start(plain);
  await revokePresented(services, remaining, NEW_LOGIN_REASON);
  // Prevent in-flight requests that carry the rejected cookie from deleting the new one.
  for (const entry of presented) if (entry.isCookie && entry.state === "rejected") recordRevocation(services, entry, "replaced");
  return started;
}

/** Selects the credentials for `revokeDuplicates`. Call it before their revocation, which clears the cache. */
export function possiblyMarked({ checker }: Services, presented: readonly PresentedCredential[]): PresentedCredential[] {
  return presented.filter(({ credential: { kind, value }, state }) => (kind === "jwt" ? state !== "rejected" : !checker.cookieExpiries.isUnmarked(cacheKey(value))));
}

/** Revokes the other submissions of ended logins, whose delayed responses would log the browser in again. */
export async function revokeDuplicates({ client }: Services, presented: readonly PresentedCredential[], reason: string, keptMark?: string): Promise<void> {
  for (const entry of presented) {
    try {
      const call = { method: "POST", path: "/v1/sessions/explain?consistency=strict", body: toRevokeRequest(entry) } as const;
      const owner = await client.request<Partial<SessionShape>>(call);
      if (owner.user_id == null) continue;
      const sessions: SessionShape[] = [];
      for await (const session of client.listLatest(owner.user_id)) sessions.push(session);
      const ended = sessions.find(({ session_id, status }) => session_id === owner.session_id && status !== "active");
      const mark = ended && markOf(ended);
      if (mark === undefined || mark === keptMark) continue;
      for (const session of sessions) {
        if (session.status === "active" && markOf(session) === mark) await client.revoke({ session_id: session.session_id, reason });
      }
    } catch (error) {
      // An unknown or malformed token has no session to look up.
      if (!(error instanceof CurfewError && ["session_not_found", "invalid_field"].includes(error.code))) ignoreMissingScope(error);
    }
  }
}

function toRevokeRequest({ sessionId, credential: { kind, value } }: PresentedCredential): RevokeRequest {
  if (sessionId !== null) return { session_id: sessionId };
  return kind === "token" ? { session_token: value } : { session_jwt: value };
}

function recordRevocation({ checker }: Services, { credential, sessionId }: PresentedCredential, reason: "logout" | "replaced"): void {
  if (credential.kind === "token") checker.recordRevocation(credential.value, reason);
  if (sessionId !== null) checker.recordRevocation(sessionId, reason);
}
