/** Revokes the sessions that a request presents, at logout and at login. */
import type { RevokeRequest, SessionShape, StartRequest } from "../client/api.js";
import type { StartedSession, WriteOptions } from "../client/client.js";
import { CurfewError, hasCode, LoginRequired } from "../errors.js";
import type { PresentedCredential } from "./identity/identify.js";
import { peekClaims } from "./identity/jwt.js";
import { NEW_LOGIN_REASON } from "./identity/rejection-cache.js";
import type { Services } from "./services.js";

type LoginRequest = StartRequest & { user_id: string };

/** Describes an unchecked token as a credential to revoke. For that purpose, nodes also accept a refresh token. */
export function fromToken(token: string): PresentedCredential {
  return { credential: { kind: "token", value: token }, isCookie: true, state: "unknown", sessionId: null };
}

/** Revokes every presented session that may still be active. With `browserId`, also logs that browser out. */
export async function revokePresented(
  services: Services,
  presented: readonly PresentedCredential[],
  reason: string,
  browserId?: string,
): Promise<void> {
  const { client } = services;
  const entries = presented.filter(({ state }) => state !== "rejected");
  const requests = new Map(
    entries.map((entry) => [entry.sessionId ?? entry.credential.value, { ...toRevokeRequest(entry), reason }]),
  );
  const remaining = [...requests.values()];
  if (browserId !== undefined) await client.revoke({ ...remaining.shift(), reason, browser_id: browserId });
  for (const request of remaining) await client.revoke(request);
  for (const entry of entries) recordRevocation(services, entry, reason === NEW_LOGIN_REASON ? "replaced" : "logout");
}

/** Revokes the rejected tokens' sessions, because a session stays active after `addFactor` replaces its token. */
export async function revokeRejected(
  { client }: Services,
  presented: readonly PresentedCredential[],
  reason = "logout",
): Promise<void> {
  for (const { credential, state } of presented) {
    if (state === "rejected" && credential.kind === "token")
      await client.revoke({ session_token: credential.value, reason });
  }
}

/** Guards and first logins don't require the `sessions:revoke` scope. */
export function ignoreMissingScope(error: unknown): null {
  if (hasCode(error, "insufficient_scope")) return null;
  throw error;
}

/** Returns the refresh cookies that a logout must keep, because their user is not the one in the request's JWT. */
export async function refreshTokensOfOthers(
  services: Services,
  jwt: string | undefined,
  tokens: readonly string[],
): Promise<string[]> {
  const caller = jwt && peekClaims(jwt)?.sub;
  const kept: string[] = [];
  for (const token of tokens)
    if (caller !== undefined && (await belongsToOtherUser(services, token, caller))) kept.push(token);
  return kept;
}

async function belongsToOtherUser({ client }: Services, session_token: string, userId: string): Promise<boolean> {
  try {
    const call = { method: "POST", path: "/v1/sessions/explain", body: { session_token } } as const;
    const session = await client
      .request<Pick<SessionShape, "status" | "user_id">>(call)
      .catch(async (error: unknown) => {
        if (!(error instanceof CurfewError && (error.status === 404 || error.code === "insufficient_scope")))
          throw error;
        // The node may lag, or the API key may lack `sessions:read`. Discarding the token's successor is safe.
        return (await client.refresh({ refresh_token: session_token })).session;
      });
    return session.status === "active" && session.user_id !== userId;
  } catch (error) {
    if (error instanceof LoginRequired) return false;
    throw error;
  }
}

/** Starts a session, and revokes the browser's previous sessions only if that succeeds. */
export async function replaceSession(
  services: Services,
  presented: readonly PresentedCredential[],
  request: LoginRequest,
  browserId: string | undefined,
  overlap: WriteOptions,
): Promise<StartedSession> {
  const cookies = presented.filter(({ isCookie, state }) => isCookie && state !== "rejected");
  const previous = cookies.length > 0 ? cookies : presented.filter(({ state }) => state === "active");
  const first = previous[0]?.credential.kind === "token" ? previous[0] : undefined;
  const fields: StartRequest = {};
  if (first !== undefined) fields.replaces_token = first.credential.value;
  if (browserId !== undefined) fields.browser_id = browserId;
  else if (first !== undefined && request.data == null) fields.inherit_data = true;
  const started = await services.checker.breaker.runWrite((options) =>
    services.client.start({ ...fields, ...request }, { ...options, ...overlap }),
  );
  const remaining = previous.filter((entry) => entry !== first);
  await revokePresented(services, remaining, NEW_LOGIN_REASON);
  // This also keeps in-flight requests that carry a rejected cookie from deleting the new one.
  for (const entry of presented)
    if (entry === first || (entry.isCookie && entry.state === "rejected"))
      recordRevocation(services, entry, "replaced");
  return started;
}

function toRevokeRequest({ sessionId, credential: { kind, value } }: PresentedCredential): RevokeRequest {
  if (sessionId !== null) return { session_id: sessionId };
  return kind === "token" ? { session_token: value } : { session_jwt: value };
}

function recordRevocation(
  { checker }: Services,
  { credential, sessionId }: PresentedCredential,
  reason: "logout" | "replaced",
): void {
  if (credential.kind === "token") checker.recordRevocation(credential.value, reason);
  if (sessionId !== null) checker.recordRevocation(sessionId, reason);
}
