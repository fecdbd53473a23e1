import type { Claims } from "./tokens/jwt.js";

/** The session of an accepted JWT. It is frozen because later calls to `verify` may return the same object. */
export interface VerifiedSession {
  /** The `sub` claim. */
  readonly userId: string;
  /** The `sid` claim. */
  readonly sessionId: string;
  readonly claims: Claims;
  /** When the JWT expires. The session usually outlives it, and its session token can be exchanged for a new JWT. */
  readonly expiresAt: Date;
}

/** A symbol property on the claims survives shallow copies of the session and is omitted from JSON. */
const KID = Symbol("kid");

export function verifiedSession(claims: Claims, kid: string): VerifiedSession {
  Object.defineProperty(claims, KID, { value: kid });
  return Object.freeze({
    userId: claims.sub,
    sessionId: claims.sid,
    claims: deepFreeze(claims),
    expiresAt: new Date(claims.exp * 1000),
  });
}

/** Returns the signing key's ID, or `undefined` if the claims didn't come from a verifier. */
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
