/** Tells the nodes which HTTP request a write belongs to, so that a slow login can't overtake a revocation. */
import type { EventEmitter } from "node:events";
import { AsyncLocalStorage, randomUUID, sleep, Socket } from "../builtins.js";

/** One request to the application. */
export class RequestScope {
  readonly startedMs = performance.now();
  /** Timers and workers can inherit a request's async context, so it applies only until the response begins. */
  hasResponded = false;
  /** The number of writes that the request has sent. */
  writeCount = 0;
  /** Whether one of those writes can revoke a session. */
  mayHaveRevoked = false;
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

type Storage = InstanceType<typeof AsyncLocalStorage<RequestScope | null>>;
type Emit = (this: EventEmitter, name: string | symbol, ...values: unknown[]) => boolean;

interface Ambient {
  readonly storage: Storage;
  /** Set by a framework whose handlers this package can't wrap. */
  find?: () => Promise<RequestScope | null>;
}

const SHARED = Symbol.for("curfew.request");

/** Global, because bundlers load this module more than once. */
export const ambient = ((globalThis as Record<symbol, Ambient | undefined>)[SHARED] ??= { storage: sharedStorage() });

/**
 * A pooled connection keeps the async context of the request that opened it, and runs the callbacks of other requests
 * in that context. A login in flight would then take their revocations for its own, so socket events have no request.
 *
 * Each of Jest's sandboxes has its own globals, but all share `Socket`, where a wrapper keeps its sandbox in memory.
 * The process therefore has one wrapper, and one storage that is kept alongside it.
 */
function sharedStorage(): Storage {
  const prototype = Socket.prototype as { emit: Emit; [SHARED]?: Storage };
  if (prototype[SHARED] !== undefined) return prototype[SHARED];
  const storage = new AsyncLocalStorage<RequestScope | null>();
  const parent = Object.getPrototypeOf(prototype) as { emit: Emit };
  const own = Object.getOwnPropertyDescriptor(prototype, "emit")?.value as Emit | undefined;
  Object.defineProperty(prototype, SHARED, { value: storage });
  prototype.emit = function (...event) {
    const emit = own ?? parent.emit;
    return storage.getStore() ? storage.run(null, () => emit.apply(this, event)) : emit.apply(this, event);
  };
  return storage;
}

/** Returns the request whose handler is running, if any. */
export async function currentScope(): Promise<RequestScope | null> {
  const scope = ambient.storage.getStore() ?? (await ambient.find?.());
  return scope?.hasResponded === false ? scope : null;
}
