/** The page where users list and log out their devices. */
import type { IncomingMessage } from "node:http";
import type { Http2ServerRequest } from "node:http2";
import { createHash } from "../builtins.js";
import { RequestRefused } from "../errors.js";
import { checkOptions } from "../options.js";
import type { PlainResponse } from "../problem.js";
import { redirect, redirectToLogin } from "./guard.js";
import { requireToken } from "./login.js";
import type { RequestSession } from "./session.js";

/** A device on which the user is logged in. */
interface Device {
  session_id: string;
  /** Whether this device sent the current request. */
  current: boolean;
  /** A description such as `Chrome on macOS`. */
  device: string | null;
  place: string | null;
  ip_address: string | null;
  last_seen_at: string;
  /** The staff member who is impersonating the user. If set, this is not one of the user's own devices. */
  actor?: { user_id: string; reason: string } | null;
}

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
  const [{ context }, { loginPage }] = [session, options];
  const wantsJson = !/text\/html|^\*|^$/.test(context.request.header("accept") ?? "");
  const needsLogin = session.userId === null && !session.isUnavailable;
  if (needsLogin && loginPage !== undefined && !wantsJson) return redirectToLogin(context, loginPage);
  session.require();
  return context.perform(async () => {
    if (request.method === "POST") {
      await endDevice(session, new URL(request.url ?? "", "http://localhost").searchParams.get("end") ?? "");
      if (!wantsJson) return redirect(session.userId === null ? (loginPage ?? "/") : "?");
    }
    const devices = session.userId === null ? [] : await listDevices(session);
    const type = wantsJson ? "application/json" : "text/html; charset=utf-8";
    const headers = { "content-type": type, "cache-control": "no-store", "content-security-policy": SECURITY_POLICY };
    return { status: 200, headers, body: wantsJson ? JSON.stringify({ devices }) : renderPage(devices) };
  });
}

/** Lists the current device first. */
async function listDevices(session: RequestSession): Promise<Device[]> {
  const call = { method: "GET", path: "/v1/devices", bearer: userToken(session) } as const;
  const { devices } = await session.context.client.request<{ devices: Device[] }>(call);
  return devices.sort((a, b) => Number(b.current) - Number(a.current));
}

async function endDevice(session: RequestSession, target: string): Promise<unknown> {
  const message = "send `?end=others`, or `?end=` with the id of a session from the list";
  if (!/^(?:others$|ses_)/.test(target)) throw new RequestRefused(message, { code: "invalid_field", status: 422 });
  if (target === session.sessionId) return session.logout();
  const { client } = session.context;
  const call = { method: "POST", path: "/v1/devices/end", bearer: userToken(session) } as const;
  if (target !== "others") return client.request({ ...call, body: { session_id: target } });
  const body = { others: true, replace_token: true };
  return session.logOutOthers((overlap) => client.request({ ...call, body, ...overlap }));
}

function userToken(session: RequestSession): string {
  session.rejectImpersonation();
  return requireToken(session.context).value;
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
const SECURITY_POLICY = `default-src 'none'; style-src 'sha256-${STYLE_HASH}'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'`;

function renderPage(devices: readonly Device[]): string {
  const endOthers = devices.every(({ current }) => current) ? "" : renderForm("others", "Log out all other devices");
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
  const format = { dateStyle: "medium", timeStyle: "short", timeZone: "UTC" } as const;
  const text = new Date(timestamp).toLocaleString("en-GB", format);
  return `<time datetime="${escapeHtml(timestamp)}">${text} UTC</time>`;
}

function escapeHtml(text: string): string {
  const entities: Record<string, string> = { "&": "&amp;", "<": "&lt;", ">": "&gt;", '"': "&quot;", "'": "&#39;" };
  return text.replace(/[&<>"']/g, (character) => entities[character] ?? "");
}
