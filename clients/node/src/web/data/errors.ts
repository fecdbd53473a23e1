import { CurfewError, LoginRequired, Unavailable } from "../../errors.js";

export const CONFLICT_TIMEOUT_MS = 10_000;

export function conflictError(): Unavailable {
  return new Unavailable("other requests keep changing the session's data; try again", { code: "session_data_conflict", status: 503, retryAfter: 1 });
}

export function hasCode(error: unknown, ...codes: string[]): boolean {
  return error instanceof CurfewError && codes.includes(error.code);
}

export function sessionEndedError(): LoginRequired {
  return new LoginRequired("the session token is no longer valid, so the data was not saved", { code: "session_revoked", status: 401 });
}

/** Nodes report oversized data differently for new and existing sessions. */
export function throwSaveError(error: unknown): never {
  if (!(error instanceof CurfewError && (error.code === "body_too_large" || error.message.includes("session_data_max_bytes")))) throw error;
  throw new CurfewError("the session's data is too large; store less, or raise session_data_max_bytes", { code: "session_data_too_large", status: 500, cause: error });
}
