/** Tells the nodes which HTTP request a write belongs to, so that a slow login can't overtake a revocation. */
import { AsyncLocalStorage, randomUUID } from "../builtins.js";

/** One request to the application. */
export class RequestScope {
  readonly startedMs = performance.now();
  /** Timers and workers can inherit a request's async context, so it applies only until the response begins. */
  hasResponded = false;
  #id: string | undefined;

  get id(): string {
    return (this.#id ??= randomUUID());
  }

  /** Returns a scope with the same ID whose age is measured from now. */
  restarted(): RequestScope {
    const scope = new RequestScope();
    scope.#id = this.id;
    return scope;
  }
}

interface Ambient {
  readonly storage: InstanceType<typeof AsyncLocalStorage<RequestScope | null>>;
  /** Set by a framework whose handlers this package can't wrap. */
  find?: () => Promise<RequestScope | null>;
}

/** Global, because bundlers load this module more than once. */
export const ambient = ((globalThis as unknown as Record<symbol, Ambient | undefined>)[Symbol.for("curfew.request")] ??=
  { storage: new AsyncLocalStorage() });

/** Returns the request whose handler is running, if any. */
export async function currentScope(): Promise<RequestScope | null> {
  const scope = ambient.storage.getStore() ?? (await ambient.find?.());
  return scope?.hasResponded === false ? scope : null;
}
