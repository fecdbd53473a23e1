import { SettingsError } from "../errors.js";
import type { Claims } from "../index.js";
import { StepUpChallenge } from "../problem.js";

/** How strong and how recent a login must be. */
export interface StepUp {
  /** The assurance level that the factors must reach. */
  acr?: "aal1" | "aal2" | "aal3" | undefined;
  /** How recently the user must have reached that level, in seconds. Without `acr`, any factor counts. */
  maxAgeSeconds?: number | undefined;
}

/** Rejects unknown options, because a typo would silently disable a requirement. */
export function readStepUp(options: unknown, extraOptions: readonly string[] = []): StepUp {
  // Jest's sandbox has a different `Object.prototype`, so a direct comparison would fail.
  const isPlain =
    typeof options === "object" &&
    options !== null &&
    Object.getPrototypeOf(Object.getPrototypeOf(options) ?? Object.prototype) === null;
  if (!isPlain)
    throw new SettingsError('call a guard with no argument or with its options, as in `requireLogin({ acr: "aal2" })`');
  const names = ["acr", "maxAgeSeconds", ...extraOptions];
  const unknown = Object.keys(options).find((name) => !names.includes(name));
  if (unknown !== undefined) {
    throw new SettingsError(
      `a guard has no option ${unknown}; it takes ${names.join(", ")}. For a role, compare the claims yourself`,
    );
  }
  const { acr, maxAgeSeconds } = options as Record<string, unknown>;
  if (acr !== undefined && acr !== "aal1" && acr !== "aal2" && acr !== "aal3")
    throw new SettingsError('acr must be "aal1", "aal2" or "aal3"');
  if (
    maxAgeSeconds !== undefined &&
    !(typeof maxAgeSeconds === "number" && Number.isFinite(maxAgeSeconds) && maxAgeSeconds >= 0)
  ) {
    throw new SettingsError("maxAgeSeconds must be a non-negative number");
  }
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
  if (nowMs() / 1000 - factorAt > maxAgeSeconds) {
    throw challenge(`the login reached ${acr ?? "aal1"} more than ${maxAgeSeconds} seconds ago; verify a factor again`);
  }
}
