/**
 * The hook through which `curfew/testing` replaces the cluster with a fake. It is unused unless that module is
 * imported.
 */
import type { RequestScope } from "./client/request-scope.js";
import type { HttpResponse } from "./http/http.js";
import type { Clock } from "./verifier/clock.js";
import type { Core } from "./verifier/core.js";
import type { FeedListener } from "./verifier/feed/tracker.js";

export interface FakeRequest {
  readonly method: string;
  readonly path: string;
  /** The JSON-encoded body. */
  readonly body: string | undefined;
  readonly idempotencyKey?: string | undefined;
  readonly bearer?: string | undefined;
  readonly scope: RequestScope | null;
}

/** The parts of a verifier that the fake cluster updates. */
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
  /** Keeps the verifier up to date until the signal aborts. */
  addVerifier(verifier: VerifierHandle, signal: AbortSignal): void;
  addCookieName(name: string): void;
}

interface GlobalState {
  standIn?: FakeCluster;
  wasRealUsed?: true;
  /** The number of running nodes started by `startNode`. */
  realNodes?: number;
}

/** Global, because bundlers and `jest.resetModules` load this module more than once. */
export const globalState = ((globalThis as unknown as Record<symbol, GlobalState | undefined>)[
  Symbol.for("curfew.stand-in")
] ??= {});

/** Returns the fake cluster for new clients and verifiers, or `null` if they should use a real cluster. */
export function activeFakeCluster(): FakeCluster | null {
  return (globalState.realNodes ?? 0) > 0 ? null : (globalState.standIn ?? null);
}

/** Makes a later import of `curfew/testing` fail, because a verifier may already follow a real cluster. */
export function markRealClusterUsed(): void {
  globalState.wasRealUsed = true;
}
