/**
 * The hook through which `curfew/testing` replaces the cluster with a fake. It is unused unless that module is
 * imported.
 */
import type { HttpResponse } from "./http/http.js";
import type { Clock } from "./verifier/clock.js";
import type { Core } from "./verifier/core.js";
import type { News } from "./verifier/feed/tracker.js";

/** A call of the HTTP API. */
export interface StandInCall {
  readonly method: string;
  readonly path: string;
  /** JSON. */
  readonly body: string | undefined;
  readonly bearer?: string | undefined;
}

/** A verifier, as the stand-in feeds it. */
export interface FedVerifier {
  readonly core: Core;
  readonly watches: News;
  readonly issuers: readonly string[];
  readonly audience: string;
  readonly changed: () => void;
}

export interface StandIn {
  readonly clock: Clock;
  respond(call: StandInCall): HttpResponse;
  /** Feeds the verifier until the signal aborts. */
  addVerifier(verifier: FedVerifier, signal: AbortSignal): void;
  addCookieName(name: string): void;
}

interface Slot {
  standIn?: StandIn;
  wasRealUsed?: true;
  /** How many nodes of `startNode` are not stopped yet. */
  realNodes?: number;
}

/** Global, because bundlers and `jest.resetModules` load this module more than once. */
export const slot = ((globalThis as unknown as Record<symbol, Slot | undefined>)[Symbol.for("curfew.stand-in")] ??= {});

/** The stand-in for a client or a verifier that is made now. */
export function standIn(): StandIn | null {
  return (slot.realNodes ?? 0) > 0 ? null : (slot.standIn ?? null);
}

/** After this, it is too late for a stand-in: a verifier may follow a real cluster. */
export function noteRealUse(): void {
  slot.wasRealUsed = true;
}
