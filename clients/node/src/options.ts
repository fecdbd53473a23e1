/** Throws unless `options` is an object with only the listed fields, because an ignored option can weaken a call. */
export function checkOptions(method: string, options: unknown, names: readonly string[], hint = ""): void {
  const isObject = typeof options === "object" && options !== null && !Array.isArray(options);
  const unknown = isObject
    ? Object.entries(options).find(([name, value]) => value !== undefined && !names.includes(name))
    : undefined;
  if (isObject && unknown === undefined) return;
  const problem = unknown === undefined ? "" : `; it has no option ${unknown[0]}`;
  throw new TypeError(`${method} takes only { ${names.join(", ")} }${problem}${hint}`);
}
