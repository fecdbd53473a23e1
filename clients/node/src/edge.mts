/** What the edge runtime of Next.js gets in place of the package, which needs Node.js. A bundler follows only the exports in use. */
export { refusal as curfew, refusal as devices, refusal as devicesPage, refusal as protect, refusal as route, refusal as Sessions } from "./edge-refusal.mjs";

/** Next.js builds `instrumentation.js` for the edge runtime too, even if nothing runs there. */
export const configure = (): void => undefined;
