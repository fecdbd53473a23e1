import { SettingsError } from "../errors.js";
import { readList } from "./cookies/cross-site.js";

/** Returns the test for the `passivePaths` setting. Throws `SettingsError` if the setting is invalid. */
export function matchPassivePaths(setting: unknown = []): (path: string | undefined) => boolean {
  const patterns = readList("passivePaths", setting);
  const invalid = patterns.find((pattern) => !/^\/[^?#*]*\*?$/.test(pattern));
  if (invalid !== undefined)
    throw new SettingsError(`passivePaths: ${JSON.stringify(invalid)} is not a path; use the form /poll or /poll/*`);
  return (path = "") =>
    patterns.some((pattern) => (pattern.endsWith("*") ? path.startsWith(pattern.slice(0, -1)) : path === pattern));
}
