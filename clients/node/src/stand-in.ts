/**
 * The hook through which `curfew/testing` replaces the cluster with a fake. It is unused unless that module is
 * imported.
 */
import type { HttpResponse } from "./http/http.js";
import type { Clock } from "./verifier/clock.js";
import type { Core } from "./verifier/core.js";
import type { FeedListener } from "./verifier/feed/tracker.js";

/** A call of the HTTP API. */
export interface FakeRequest {
  readonly method: string;
  readonly path: string;
  /** JSON. */
  readonly body: string | undefined;
  readonly bearer?: string | undefined;
}

/** A verifier, as the stand-in feeds it. */
export interface VerifierHandle {
  readonly core: Core;
  readonly watches: FeedListener;
  readonly issuers: readonly string[];
  readonly audience: string;
  readonly onChange: () => void;
}

export interface FakeCluster {
  readonly clock: Clock;
  respond(call: FakeRequest): HttpResponse;
  /** Feeds the verifier until the signal aborts. */
  addVerifier(verifier: VerifierHandle, signal: AbortSignal): void;
  addCookieName(name: string): void;
}

interface GlobalState {
  standIn?: FakeCluster;
  wasRealUsed?: true;
  /** How many nodes of `startNode` are not stopped yet. */
  realNodes?: number;
}

/** Global, because bundlers and `jest.resetModules` load this module more than once. */
export const globalState = ((globalThis as unknown as Record<symbol, GlobalState | undefined>)[Symbol.for("curfew.stand-in")] ??= {});

/** The stand-in for a client or a verifier that is made now. */
export function activeFakeCluster(): FakeCluster | null {
  return (globalState.realNodes ?? 0) > 0 ? null : (globalState.standIn ?? null);
}

/** After this, it is too late for a stand-in: a verifier may follow a real cluster. */
export function markRealClusterUsed(): void {
  globalState.wasRealUsed = true;
}
