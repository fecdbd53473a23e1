import { http } from "./builtins.js";
import {
  CurfewError,
  LoginRequired,
  Refused,
  RequestRefused,
  SettingsError,
  StepUpRequired,
  Unavailable,
} from "./errors.js";

/** A response that any framework can send. */
export interface PlainResponse {
  readonly status: number;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: string;
}

/** The request came from a page on another site. */
export class CrossSiteRequest extends CurfewError {
  override readonly name: string = "CrossSiteRequest";

  constructor() {
    const message =
      "a page on another site sent this request; if that site is yours, add its origin to `trustedOrigins`, and if " +
      "the application is behind a proxy, configure the proxy to forward the Host header";
    super(message, { code: "cross_site_request", status: 403 });
  }
}

/** Carries the guard's requirements for the `WWW-Authenticate` header. */
export class StepUpChallenge extends StepUpRequired {
  readonly parameters: Readonly<Record<string, string>>;

  constructor(message: string, acr: string | undefined, maxAgeSeconds: number | undefined) {
    super(message, { code: "reauthentication_required", status: 401 });
    this.parameters = {
      ...(acr === undefined ? {} : { acr_values: acr }),
      ...(maxAgeSeconds === undefined ? {} : { max_age: String(Math.floor(maxAgeSeconds)) }),
    };
  }
}

/** Converts a Curfew error to a problem document response (RFC 9457), and logs internal ones. Rethrows other errors. */
export function reportProblem(error: unknown): PlainResponse {
  if (!(error instanceof CurfewError)) throw error;
  const publicError = toUserError(error);
  const document = {
    title: http.STATUS_CODES[publicError.status] ?? "Error",
    status: publicError.status,
    code: publicError.code,
    detail: publicError.message,
  };
  return {
    status: publicError.status,
    headers: { "content-type": "application/problem+json", ...errorHeaders(publicError) },
    body: JSON.stringify(document),
  };
}

export function toResponse({ status, headers, body }: PlainResponse): Response {
  return new Response(body, { status, headers });
}

const logged = new WeakSet<CurfewError>();

/** Prepares an error for a framework's error handler. A rejected API key must not reach the user as a 401. */
export function toUserError(error: CurfewError): CurfewError {
  const publicError = sanitize(error);
  if (publicError.status === 500 && !logged.has(publicError)) {
    logged.add(publicError);
    process.emitWarning(error.cause instanceof CurfewError ? error.cause : error);
  }
  return withHttpProperties(publicError);
}

/** Express responds with `error.status`, which is the node's status. This header tells the middleware to send 500 instead. */
export const NODE_STATUS_HEADER = "curfew-node-status";

const GRAPHQL_CODES: Readonly<Record<number, string>> = {
  401: "UNAUTHENTICATED",
  403: "FORBIDDEN",
  503: "SERVICE_UNAVAILABLE",
};

/** GraphQL servers forward an error's `extensions` property to the client. */
export function graphqlExtensions(status: number): { code?: string } {
  const code = GRAPHQL_CODES[status];
  return code === undefined ? {} : { code };
}

/**
 * Adds `headers` for Express, Koa, and Fastify, and `getResponse` for Hono. Koa's CORS middleware requires `headers` to
 * be writable.
 */
export function withHttpProperties(error: CurfewError): CurfewError {
  if ("headers" in error) return error;
  const getResponse = (): Response => toResponse(reportProblem(error));
  const statusOverride =
    error.statusCode === 500 && error.status !== 500 ? { [NODE_STATUS_HEADER]: String(error.status) } : {};
  return Object.defineProperties(error, {
    headers: { value: { ...errorHeaders(error), ...statusOverride }, writable: true, configurable: true },
    extensions: { value: graphqlExtensions(error.statusCode), writable: true, configurable: true },
    getResponse: { value: getResponse, writable: true, configurable: true },
  });
}

export function errorHeaders(error: CurfewError): Record<string, string> {
  return {
    "cache-control": "no-store",
    ...(error.statusCode === 503 ? { "retry-after": String(Math.max(1, Math.ceil(error.retryAfter ?? 1))) } : {}),
    ...(error.statusCode === 401 ? { "www-authenticate": challenge(error) } : {}),
  };
}

/** Refusals that depend on one user's data. The application can act on them, and their messages contain no values. */
const USER_DATA_CODES = [
  "attributes_too_large",
  "authentication_too_old",
  "body_too_large",
  "claims_too_large",
  "session_data_too_large",
  "user_id_invalid",
];

function sanitize(error: CurfewError): CurfewError {
  if (error.statusCode === error.status && !(error instanceof SettingsError)) return error;
  const details = { code: error.code, status: error.statusCode, requestId: error.requestId, cause: error };
  if (error instanceof Unavailable) return new Unavailable(error.message, { ...details, retryAfter: error.retryAfter });
  if (USER_DATA_CODES.includes(error.code)) return new RequestRefused(error.message, details);
  return new CurfewError("the server cannot check sessions; see its log for the cause", {
    ...details,
    code: "internal",
    status: 500,
  });
}

/** Builds the `WWW-Authenticate` value (RFC 6750, and RFC 9470 for step-up). A missing credential has no error code. */
function challenge(error: CurfewError): string {
  if (error.code === "token_missing") return "Bearer";
  const parameters = {
    error: error instanceof StepUpRequired ? "insufficient_user_authentication" : "invalid_token",
    error_description: error.code,
    ...(error instanceof StepUpChallenge ? error.parameters : {}),
  };
  return `Bearer ${Object.entries(parameters)
    .map(([name, value]) => `${name}="${value}"`)
    .join(", ")}`;
}

/** Converts a verifier error to the equivalent client error. */
export function fromRefused(refused: Refused): CurfewError {
  const details = { code: refused.code, status: refused.status, retryAfter: refused.retryAfter, cause: refused };
  return refused.status === 503
    ? new Unavailable(refused.message, details)
    : new LoginRequired(refused.message, details);
}
