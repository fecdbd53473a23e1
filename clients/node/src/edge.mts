/**
 * Replaces the package in the Next.js edge runtime, because the package needs Node.js. Bundlers follow only the exports
 * in use.
 */
export { refusal as curfew, refusal as devices, refusal as devicesPage, refusal as protect, refusal as route, refusal as Sessions } from "./edge-refusal.mjs";

/** Next.js builds `instrumentation.js` for the edge runtime too, even if nothing runs there. */
export const configure = (): void => undefined;
