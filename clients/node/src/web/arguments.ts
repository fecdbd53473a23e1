/**
 * Throws unless `given` is an object with only the fields in `names`. Otherwise `logoutEverywhere("bob")` would log out
 * the caller.
 */
export function checkMembers(method: string, given: unknown, names: readonly string[]): void {
  const isObject = typeof given === "object" && given !== null && !Array.isArray(given);
  if (isObject && Object.entries(given).every(([name, value]) => value === undefined || names.includes(name))) return;
  const takes = names.length === 0 ? "no argument" : `only { ${names.join(", ")} }`;
  throw new TypeError(`${method} takes ${takes}, and acts for the user of this request; for another user, use a Client`);
}
