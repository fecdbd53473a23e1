/** Reads a JWT's claims, and compares them with what a guard requires. */
import { SettingsError, unauthorized } from "../errors.js";
import { StepUpChallenge } from "../problem.js";
import type { VerifiedSession } from "../verifier/session.js";
import { type Claims, isSessionId } from "../verifier/tokens/jwt.js";

/** An active session and its JWT. */
export interface ActiveSession extends VerifiedSession {
  readonly jwt: string;
}

/** How strong and how recent a login must be. */
export interface StepUp {
  /** The assurance level that the factors must reach. */
  acr?: "aal1" | "aal2" | "aal3" | undefined;
  /** How recently the user must have reached that level, in seconds. Without `acr`, any factor counts. */
  maxAgeSeconds?: number | undefined;
}

/** Decodes a JWT without verifying it. Use it only for JWTs that a node has issued or validated. */
export function readJwt(jwt: string): ActiveSession {
  const claims = peekClaims(jwt);
  if (claims === null) throw unauthorized("token_invalid", "the credential is not a Curfew JWT");
  return { userId: claims.sub, sessionId: claims.sid, claims, expiresAt: new Date(claims.exp * 1000), jwt };
}

/** Returns the unverified claims, or `null` if they don't look like Curfew's. */
export function peekClaims(jwt: string): Claims | null {
  try {
    const payload = Buffer.from(jwt.split(".")[1] ?? "", "base64url").toString("utf8");
    const claims = JSON.parse(payload) as Partial<Claims> | null;
    const isCurfews = typeof claims?.sub === "string" && isSessionId(claims.sid) && typeof claims.exp === "number";
    return isCurfews ? (claims as Claims) : null;
  } catch {
    return null;
  }
}

/** Rejects unknown options, because a typo would silently disable a requirement. */
export function readStepUp(options: unknown, extraOptions: readonly string[] = []): StepUp {
  const isObject = typeof options === "object" && options !== null;
  // Jest's sandbox has a different `Object.prototype`, so a direct comparison would fail.
  if (!isObject || Object.getPrototypeOf(Object.getPrototypeOf(options) ?? Object.prototype) !== null)
    throw new SettingsError('call a guard with no argument or with its options, as in `requireLogin({ acr: "aal2" })`');
  const names = ["acr", "maxAgeSeconds", ...extraOptions];
  const unknown = Object.keys(options).find((name) => !names.includes(name));
  const advice = "For a role, compare the claims yourself";
  if (unknown !== undefined)
    throw new SettingsError(`a guard has no option ${unknown}; it takes ${names.join(", ")}. ${advice}`);
  const { acr, maxAgeSeconds } = options as StepUp;
  if (![undefined, "aal1", "aal2", "aal3"].includes(acr))
    throw new SettingsError('acr must be "aal1", "aal2" or "aal3"');
  if (maxAgeSeconds !== undefined && !(Number.isFinite(maxAgeSeconds) && maxAgeSeconds >= 0))
    throw new SettingsError("maxAgeSeconds must be a non-negative number");
  return { acr, maxAgeSeconds };
}

/** Throws `StepUpRequired` if the factors in the JWT are too weak or too old. */
export function checkStepUp(claims: Claims, { acr, maxAgeSeconds }: StepUp, nowMs: () => number): void {
  const challenge = (message: string): StepUpChallenge => new StepUpChallenge(message, acr, maxAgeSeconds);
  const level = typeof claims.acr === "string" ? claims.acr : "";
  const methods: unknown[] = Array.isArray(claims.amr) ? claims.amr : [];
  if (acr !== undefined && level < acr) {
    const factors = methods.length > 0 ? methods.join(", ") : "no factors";
    throw challenge(`the login reaches ${level || "no level"} with ${factors}, but not ${acr}; verify another factor`);
  }
  if (maxAgeSeconds === undefined) return;
  // Without factors, `auth_time` is the start of the session.
  const levelAt = (claims.curfew_acr_times as Record<string, unknown> | undefined)?.[acr ?? "aal1"] ?? claims.auth_time;
  const factorAt = methods.length > 0 && typeof levelAt === "number" ? levelAt : -Infinity;
  if (nowMs() / 1000 - factorAt > maxAgeSeconds)
    throw challenge(`the login reached ${acr ?? "aal1"} more than ${maxAgeSeconds} seconds ago; verify a factor again`);
}
