/** What every {@link CurfewError} holds besides its message. */
export interface ErrorDetails {
  /** The code of the problem, such as `session_revoked`. Branch on it. */
  code: string;
  /** The HTTP status of the response, or the one that fits if no node responded. */
  status: number;
  /** The id of the request, which the log of the node shows too. */
  requestId?: string | null | undefined;
  /** The seconds to wait before another try. */
  retryAfter?: number | null | undefined;
  cause?: unknown;
}

/** The base class of all errors of this package. The message never holds a credential. */
export class CurfewError extends Error {
  override readonly name: string = "CurfewError";
  /** The code of the problem, such as `session_revoked`. Branch on it. */
  readonly code: string;
  /** The HTTP status of the response, or the one that fits if no node responded. */
  readonly status: number;
  /** The id of the request, which the log of the node shows too. */
  readonly requestId: string | null;
  /** The seconds to wait before another try, if waiting helps. */
  readonly retryAfter: number | null;

  constructor(message: string, details: ErrorDetails) {
    super(message, details.cause === undefined ? undefined : { cause: details.cause });
    this.code = details.code;
    this.status = details.status;
    this.requestId = details.requestId ?? null;
    this.retryAfter = details.retryAfter ?? null;
  }

  /** The status for the user of your application. NestJS reads it. A mistake of the server is 500, whatever the node has said. */
  get statusCode(): number {
    if (this instanceof Unavailable) return 503;
    const isOwnMistake = this instanceof ApiKeyRefused || this.code === "unexpected_response" || [400, 413, 501].includes(this.status);
    return isOwnMistake ? 500 : this.status;
  }

  /** Some error handlers write the status into the error. */
  set statusCode(value: number) {
    Object.defineProperty(this, "statusCode", { value, writable: true });
  }
}

/** A setting is wrong. The message names it, and says what to write instead. */
export class SettingsError extends CurfewError {
  override readonly name: string = "SettingsError";

  constructor(message: string) {
    super(message, { code: "invalid_settings", status: 500 });
  }
}

/** The session has ended, or the credential is no credential: the user must log in again. */
export class LoginRequired extends CurfewError {
  override readonly name: string = "LoginRequired";
}

/** The session is active, but the user must verify a factor again. */
export class StepUpRequired extends LoginRequired {
  override readonly name: string = "StepUpRequired";
}

/** No node could do it now. Try again after `retryAfter` seconds, and do not log out the user. */
export class Unavailable extends CurfewError {
  override readonly name: string = "Unavailable";
}

/** The API key is missing, unknown or revoked, or it lacks a scope. */
export class ApiKeyRefused extends CurfewError {
  override readonly name: string = "ApiKeyRefused";
}

/** The node refuses the request itself, for example because a member is wrong. */
export class RequestRefused extends CurfewError {
  override readonly name: string = "RequestRefused";
}

/** Why a {@link Verifier} refuses a JWT. */
export type RefusedCode = "verifier_stale" | "token_invalid" | "token_expired" | "session_revoked" | "session_changed";

/**
 * A {@link Verifier} refuses a JWT. `status` is 401, but 503 for `verifier_stale`: then the verifier does not know
 * whether the session has ended, so do not log out the user.
 */
export class Refused extends CurfewError {
  override readonly name: string = "Refused";
  declare readonly code: RefusedCode;

  constructor(code: RefusedCode, message: string, retryAfter?: number) {
    super(message, { code, status: code === "verifier_stale" ? 503 : 401, retryAfter });
  }
}
