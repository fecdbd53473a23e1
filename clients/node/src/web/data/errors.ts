import { CurfewError, LoginRequired, Unavailable } from "../../errors.js";
import { invalidDataError } from "./entries.js";

const OVERTAKEN_CODES = ["browser_logged_in", "browser_logged_out"];

export function conflictError(): Unavailable {
  return new Unavailable("other requests keep changing the session's data; try again", {
    code: "session_data_conflict",
    status: 503,
    retryAfter: 1,
  });
}

/** Converts a node's error to the one that a data method throws. */
export function throwDataError(error: unknown): never {
  if (!(error instanceof CurfewError)) throw error;
  const { code, requestId, endReason } = error;
  if ([...OVERTAKEN_CODES, "session_revoked", "session_expired", "session_not_found"].includes(code)) {
    const isReplaced = error.isReplaced === true || OVERTAKEN_CODES.includes(code);
    throw new LoginRequired("The data was not saved, because the session has ended or was replaced. Try again.", {
      code: "session_revoked",
      status: 401,
      isReplaced,
      requestId,
      endReason,
    });
  }
  if (code === "body_too_large" || code === "session_data_too_large") {
    throw new CurfewError("the session's data is too large; store less, or raise session_data_max_bytes", {
      code: "session_data_too_large",
      status: 500,
      requestId,
      cause: error,
    });
  }
  throw code === "conflict" ? invalidDataError() : error;
}
