/** The fake cluster's revocations and changes by selector, which a request that is in flight can't overtake. */
import type { SessionShape } from "../client/api.js";
import type { RequestScope } from "../client/request-scope.js";
import type { Selector } from "../client/selector.js";
import { RequestRefused } from "../errors.js";

const RETENTION_MS = 300_000;

type Selected = Pick<SessionShape, "user_id" | "tags">;

export class Operations {
  #recent: { selector: Selector; scope: RequestScope | null; atMs: number }[] = [];

  record(selector: Selector, scope: RequestScope | null): void {
    const atMs = performance.now();
    this.#recent = [...this.#recent.filter((old) => atMs - old.atMs < RETENTION_MS), { selector, scope, atMs }];
  }

  /** Throws if another request's operation has selected such a session since this request began. */
  check(session: Selected, scope: RequestScope | null): void {
    const overlaps = this.#recent.filter(
      (each) => scope !== null && each.scope?.id !== scope.id && each.atMs > scope.startedMs,
    );
    if (overlaps.some(({ selector }) => matches(selector, session))) {
      const detail = "the sessions were revoked or changed after this request began; try again";
      throw new RequestRefused(detail, { code: "request_superseded", status: 409 });
    }
  }

  clear(): void {
    this.#recent = [];
  }
}

/** Ignores `except_session_id`. */
export function matches({ user_id, tag }: Selector, session: Selected): boolean {
  return (user_id == null || user_id === session.user_id) && (tag == null || session.tags?.includes(tag) === true);
}
