import { SettingsError } from "../errors.js";

/** An entry in an Express stack: middleware, a router, a route, or a route handler. */
interface Layer {
  readonly handle: { readonly length: number; toString(): string; readonly stack?: readonly Layer[] };
  readonly route?: { readonly path: unknown; readonly stack: readonly Layer[] };
  /** Absent if the layer matches every method. */
  readonly method?: string;
  /** Whether the layer matches every path. Express 4 uses `regexp.fast_slash` instead. */
  readonly slash?: boolean;
  readonly regexp?: { readonly fast_slash?: boolean };
}

/** Check `_router` first, because reading `router` throws in Express 4. */
export interface ExpressApp {
  readonly _router?: Layer["handle"];
  readonly router?: Layer["handle"];
}

/** `Function.length` excludes default and rest parameters, and a handler can also use `req.next`. */
const MAY_CALL_NEXT = /^[^)]*(?:=(?!>)|\.\.\.)|\b(?:next|arguments)\b/;

const guards = new WeakSet<object>();
let guardCount = 0;
/** The number of guards and layers when each application last passed the check. */
const checked = new WeakMap<ExpressApp, number>();

export function registerGuard(guard: object): void {
  guards.add(guard);
  guardCount += 1;
}

/** Throws if a guard follows a handler that never calls `next`. Success is cached until a guard or layer is added. */
export function assertGuardsReachable(app: ExpressApp): void {
  const layers = (app._router ?? app.router)?.stack ?? [];
  const count = guardCount + layers.length;
  if (checked.get(app) === count) return;
  checkRouter(layers);
  checked.set(app, count);
}

function checkRouter(layers: readonly Layer[]): void {
  const isGlobal = ({ handle, slash, regexp }: Layer): unknown => guards.has(handle) || (slash ?? regexp?.fast_slash);
  checkOrder(layers.filter(isGlobal), "the handler of `use`");
  for (const { handle, route } of layers) {
    if (route === undefined) checkRouter(handle.stack ?? []);
    else checkOrder(route.stack, String(route.path));
  }
}

function checkOrder(layers: readonly Layer[], location: string): void {
  if (layers.some(isUnreachableGuard))
    throw new SettingsError(`requireLogin does not guard ${location}; put it before the handler`);
}

function isUnreachableGuard(layer: Layer, index: number, layers: readonly Layer[]): boolean {
  const endsRequest = ({ method, handle }: Layer): boolean =>
    (method === undefined || method === layer.method) &&
    [1, 2].includes(handle.length) &&
    !MAY_CALL_NEXT.test(handle.toString());
  return guards.has(layer.handle) && layers.slice(0, index).some(endsRequest);
}
