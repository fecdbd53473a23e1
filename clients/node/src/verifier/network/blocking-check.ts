import type { AuthenticatedSession } from "../../client/client.js";
import { Refused } from "../../errors.js";
import { sendBlocking } from "../../http/blocking.js";
import type { ResolvedSettings } from "../../settings.js";
import type { Core } from "../core.js";
import { checkNodeVerdict } from "../node-verdict.js";
import { type VerifiedSession, verifiedSession } from "../session.js";
import { parseJwt } from "../tokens/jwt.js";

const TIMEOUT_MS = 3000;
const REJECTION_CODES = ["token_invalid", "token_expired", "session_revoked", "session_changed"] as const;

/** Checks a JWT with a node, synchronously. Throws `Refused` if the JWT is rejected, and returns `null` if no node can decide. */
export function checkBlocking(
  jwt: string,
  core: Core,
  { nodes, apiKey, ca, timeoutMs }: ResolvedSettings,
): VerifiedSession | null {
  const claims = core.checkWithoutLease(jwt);
  const request = {
    method: "POST",
    path: "/v1/sessions/authenticate",
    headers: { authorization: `Bearer ${apiKey.value}`, "content-type": "application/json" },
    body: JSON.stringify({ session_jwt: jwt }),
    timeoutMs: Math.min(timeoutMs, TIMEOUT_MS) / nodes.length,
  };
  for (const node of nodes) {
    const response = sendBlocking({ ...request, node }, ca.value);
    if (response === null || response.status >= 500) continue;
    if (response.status === 200) {
      checkNodeVerdict(claims, response.json as AuthenticatedSession);
      return verifiedSession(claims, parseJwt(jwt).kid);
    }
    const code = REJECTION_CODES.find((known) => known === (response.json as { code?: unknown } | null)?.code);
    if (code !== undefined) throw new Refused(code, "a node rejected the JWT");
    break;
  }
  return null;
}
