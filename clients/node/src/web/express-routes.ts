import { SettingsError } from "../errors.js";

/** A middleware, a router or a route of Express, or a handler of a route. */
interface Layer {
  readonly handle: { readonly length: number; toString(): string; readonly stack?: readonly Layer[] };
  readonly route?: { readonly path: unknown; readonly stack: readonly Layer[] };
  /** Absent for all methods. */
  readonly method?: string;
  /** Whether a middleware is for all paths: in Express 5, and in Express 4. */
  readonly slash?: boolean;
  readonly regexp?: { readonly fast_slash?: boolean };
}

/** Express 4 has the first member, and throws at the second. */
export interface ExpressApp {
  readonly _router?: Layer["handle"];
  readonly router?: Layer["handle"];
}

/** `length` counts no parameter with a default and no rest, and Express also has `req.next`. */
const MAY_CALL_NEXT = /^[^)]*(?:=(?!>)|\.\.\.)|\b(?:next|arguments)\b/;

const guards = new WeakSet<object>();
let guardCount = 0;
/** For each application that has passed, the number of guards and layers at that time. */
const checked = new WeakMap<ExpressApp, number>();

/** Notes a middleware that `requireLogin` has made. */
export function registerGuard(guard: object): void {
  guards.add(guard);
  guardCount += 1;
}

/** Throws if a guard is behind a handler that takes no `next`. Only a new guard or layer repeats a check that has passed. */
export function assertGuardsReachable(app: ExpressApp): void {
  const layers = (app._router ?? app.router)?.stack ?? [];
  const count = guardCount + layers.length;
  if (checked.get(app) === count) return;
  checkRouter(layers);
  checked.set(app, count);
}

function checkRouter(layers: readonly Layer[]): void {
  const globalLayers = layers.filter(({ handle, slash, regexp }) => guards.has(handle) || (slash ?? regexp?.fast_slash));
  checkOrder(globalLayers, "the handler of `use`");
  for (const { handle, route } of layers) {
    if (route === undefined) checkRouter(handle.stack ?? []);
    else checkOrder(route.stack, String(route.path));
  }
}

function checkOrder(layers: readonly Layer[], location: string): void {
  if (layers.some(isUnreachableGuard)) throw new SettingsError(`requireLogin does not guard ${location}; put it before the handler`);
}

function isUnreachableGuard(layer: Layer, index: number, layers: readonly Layer[]): boolean {
  const endsRequest = ({ method, handle }: Layer): boolean =>
    (method === undefined || method === layer.method) && [1, 2].includes(handle.length) && !MAY_CALL_NEXT.test(handle.toString());
  return guards.has(layer.handle) && layers.slice(0, index).some(endsRequest);
}
