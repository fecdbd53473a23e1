/** The errors with which the fake cluster rejects a request. */
import { RequestRefused } from "../errors.js";

export function apiError(status: number, code: string, detail: string, isReplaced?: boolean | null): RequestRefused {
  return new RequestRefused(detail, { code, status, isReplaced });
}

export function unsupportedError(feature: string): RequestRefused {
  return apiError(501, "not_in_stand_in", `the fake cluster in curfew/testing has no ${feature}`);
}

/** If the fake ignored a field, a test could pass here but fail against a real node. */
export function checkFields(request: object, known: readonly string[]): void {
  const unknown = Object.entries(request).find(([name, value]) => value != null && !known.includes(name));
  if (unknown !== undefined)
    throw unsupportedError(`field ${unknown[0]} in this request; it supports ${known.join(", ")}`);
}
