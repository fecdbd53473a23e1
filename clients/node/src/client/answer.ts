/** Converts a node's response to a result or an error. */
import type { HttpResponse } from "../http/http.js";
import { ApiKeyRefused, LoginRequired, RequestRefused, StepUpRequired, Unavailable, type CurfewError, type ErrorDetails } from "../errors.js";

/** Statuses that are worth retrying, on another node or later. */
const RETRIED = [408, 502, 503, 504];
const KEY_CODES = ["api_key_missing", "api_key_invalid", "insufficient_scope"];

/** A response that is not the wanted one. */
export interface Trouble {
  readonly error: CurfewError;
  /** Whether to try another node, or this one later. */
  readonly mayPass: boolean;
}

/** Returns the body of a good response, or what is wrong. */
export function readAnswer({ status, headers, body }: HttpResponse): { readonly value: unknown } | Trouble {
  const value = status === 204 ? null : parse(body);
  if (status >= 200 && status < 300 && value !== undefined) return { value };
  const problem = (typeof value === "object" ? value : null) as Record<string, unknown> | null;
  const code = typeof problem?.code === "string" ? problem.code : "unexpected_response";
  const message = typeof problem?.detail === "string" ? problem.detail : `a node returned status ${status} with a body that is not a Curfew response`;
  const requestId = headers["x-request-id"];
  const details = { code, status, requestId: typeof requestId === "string" ? requestId : null, retryAfter: readSeconds(headers["retry-after"]) };
  return { error: toError(message, details), mayPass: RETRIED.includes(status) || code === "position_ahead" };
}

function toError(message: string, details: ErrorDetails): CurfewError {
  const { code, status } = details;
  if (RETRIED.includes(status) || status === 429) return new Unavailable(message, details);
  if (KEY_CODES.includes(code)) return new ApiKeyRefused(message, details);
  if (code === "reauthentication_required") return new StepUpRequired(message, details);
  if (status === 401 && code !== "unexpected_response") return new LoginRequired(message, details);
  return new RequestRefused(message, details);
}

function parse(body: Buffer): unknown {
  try {
    return JSON.parse(body.toString("utf8"));
  } catch {
    return undefined;
  }
}

function readSeconds(text: string | undefined): number | null {
  return text !== undefined && /^\d{1,6}$/.test(text) ? Number(text) : null;
}
