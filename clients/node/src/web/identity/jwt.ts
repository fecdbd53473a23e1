import { LoginRequired } from "../../errors.js";
import { type Claims, isSessionId } from "../../verifier/tokens/jwt.js";
import type { ActiveSession } from "./login.js";

/** Decodes a JWT without verifying it. Use it only for JWTs that a node has issued or validated. */
export function readJwt(jwt: string): ActiveSession {
  const claims = peekClaims(jwt);
  if (claims === null)
    throw new LoginRequired("the credential is not a Curfew JWT", { code: "token_invalid", status: 401 });
  return { userId: claims.sub, sessionId: claims.sid, claims, expiresAt: new Date(claims.exp * 1000), jwt };
}

/** Returns the unverified claims, or `null` if they don't look like Curfew's. */
export function peekClaims(jwt: string): Claims | null {
  try {
    const claims = JSON.parse(
      Buffer.from(jwt.split(".")[1] ?? "", "base64url").toString("utf8"),
    ) as Partial<Claims> | null;
    return typeof claims?.sub === "string" && isSessionId(claims.sid) && typeof claims.exp === "number"
      ? (claims as Claims)
      : null;
  } catch {
    return null;
  }
}
