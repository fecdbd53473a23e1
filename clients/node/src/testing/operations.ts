/** The fake cluster's revocations and changes by selector, which a request that is in flight can't overtake. */
import type { ChangeRequest, SessionShape } from "../client/api.js";
import type { RequestScope } from "../client/request-scope.js";
import type { Selector } from "../client/selector.js";
import { apiError } from "./requests.js";

const RETENTION_MS = 300_000;

type Selected = Pick<SessionShape, "session_id" | "user_id" | "tags">;

export class Operations {
  #recent: { selector: Selector; scope: RequestScope | null; change: ChangeRequest | undefined; atMs: number }[] = [];

  /** Without `change`, the operation is a revocation. */
  record(selector: Selector, scope: RequestScope | null, change?: ChangeRequest): void {
    const atMs = performance.now();
    const kept = this.#recent.filter((old) => atMs - old.atMs < RETENTION_MS);
    this.#recent = [...kept, { selector, scope, change, atMs }];
  }

  /** Returns other requests' changes to such a session since this request began. Throws if one of them revoked it. */
  changesSince(scope: RequestScope | null, session: Selected): ChangeRequest[] {
    return this.#recent
      .filter((each) => scope !== null && each.scope?.id !== scope.id && each.atMs > scope.startedMs)
      .filter(({ selector }) => matches(selector, session))
      .flatMap(({ selector, change }) => {
        if (change !== undefined) return selector.except_session_id === session.session_id ? [] : change;
        throw apiError(409, "request_superseded", "the sessions were revoked after this request began");
      });
  }

  clear(): void {
    this.#recent = [];
  }
}

/** Ignores `except_session_id`. */
export function matches({ user_id, tag }: Selector, session: Selected): boolean {
  return (user_id == null || user_id === session.user_id) && (tag == null || session.tags?.includes(tag) === true);
}
