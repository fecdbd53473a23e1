/**
 * Replaces the package in the Next.js edge runtime, because the package needs Node.js. Bundlers follow only the exports
 * in use.
 */
export {
  unsupported as curfew,
  unsupported as devices,
  unsupported as devicesPage,
  unsupported as protect,
  unsupported as route,
  unsupported as Sessions,
} from "./edge-unsupported.mjs";

/** Next.js builds `instrumentation.js` for the edge runtime too, even if nothing runs there. */
export const configure = (): void => undefined;
