import type { Client, WriteOptions } from "../client/client.js";
import type { WebRequest } from "./request.js";

/** A device on which the user is logged in. */
export interface Device {
  session_id: string;
  /** Whether this device sent the current request. */
  current: boolean;
  /** A description such as `Chrome on macOS`. */
  device: string | null;
  place: string | null;
  ip_address: string | null;
  started_at: string;
  last_seen_at: string;
  /** The staff member who is impersonating the user. If set, this is not one of the user's own devices. */
  actor?: { user_id: string; reason: string } | null;
}

/** The token that has replaced a session's previous one. At most one field is set. */
export interface NewTokens {
  readonly session_token?: string | null | undefined;
  readonly refresh_token?: string | null | undefined;
}

const USER_AGENT_LENGTH_MAX = 512;

/** Returns the session attributes that describe the device at login. */
export function deviceAttributes(request: WebRequest): Record<string, string> {
  const userAgent = request.header("user-agent")?.slice(0, USER_AGENT_LENGTH_MAX);
  return {
    ...(userAgent === undefined ? {} : { user_agent: userAgent }),
    ...(request.ip === null ? {} : { ip_address: request.ip.replace(/^::ffff:(?=\d+\.)/, "") }),
  };
}

/** Lists the devices of the user who has this session token, starting with the current device. */
export async function listDevices(client: Client, token: string): Promise<Device[]> {
  const { devices } = await client.request<{ devices: Device[] }>({
    method: "GET",
    path: "/v1/devices",
    bearer: token,
  });
  return devices.sort((a, b) => Number(b.current) - Number(a.current));
}

/** Logs out one of the devices, or all others. The latter replaces `token`. */
export function revokeDevices(
  client: Client,
  token: string,
  body: { session_id: string } | { others: true; replace_token: true },
  options?: WriteOptions,
): Promise<NewTokens> {
  return client.request({ method: "POST", path: "/v1/devices/end", bearer: token, body, ...options });
}
