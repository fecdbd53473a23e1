import type { ChangeSessionsRequest } from "./api.js";
import { checkOptions } from "../options.js";

const CRITERIA = ["user_id", "tag", "provider"] as const;
const FIELDS = [...CRITERIA, "application", "all_applications", "issued_before", "except_session_id"] as const;

/** Selects the sessions that match all of its fields. It requires `user_id`, `tag`, or `provider`. */
export type Selector = Pick<ChangeSessionsRequest, (typeof FIELDS)[number]>;

/** Throws if one criterion is set and another has no value, because a node would then select more sessions. */
export function checkSelector(selector: Selector): void {
  const missing = CRITERIA.find((name) => name in selector && selector[name] == null);
  if (missing !== undefined && CRITERIA.some((name) => selector[name] != null))
    throw new TypeError(`${missing} has no value; to select sessions regardless of it, omit the field`);
}

export function toSelector(method: string, sessions: string | Selector): Selector {
  if (typeof sessions === "string") return { user_id: sessions };
  checkOptions(method, sessions, FIELDS);
  checkSelector(sessions);
  return sessions;
}

/** Whether a node may delay its response, to confirm the write or to work through many sessions. */
export function mayWait({ confirm, tag, provider }: Selector & { confirm?: string | null | undefined }): boolean {
  return confirm === "everywhere" || (tag ?? provider) != null;
}
