import { http } from "./builtins.js";
import { CurfewError, LoginRequired, Refused, SettingsError, StepUpRequired, Unavailable } from "./errors.js";

/** A response that any framework can send. */
export interface Answer {
  readonly status: number;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: string;
}

/** A page of another site has sent the request. */
export class CrossSiteRequest extends CurfewError {
  override readonly name: string = "CrossSiteRequest";

  constructor() {
    const message =
      "a page on another site sent this request; if that site is yours, add its origin to `trustedOrigins`, and if " +
      "the application is behind a proxy, configure the proxy to forward the Host header";
    super(message, { code: "cross_site_request", status: 403 });
  }
}

/** A guard refuses a login that is too weak or too old. The challenge names what the guard asks for. */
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

/** @hidden Internal. The response to a request that has failed with this error: a problem document (RFC 9457). */
export function problem(error: CurfewError): Answer {
  const publicError = sanitize(error);
  const document = { title: http.STATUS_CODES[publicError.status] ?? "Error", status: publicError.status, code: publicError.code, detail: publicError.message };
  return {
    status: publicError.status,
    headers: { "content-type": "application/problem+json", ...errorHeaders(publicError) },
    body: JSON.stringify(document),
  };
}

/** As `problem`. A mistake of the server also appears in its log. */
export function reportProblem(error: CurfewError): Answer {
  return problem(toUserError(error));
}

const logged = new WeakSet<CurfewError>();

/** Prepares an error for the error handler of a framework. An API key that a node refuses must not become a 401 of the user. */
export function toUserError(error: CurfewError): CurfewError {
  const publicError = sanitize(error);
  if (publicError.status === 500 && !logged.has(publicError)) {
    logged.add(publicError);
    process.emitWarning(error.cause instanceof CurfewError ? error.cause : error);
  }
  return withHttpProperties(publicError);
}

/** Express responds with the `status` of an error, which is that of the node. This header has the middleware send 500 in its place. */
export const NODE_STATUS_HEADER = "curfew-node-status";

const GRAPHQL_CODES: Readonly<Record<number, string>> = { 401: "UNAUTHENTICATED", 403: "FORBIDDEN", 503: "SERVICE_UNAVAILABLE" };

/** GraphQL servers pass on the member `extensions` of an error. */
export function graphqlExtensions(status: number): { code?: string } {
  const code = GRAPHQL_CODES[status];
  return code === undefined ? {} : { code };
}

/** Express, Koa and Fastify respond with the member `headers` of an error, Hono with `getResponse`. Koa's CORS middleware writes to it. */
export function withHttpProperties(error: CurfewError): CurfewError {
  if ("headers" in error) return error;
  const getResponse = (): Response => {
    const { status, headers, body } = reportProblem(error);
    return new Response(body, { status, headers });
  };
  const statusOverride = error.statusCode === 500 && error.status !== 500 ? { [NODE_STATUS_HEADER]: String(error.status) } : {};
  return Object.defineProperties(error, {
    headers: { value: { ...errorHeaders(error), ...statusOverride }, writable: true, configurable: true },
    extensions: { value: graphqlExtensions(error.statusCode), writable: true, configurable: true },
    getResponse: { value: getResponse, writable: true, configurable: true },
  });
}

/** The headers that a response with this error must have. */
export function errorHeaders(error: CurfewError): Record<string, string> {
  return {
    "cache-control": "no-store",
    ...(error.statusCode === 503 ? { "retry-after": String(Math.max(1, Math.ceil(error.retryAfter ?? 1))) } : {}),
    ...(error.statusCode === 401 ? { "www-authenticate": challenge(error) } : {}),
  };
}

function sanitize(error: CurfewError): CurfewError {
  if (error.statusCode === error.status && !(error instanceof SettingsError)) return error;
  if (error instanceof Unavailable) {
    return new Unavailable(error.message, { code: error.code, status: 503, retryAfter: error.retryAfter, cause: error });
  }
  return new CurfewError("the server cannot check sessions; see its log for the cause", { code: "internal", status: 500, cause: error });
}

/** RFC 6750: without a credential in the request, the challenge has no error code. RFC 9470 has the one for a step-up. */
function challenge(error: CurfewError): string {
  if (error.code === "token_missing") return "Bearer";
  const parameters = {
    error: error instanceof StepUpRequired ? "insufficient_user_authentication" : "invalid_token",
    error_description: error.code,
    ...(error instanceof StepUpChallenge ? error.parameters : {}),
  };
  return `Bearer ${Object.entries(parameters).map(([name, value]) => `${name}="${value}"`).join(", ")}`;
}

/** What a verifier refuses, in the words of the client. */
export function fromRefused(refused: Refused): CurfewError {
  const details = { code: refused.code, status: refused.status, retryAfter: refused.retryAfter, cause: refused };
  return refused.status === 503 ? new Unavailable(refused.message, details) : new LoginRequired(refused.message, details);
}
