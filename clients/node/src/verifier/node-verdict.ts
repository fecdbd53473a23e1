import type { AuthenticatedSession } from "../client/client.js";
import { Refused } from "../errors.js";
import { type Claims, parseJwt } from "./tokens/jwt.js";

/** Throws unless a node's response confirms the JWT with these claims. Nodes also exchange outdated JWTs, so those are rejected here. */
export function checkNodeVerdict(
  { sid, sub, curfew_change = 0 }: Claims,
  { session, session_jwt }: AuthenticatedSession,
): void {
  if (session.status !== "active" || session.session_id !== sid || session.user_id !== sub) {
    throw new Refused("token_invalid", "the node returned a different session for the JWT");
  }
  const latest = JSON.parse(Buffer.from(parseJwt(session_jwt).payload).toString()) as Claims;
  if ((latest.curfew_change ?? 0) > curfew_change) {
    throw new Refused("session_changed", "the session has changed; get a new JWT with the session token");
  }
}
