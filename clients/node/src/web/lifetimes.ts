import type { StartRequest } from "../client/api.js";
import { SettingsError } from "../errors.js";

/** The defaults for `login`. A duration above the policy's maximum is lowered to it. */
export interface LifetimeSettings {
  /** How long a login lasts, even if it is in use. Default: the policy's `session_ttl_seconds`. */
  lifetimeSeconds?: number | undefined;
  /** How long a login can go unused. Default: the policy's `idle_timeout_seconds`. */
  idleTimeoutSeconds?: number | undefined;
  /** If `false`, the browser deletes the cookies when it closes. Default: `true`. */
  remember?: boolean | undefined;
}

export type Lifetimes = Readonly<LifetimeSettings & { remember: boolean }>;

export function readLifetimes({ lifetimeSeconds, idleTimeoutSeconds, remember = true }: LifetimeSettings): Lifetimes {
  for (const [name, value] of Object.entries({ lifetimeSeconds, idleTimeoutSeconds })) {
    if (value !== undefined && !(Number.isSafeInteger(value) && value >= 1))
      throw new SettingsError(`${name} must be a whole number of seconds, at least 1`);
  }
  if (typeof remember !== "boolean") throw new SettingsError("remember must be true or false");
  return { lifetimeSeconds, idleTimeoutSeconds, remember };
}

/** Returns the fields of a login. `cookieSeconds` is a session object's lifetime, which restarts with use. */
export function lifetimeFields(lifetimes: Lifetimes, cookieSeconds: number | null | undefined): StartRequest {
  const idleSeconds = Math.min(lifetimes.idleTimeoutSeconds ?? Infinity, cookieSeconds ?? Infinity);
  return {
    ...(lifetimes.lifetimeSeconds !== undefined && { ttl_seconds: lifetimes.lifetimeSeconds, cap_lifetimes: true }),
    ...(idleSeconds !== Infinity && { idle_timeout_seconds: idleSeconds, cap_lifetimes: true }),
  };
}
