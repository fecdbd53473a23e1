/** Tells the nodes which HTTP request a write belongs to, so that a slow login can't overtake a revocation. */
import type { EventEmitter } from "node:events";
import { AsyncLocalStorage, randomUUID, sleep, Socket } from "../builtins.js";

/** One request to the application. */
export class RequestScope {
  readonly startedMs = performance.now();
  /** Timers and workers can inherit a request's async context, so it applies only until the response begins. */
  hasResponded = false;
  #id: string | undefined;
  /** Settles when the writes that only the async context attributes to this request have returned. */
  #ambientWrites: Promise<unknown> | undefined;

  get id(): string {
    return (this.#id ??= randomUUID());
  }

  /**
   * A pool can also start a waiting callback in the context of the request that releases a connection. That shows when
   * the callback responds, so the other request then gives up the ID that the callback has used.
   */
  beginResponse(): void {
    this.hasResponded = true;
    const current = ambient.storage.getStore();
    if (current && current !== this) current.disownWrites();
  }

  disownWrites(): void {
    this.#id = undefined;
  }

  trackAmbientWrite(write: Promise<unknown>): void {
    this.#ambientWrites = Promise.allSettled([this.#ambientWrites, write]).then(() => sleep(0));
  }

  /** Waits until any callback that borrowed this request's context has had its turn to respond. */
  async settle(): Promise<this> {
    await this.#ambientWrites;
    return this;
  }

  /** Returns a scope with the same ID whose age is measured from now. */
  restarted(): RequestScope {
    const scope = new RequestScope();
    scope.#id = this.id;
    return scope;
  }
}

type Emit = (name: string | symbol, ...values: unknown[]) => boolean;

interface Ambient {
  readonly storage: InstanceType<typeof AsyncLocalStorage<RequestScope | null>>;
  /** Set by a framework whose handlers this package can't wrap. */
  find?: () => Promise<RequestScope | null>;
}

/** Global, because bundlers load this module more than once. */
export const ambient = ((globalThis as unknown as Record<symbol, Ambient | undefined>)[Symbol.for("curfew.request")] ??=
  createAmbient());

/**
 * A pooled connection keeps the async context of the request that opened it, and runs the callbacks of other requests
 * in that context. A login in flight would then take their revocations for its own, so socket events have no request.
 */
function createAmbient(): Ambient {
  const storage = new AsyncLocalStorage<RequestScope | null>();
  const parent = Object.getPrototypeOf(Socket.prototype) as EventEmitter;
  const own = Object.getOwnPropertyDescriptor(Socket.prototype, "emit")?.value as Emit | undefined;
  Socket.prototype.emit = function (this: EventEmitter, ...event: Parameters<Emit>): boolean {
    const emit = (): boolean => (own ? own.apply(this, event) : parent.emit.apply(this, event));
    return storage.getStore() ? storage.run(null, emit) : emit();
  };
  return { storage };
}

/** Returns the request whose handler is running, if any. */
export async function currentScope(): Promise<RequestScope | null> {
  const scope = ambient.storage.getStore() ?? (await ambient.find?.());
  return scope?.hasResponded === false ? scope : null;
}
