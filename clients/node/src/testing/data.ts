/** The fake cluster's `POST /v1/sessions/data`. */
import { apiError, checkFields, type Store } from "./store.js";

interface DataRequest {
  readonly session_token?: string;
  readonly session_jwt?: string;
  readonly browser_id?: string;
  readonly expect?: Record<string, string | null>;
  readonly clear?: boolean;
  readonly remove?: string[];
  readonly set?: Record<string, string>;
}

export function changeKeys(store: Store, request: DataRequest): void {
  checkFields(request, ["session_token", "session_jwt", "browser_id", "expect", "clear", "remove", "set"]);
  const { browser_id, expect = {}, clear, remove = [], set = {} } = request;
  const found =
    (request.session_token ?? request.session_jwt) == null
      ? store.browsers.anonymous(browser_id)
      : store.require(request);
  store.browsers.check(browser_id);
  const entries = parseEntries(found?.data?.bytes.toString() ?? "{}");
  if (Object.entries(expect).some(([key, value]) => (entries.get(key) ?? null) !== value))
    throw apiError(412, "version_mismatch", "a key has changed");
  const kept = clear ? [] : [...entries].filter(([key]) => !remove.includes(key));
  if (found === undefined && Object.keys(set).length === 0) return;
  const bytes = Buffer.from(JSON.stringify({ ...Object.fromEntries(kept), ...set }));
  if (found === undefined) store.start({ browser_id: browser_id ?? null, data: bytes.toString("base64") });
  else store.putData(found, bytes);
}

function parseEntries(text: string): Map<string, unknown> {
  try {
    const entries = Object.entries(JSON.parse(text) as object);
    if (text.trimStart().startsWith("{") && entries.every(([, value]) => typeof value === "string"))
      return new Map(entries);
  } catch {
    // This is reported like any other format.
  }
  throw apiError(409, "conflict", "the session's data is not a JSON object of strings");
}
