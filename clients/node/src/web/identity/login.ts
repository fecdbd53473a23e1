import type { VerifiedSession } from "../../verifier/session.js";

export interface Credential {
  readonly kind: "token" | "jwt";
  readonly value: string;
  /** The result of `keyOf`. */
  key?: string;
}

/** An active session and its JWT. */
export interface ActiveSession extends VerifiedSession {
  readonly jwt: string;
}

/** A session and the credential that authenticated it. */
export interface Login {
  readonly credential: Credential;
  readonly session: ActiveSession;
}

/** A session that can be revoked by user, but has no JWT and satisfies no guard, because its user was only guessed. */
export interface ProvisionalSession {
  readonly isProvisional: true;
  readonly userId: string;
  readonly sessionId: string;
}

export interface ProvisionalLogin {
  readonly credential: Credential;
  readonly session: ProvisionalSession;
}
