/** Converts a node's response to a result or an error. */
import type { HttpResponse } from "../http/http.js";
import {
  ApiKeyRefused,
  LoginRequired,
  RequestRefused,
  StepUpRequired,
  toEndReason,
  Unavailable,
  type CurfewError,
  type ErrorDetails,
} from "../errors.js";

/** Statuses that are worth retrying, on another node or later. */
const RETRYABLE_STATUSES = [408, 502, 503, 504];
const API_KEY_ERROR_CODES = ["api_key_missing", "api_key_invalid", "insufficient_scope"];
/** Adapters show this to the user, whereas a node's message is meant for developers. */
export const SUPERSEDED_MESSAGE = "Your access changed while this request was in progress. Try again.";

interface Operation {
  readonly kind: "revocation" | "change";
  readonly position: string;
  readonly age_ms: number;
  readonly at_ms: number;
}

export interface Failure {
  readonly error: CurfewError;
  readonly isRetryable: boolean;
  /** The operation on the same sessions that may have happened after the request began. */
  readonly supersededBy: Operation | undefined;
  /** The number of sessions that an unfinished operation has handled. */
  readonly progress: number | undefined;
}

/** A response whose body has been parsed. The body is `undefined` if it isn't JSON. */
export interface NodeResponse extends Omit<HttpResponse, "body"> {
  readonly body: unknown;
}

export function decodeResponse({ status, headers, body }: HttpResponse): NodeResponse {
  return { status, headers, body: status === 204 ? null : parseJson(body) };
}

export function parseResponse({ status, headers, body: value }: NodeResponse): { readonly value: unknown } | Failure {
  if (status >= 200 && status < 300 && value !== undefined) return { value };
  const problem = (typeof value === "object" ? value : null) as Record<string, unknown> | null;
  const code = typeof problem?.code === "string" ? problem.code : "unexpected_response";
  const message =
    typeof problem?.detail === "string"
      ? problem.detail
      : `a node returned status ${status} with a body that is not a Curfew response`;
  const requestId = headers["x-request-id"];
  const details = {
    code,
    status,
    requestId: typeof requestId === "string" ? requestId : null,
    retryAfter: parseSeconds(headers["retry-after"]),
  };
  const isReplaced = typeof problem?.replaced === "boolean" ? problem.replaced : null;
  const endReason = problem?.ended == null ? null : toEndReason(code, problem.ended as Record<string, unknown>);
  return {
    error: toError(message, { ...details, isReplaced, endReason }),
    supersededBy: (problem?.superseded_by ?? undefined) as Failure["supersededBy"],
    progress: (problem?.in_progress as { sessions?: number } | null | undefined)?.sessions,
    isRetryable: RETRYABLE_STATUSES.includes(status) || code === "position_ahead",
  };
}

function toError(message: string, details: ErrorDetails): CurfewError {
  const { code, status } = details;
  if (RETRYABLE_STATUSES.includes(status) || status === 429) return new Unavailable(message, details);
  if (API_KEY_ERROR_CODES.includes(code)) return new ApiKeyRefused(message, details);
  if (code === "request_superseded") return new RequestRefused(SUPERSEDED_MESSAGE, details);
  if (code === "reauthentication_required") return new StepUpRequired(message, details);
  if (status === 401 && code !== "unexpected_response") return new LoginRequired(message, details);
  return new RequestRefused(message, details);
}

function parseJson(body: Buffer): unknown {
  try {
    return JSON.parse(body.toString("utf8"));
  } catch {
    return undefined;
  }
}

function parseSeconds(text: string | undefined): number | null {
  return text !== undefined && /^\d{1,6}$/.test(text) ? Number(text) : null;
}
