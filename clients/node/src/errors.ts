/** Why a session ended. It is meant for your log, so don't show it to the user. Unknown details are `null`. */
export interface EndReason {
  /** The error code, such as `session_revoked`. */
  readonly code: string;
  /** `revoked`, `limit_eviction`, `idle`, or `absolute`. */
  readonly cause: string | null;
  /** The reason that was given with the revocation. */
  readonly reason: string | null;
  readonly sessionId: string | null;
  readonly userId: string | null;
  /** When the session ended, in RFC 3339. */
  readonly at: string | null;
}

/** The properties of a {@link CurfewError} other than its message. */
export interface ErrorDetails {
  /** The stable error code, such as `session_revoked`. Branch on this rather than on the message. */
  code: string;
  /** The HTTP status of the response, or an equivalent status if no node responded. */
  status: number;
  /** The request ID, which also appears in the node's log. */
  requestId?: string | null | undefined;
  /** The number of seconds to wait before retrying. */
  retryAfter?: number | null | undefined;
  cause?: unknown;
  /** @internal */
  isReplaced?: boolean | null | undefined;
  endReason?: EndReason | null | undefined;
}

/** The base class of all errors in this package. Messages never contain credentials. */
export class CurfewError extends Error {
  override readonly name: string = "CurfewError";
  /** The stable error code, such as `session_revoked`. Branch on this rather than on the message. */
  readonly code: string;
  /** The HTTP status of the response, or an equivalent status if no node responded. */
  readonly status: number;
  /** The request ID, which also appears in the node's log. */
  readonly requestId: string | null;
  /** The number of seconds to wait before retrying, if waiting can help. */
  readonly retryAfter: number | null;
  /** @internal Whether a recent login or a step-up replaced the rejected credential, if the node said so. */
  readonly isReplaced: boolean | null;
  /** Why the session ended, if a node said so. */
  declare readonly endReason: EndReason | null;

  constructor(message: string, details: ErrorDetails) {
    super(message, details.cause === undefined ? undefined : { cause: details.cause });
    this.code = details.code;
    this.status = details.status;
    this.requestId = details.requestId ?? null;
    this.retryAfter = details.retryAfter ?? null;
    this.isReplaced = details.isReplaced ?? null;
    // It isn't enumerable, so that an error handler that serializes the error doesn't send it to the user.
    Object.defineProperty(this, "endReason", { value: details.endReason ?? null });
  }

  /**
   * The status to return to your application's user, which NestJS reads. It is 500 if the application is at fault,
   * regardless of the node's status.
   */
  get statusCode(): number {
    if (this instanceof Unavailable) return 503;
    const isApplicationError =
      this instanceof ApiKeyRefused || this.code === "unexpected_response" || [400, 413, 501].includes(this.status);
    return isApplicationError ? 500 : this.status;
  }

  /** Some error handlers assign to this property. */
  set statusCode(value: number) {
    Object.defineProperty(this, "statusCode", { value, writable: true });
  }
}

/** A setting is invalid. The message identifies the setting and explains how to fix it. */
export class SettingsError extends CurfewError {
  override readonly name: string = "SettingsError";

  constructor(message: string) {
    super(message, { code: "invalid_settings", status: 500 });
  }
}

/** The session has ended or the credential is invalid, so the user must log in again. */
export class LoginRequired extends CurfewError {
  override readonly name: string = "LoginRequired";
}

/** The session is active, but the user must verify a factor again. */
export class StepUpRequired extends LoginRequired {
  override readonly name: string = "StepUpRequired";
}

/** No node could handle the request. Retry after `retryAfter` seconds, and do not log out the user. */
export class Unavailable extends CurfewError {
  override readonly name: string = "Unavailable";
}

/** The API key is missing, unknown or revoked, or it lacks a scope. */
export class ApiKeyRefused extends CurfewError {
  override readonly name: string = "ApiKeyRefused";
}

/** The node rejected the request itself, for example because a field is invalid. */
export class RequestRefused extends CurfewError {
  override readonly name: string = "RequestRefused";
}

/** Why a {@link Verifier} rejected a JWT. */
export type RefusedCode = "verifier_stale" | "token_invalid" | "token_expired" | "session_revoked" | "session_changed";

/**
 * A {@link Verifier} rejected a JWT. `status` is 401, except for `verifier_stale`, where it is 503. In that case the
 * verifier does not know whether the session has ended, so do not log out the user.
 */
export class Refused extends CurfewError {
  override readonly name: string = "Refused";
  declare readonly code: RefusedCode;

  constructor(code: RefusedCode, message: string, retryAfter?: number) {
    super(message, { code, status: code === "verifier_stale" ? 503 : 401, retryAfter });
  }
}

/** @internal Builds an {@link EndReason} from the `ended` field of a node's error, if there is one. */
export function toEndReason(code: string, ended: Readonly<Record<string, unknown>> = {}): EndReason {
  const text = (name: string): string | null => (typeof ended[name] === "string" ? ended[name] : null);
  return {
    code,
    cause: text("cause"),
    reason: text("reason"),
    sessionId: text("session_id"),
    userId: text("user_id"),
    at: text("at"),
  };
}

/** @internal */
export function hasCode(error: unknown, ...codes: string[]): boolean {
  return error instanceof CurfewError && codes.includes(error.code);
}

/** @internal Whether no node could handle a call, as opposed to one asking its client to slow down. */
export function isOutage(error: unknown): error is Unavailable {
  return error instanceof Unavailable && error.status !== 429;
}

/** @internal */
export function unauthorized(code: string, message: string): LoginRequired {
  return new LoginRequired(message, { code, status: 401 });
}
