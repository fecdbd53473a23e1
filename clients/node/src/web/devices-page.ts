import type { IncomingMessage } from "node:http";
import type { Http2ServerRequest } from "node:http2";
import { createHash } from "../builtins.js";
import { type CurfewError, RequestRefused } from "../errors.js";
import { checkOptions } from "../options.js";
import { type PlainResponse, toUserError } from "../problem.js";
import type { Device } from "./devices.js";
import { redirect, redirectToLogin } from "./guard.js";
import { isFetchRequest } from "./request.js";
import type { RequestSession } from "./session.js";

/** @internal */
export function checkDevicesOptions(options: object = {}): void {
  checkOptions("devices", options, ["loginPage"]);
}

/** Options for the devices page. */
export interface DevicesOptions {
  /** Where to redirect a browser that isn't logged in, such as `/login`. Default: return 401. */
  loginPage?: string | undefined;
}

/**
 * Serves the page where users list and log out their devices, as HTML or, if `Accept` requests it, as JSON. A `POST`
 * with `?end=<session id>` logs out one device, and `?end=others` logs out all except the current one.
 */
export async function devicesPage(
  session: RequestSession,
  request: IncomingMessage | Http2ServerRequest | Request,
  options: DevicesOptions = {},
): Promise<PlainResponse> {
  checkDevicesOptions(options);
  const wantsJson = !/text\/html|^\*|^$/.test(headerOf(request, "accept"));
  if (session.userId === null && !session.isUnavailable && options.loginPage !== undefined && !wantsJson)
    return redirectToLogin(session, options.loginPage);
  session.require();
  if (request.method === "POST") {
    const target = new URL(request.url ?? "", "http://localhost").searchParams.get("end") ?? "";
    if (target !== "others" && !target.startsWith("ses_")) throw toUserError(badRequest());
    await session.endDevice(target === "others" ? { others: true } : { session_id: target });
    if (!wantsJson) return redirect(session.userId === null ? (options.loginPage ?? "/") : "?");
  }
  const devices = session.userId === null ? [] : await session.devices();
  return wantsJson
    ? okResponse("application/json", JSON.stringify({ devices }))
    : okResponse("text/html; charset=utf-8", renderPage(devices));
}

function badRequest(): CurfewError {
  const message = "send `?end=others`, or `?end=` with the id of a session from the list";
  return new RequestRefused(message, { code: "invalid_field", status: 422 });
}

function headerOf(request: IncomingMessage | Http2ServerRequest | Request, name: string): string {
  const value = isFetchRequest(request) ? request.headers.get(name) : request.headers[name];
  return String(value ?? "");
}

function okResponse(type: string, body: string): PlainResponse {
  return {
    status: 200,
    headers: { "content-type": type, "cache-control": "no-store", "content-security-policy": CONTENT_SECURITY_POLICY },
    body,
  };
}

const STYLE = `
:root { color-scheme: light dark; font: 1rem/1.5 system-ui, sans-serif; }
body { max-width: 40rem; margin: 0 auto; padding: 1rem; }
ul { padding: 0; }
li { display: flex; flex-wrap: wrap; gap: .5rem 1rem; align-items: center; justify-content: space-between;
  padding: 1rem 0; border-top: 1px solid color-mix(in srgb, currentColor 25%, transparent); list-style: none; }
li > div { flex: 1 1 12rem; }
h2 { margin: 0; font-size: 1rem; overflow-wrap: anywhere; }
p { margin: 0; overflow-wrap: anywhere; }
button { min-height: 2.75rem; padding: 0 1rem; font: inherit; }`;

const STYLE_HASH = createHash("sha256").update(STYLE).digest("base64");
const CONTENT_SECURITY_POLICY = `default-src 'none'; style-src 'sha256-${STYLE_HASH}'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'`;

function renderPage(devices: readonly Device[]): string {
  const others = devices.filter(({ current }) => !current).length;
  const endOthers = others === 0 ? "" : renderForm("others", "Log out all other devices");
  return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>Your devices</title>
<style>${STYLE}</style>
<main>
<h1>Your devices</h1>
<ul>
${devices.map(renderDevice).join("\n")}
</ul>
${endOthers}
</main>
</html>`;
}

function renderDevice(device: Device): string {
  const { actor, current, place, ip_address, last_seen_at } = device;
  const label = actor ? "Support" : (device.device ?? "");
  const name = label === "" ? "Unknown device" : escapeHtml(label);
  const lastSeen = current ? "This device" : `Last seen ${renderTime(last_seen_at)}`;
  const details = [actor?.reason, place, ip_address].flatMap((text) => (text ? escapeHtml(text) : []));
  return `<li><div><h2>${name}</h2><p>${[lastSeen, ...details].join(" · ")}</p></div>
${renderForm(device.session_id, "Log out", ` aria-label="Log out ${name}"`)}</li>`;
}

/** The form has no fields, so the application needs no body parser. */
function renderForm(target: string, text: string, attributes = ""): string {
  return `<form method="post" enctype="text/plain" action="?end=${encodeURIComponent(target)}"><button${attributes}>${text}</button></form>`;
}

/** Uses UTC, because the browser's time zone is unavailable without JavaScript. */
function renderTime(timestamp: string): string {
  const text = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium", timeStyle: "short", timeZone: "UTC" }).format(
    new Date(timestamp),
  );
  return `<time datetime="${escapeHtml(timestamp)}">${text} UTC</time>`;
}

function escapeHtml(text: string): string {
  const entities: Record<string, string> = { "&": "&amp;", "<": "&lt;", ">": "&gt;", '"': "&quot;", "'": "&#39;" };
  return text.replace(/[&<>"']/g, (character) => entities[character] ?? "");
}
