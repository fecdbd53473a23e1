/** Fails edge runtime builds. The module name serves as the error message. */
// @ts-expect-error -- No such module exists.
import advice from "Curfew needs the Node.js runtime. Rename middleware.js to proxy.js, and remove runtime = edge from your routes";

export const unsupported = (): unknown => advice;
