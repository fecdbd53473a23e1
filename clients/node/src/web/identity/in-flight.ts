import { Unavailable } from "../../errors.js";
import type { Login } from "./login.js";

const SWEEP_INTERVAL_MS = 1000;

/** Keeps the JWTs of slow handlers current, with one timer for all requests. */
export class InFlightRequests {
  readonly #requests = new Set<InFlightRequest>();
  readonly #renewIfDue: (login: Login) => Promise<void>;
  #timer: NodeJS.Timeout | undefined;

  constructor(renewIfDue: (login: Login) => Promise<void>) {
    this.#renewIfDue = renewIfDue;
  }

  add(request: InFlightRequest): void {
    this.#requests.add(request);
    if (this.#timer !== undefined) return;
    this.#timer = setInterval(this.#sweep, SWEEP_INTERVAL_MS);
    // In some runtimes, a timer is a number.
    (this.#timer as Partial<NodeJS.Timeout>).unref?.();
  }

  delete(request: InFlightRequest): void {
    this.#requests.delete(request);
  }

  clear(): void {
    this.#requests.clear();
    clearInterval(this.#timer);
    this.#timer = undefined;
  }

  readonly #sweep = (): void => {
    for (const request of this.#requests) {
      const { login, deadlineMs } = request;
      if (performance.now() >= deadlineMs) this.delete(request);
      else if (login !== null) {
        this.#renewIfDue(login).catch((error: unknown) => {
          if (!(error instanceof Unavailable) && request.login === login) request.login = null;
        });
      }
    }
    if (this.#requests.size === 0) this.clear();
  };
}

export interface InFlightRequest {
  readonly owner: InFlightRequests;
  login: Login | null;
  /** When to give up on the handler, by `performance.now()`. */
  deadlineMs: number;
}
