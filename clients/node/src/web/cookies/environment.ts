/**
 * Distinguishes development from production. Behind a proxy that does not forward `Host`, both look like plain HTTP to
 * `localhost`.
 */
import { hostnameOf, type WebRequest } from "../request.js";

/** `unknown` means that the request is ambiguous, but the browser accepts a `Secure` cookie in either case. */
export type Environment = "development" | "production" | "unknown";

const LOOPBACK = /^(?:(?:[^:/]+\.)?localhost|(?:::ffff:)?127(?:\.\d+){3}|\[::1\])(?::\d+)?$|^::1$/i;

export function isLoopback(host: string): boolean {
  return LOOPBACK.test(host);
}

export function isPlainLoopback({ secure, host, header }: WebRequest): boolean {
  return (
    !secure &&
    isLoopback(host) &&
    !/\bhttps\b/i.test(header("x-forwarded-proto") ?? "") &&
    !/\bproto="?https\b/i.test(header("forwarded") ?? "")
  );
}

export function detectEnvironment(request: WebRequest): Environment {
  const { header } = request;
  if (!isPlainLoopback(request)) return "production";
  // A same-origin page with `Referrer-Policy: no-referrer` sends `Origin: null`.
  const origin = header("origin") === "null" && header("sec-fetch-site") === "same-origin" ? null : header("origin");
  if (origin !== null && origin !== "null") return isLoopback(hostnameOf(origin)) ? "development" : "production";
  const referer = header("sec-fetch-site") === "same-origin" ? header("referer") : null;
  const hosts = ["x-forwarded-host", "x-forwarded-for", "x-real-ip"].flatMap((name) => header(name)?.split(",") ?? []);
  if (referer !== null) hosts.push(hostnameOf(referer));
  if (request.httpVersion === "1.0" || hosts.some((host) => !isLoopback(host.trim()))) return "production";
  // Identity providers send `Origin: null` in development too. For `unknown`, the cookie is `Secure` and has no domain.
  return origin !== null || trustsLocalhost(request) ? "unknown" : "development";
}

/** Whether the browser accepts a `Secure` cookie from plain HTTP at `localhost`. */
export function trustsLocalhost({ header }: WebRequest): boolean {
  return /\b(?:Chrome|HeadlessChrome|Firefox)\//.test(header("user-agent") ?? "");
}
