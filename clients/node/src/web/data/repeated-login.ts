/**
 * Keeps the data when a login is submitted twice. The first submission ends the session that had the data, so it marks
 * its new session, from which later submissions copy. No submission revokes another, because the browser may keep either cookie.
 */
import { randomUUID } from "../../builtins.js";
import type { SessionShape, StartRequest } from "../../client/api.js";
import type { Client, StartedSession } from "../../client/client.js";
import { CurfewError } from "../../errors.js";
import { cacheKey } from "../identity/jwt-cache.js";

const MARK_ATTRIBUTE = "login_attempt";
const WINDOW_MS = 60_000;
const EVICTION_REASON = "session limit";

type LoginRequest = StartRequest & { user_id: string };
type Start = (request: LoginRequest, idempotencyKey?: string) => Promise<StartedSession>;

/** Starts the session. `source` is the credential of the session whose data carries over, if there is one. */
export async function startWithData(client: Client, request: LoginRequest, source: string | undefined, start: Start): Promise<StartedSession> {
  if (source === undefined) return start(request);
  const mark = cacheKey(`${source};${request.user_id}`);
  // The random suffix makes a node reject a reused key. A replay would give two logins the same token.
  const marked = { ...request, attributes: { ...request.attributes, [MARK_ATTRIBUTE]: `${mark}.${randomUUID()}` } };
  if (request.data != null) return start(marked);
  try {
    if (request.visitor_token != null) return await start(marked, mark);
  } catch (error) {
    if (!(error instanceof CurfewError && error.code === "idempotency_key_reused")) throw error;
  }
  const data = await copyData(client, request.user_id, mark);
  return start(data === null ? request : { ...marked, data });
}

async function copyData(client: Client, userId: string, mark: string, triedId?: string): Promise<string | null> {
  let id: string | undefined;
  try {
    id = await findLatestSubmission(client, userId, mark);
    if (id === undefined || id === triedId) return null;
    const data = await client.request({ method: "GET", path: `/v1/sessions/${id}/data?consistency=strict` });
    return Buffer.from(JSON.stringify(data)).toString("base64");
  } catch (error) {
    if (!(error instanceof CurfewError)) throw error;
    // Another submission may have just evicted that session.
    if (error.status === 404 && id !== undefined) return copyData(client, userId, mark, id);
    // A login requires neither the `sessions:read` scope nor data in the SDK's format.
    if (error.code === "insufficient_scope" || error.status === 200) return null;
    throw error;
  }
}

/** Finds nothing once the window has passed or any of the submissions has logged out. */
async function findLatestSubmission(client: Client, userId: string, mark: string): Promise<string | undefined> {
  let latest: SessionShape | undefined;
  for await (const session of client.listLatest(userId)) {
    if (markOf(session) !== mark) continue;
    const hasEnded = session.status !== "active" && session.revoked?.reason !== EVICTION_REASON;
    if (hasEnded || Date.now() - Date.parse(session.started_at) > WINDOW_MS) return undefined;
    latest = session;
  }
  return latest?.session_id;
}

export function markOf({ attributes }: SessionShape): string | undefined {
  const value = attributes[MARK_ATTRIBUTE];
  return typeof value === "string" ? value.split(".")[0] : undefined;
}
