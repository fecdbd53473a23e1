import type { Claims } from "./tokens/jwt.js";

/** The session of an accepted JWT. It is frozen because later calls to `verify` may return the same object. */
export interface VerifiedSession {
  /** The user: the claim `sub`. */
  readonly userId: string;
  /** The id of the session: the claim `sid`. */
  readonly sessionId: string;
  /** All claims of the JWT. */
  readonly claims: Claims;
  /** When the JWT expires. The session usually outlives it, and its session token can be exchanged for a new JWT. */
  readonly expiresAt: Date;
}

/** Holds the `kid` of the JWT in its claims, where no copy of the session loses it, and no JSON shows it. */
const KID = Symbol("kid");

/** The session of claims that the key `kid` has signed. */
export function verifiedSession(claims: Claims, kid: string): VerifiedSession {
  Object.defineProperty(claims, KID, { value: kid });
  return Object.freeze({ userId: claims.sub, sessionId: claims.sid, claims: deepFreeze(claims), expiresAt: new Date(claims.exp * 1000) });
}

/** The key that signed the JWT of these claims, or `undefined` if they are not from a verifier. */
export function kidOf(claims: Claims): string | undefined {
  return (claims as { readonly [KID]?: string })[KID];
}

function deepFreeze<T>(value: T): T {
  if (typeof value === "object" && value !== null) {
    Object.values(value).forEach(deepFreeze);
    Object.freeze(value);
  }
  return value;
}
