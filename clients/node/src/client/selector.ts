import type { ChangeSessionsRequest } from "./api.js";
import { checkOptions } from "../options.js";

const FILTERS = ["user_id", "tag", "provider", "application", "issued_before", "except_session_id"] as const;
const FIELDS = [...FILTERS, "all_applications"] as const;
const CRITERIA = [...FILTERS, "session_id", "session_token", "session_jwt", "browser_id"];
export const LOGIN_CRITERIA = ["sessions_per_user_tag"];

/** Selects the sessions that match all of its fields. It requires `user_id`, `tag`, or `provider`. */
export type Selector = Pick<ChangeSessionsRequest, (typeof FIELDS)[number]>;

/** Throws if a criterion has no value in JSON, because a request without it would select more sessions. */
export function checkSelector(selector: object, criteria = CRITERIA): void {
  const sent = JSON.parse(JSON.stringify(selector)) as Record<string, unknown>;
  const missing = criteria.find((name) => name in selector && (sent[name] ?? "") === "");
  if (missing !== undefined)
    throw new TypeError(`${missing} has no value; to select sessions regardless of it, omit the field`);
}

export function toSelector(method: string, sessions: string | Selector): Selector {
  const selector = typeof sessions === "string" ? { user_id: sessions } : sessions;
  checkOptions(method, selector, FIELDS);
  checkSelector(selector);
  return selector;
}

/** Whether a node may delay its response, to confirm the write or to work through many sessions. */
export function mayWait({ confirm, tag, provider }: Selector & { confirm?: string | null | undefined }): boolean {
  return confirm === "everywhere" || (tag ?? provider) != null;
}
