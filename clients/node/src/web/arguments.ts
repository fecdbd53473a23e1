/**
 * Throws unless `options` is an object with only the listed fields. Otherwise `logoutEverywhere("bob")` would log out
 * the caller.
 */
export function checkOptions(method: string, options: unknown, names: readonly string[]): void {
  const isObject = typeof options === "object" && options !== null && !Array.isArray(options);
  if (isObject && Object.entries(options).every(([name, value]) => value === undefined || names.includes(name))) return;
  const expected = names.length === 0 ? "no argument" : `only { ${names.join(", ")} }`;
  throw new TypeError(
    `${method} takes ${expected}, and acts for the user of this request; for another user, use a Client`,
  );
}
