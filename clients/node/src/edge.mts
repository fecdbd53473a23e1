/**
 * What the edge runtime of Next.js gets in place of the package, which needs Node.js. The build fails at this import, and shows
 * its text.
 */
// @ts-expect-error -- No such module exists.
export { configure, curfew, devices, protect, route, Sessions } from "Curfew needs the Node.js runtime. Rename middleware.js to proxy.js, remove runtime = edge, and in instrumentation.js import it only if NEXT_RUNTIME is nodejs";
