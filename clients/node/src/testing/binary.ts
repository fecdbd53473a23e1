import { SettingsError } from "../errors.js";
import { createRequire, fs, path } from "./builtins.js";

const PLATFORM_PACKAGE = `curfew-server-${process.platform}-${process.arch}`;

/** Locates `curfew` by checking the option, `CURFEW_BIN`, the `curfew-server` package, and `PATH`, in that order. */
export function findBinary(option: string | undefined): string {
  if (process.platform === "win32") throw new SettingsError("a node does not run on Windows; run the tests in WSL");
  const configured = option ?? (process.env.CURFEW_BIN === "" ? undefined : process.env.CURFEW_BIN);
  const found = configured === undefined ? (fromPackage() ?? which("curfew")) : which(configured);
  if (found !== undefined) return found;
  if (configured !== undefined)
    throw new SettingsError(`${option === undefined ? "CURFEW_BIN" : "`program`"} is not an executable: ${configured}`);
  throw new SettingsError(
    `the curfew binary is missing. Run \`npm install --save-dev ./${PLATFORM_PACKAGE}-*.tgz\` with the package from a release ` +
      "(see Curfew's docs/run/install.md), or set CURFEW_BIN to the path of the binary",
  );
}

/** A project that installs from a tarball has only the platform-specific package. */
function fromPackage(): string | undefined {
  const load = createRequire(path.resolve("package.json"));
  for (const name of [PLATFORM_PACKAGE, "curfew-server"]) {
    try {
      return (load(name) as { findProgram: () => string }).findProgram();
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== "MODULE_NOT_FOUND") throw error;
    }
  }
  return undefined;
}

function which(name: string): string | undefined {
  const directories = name.includes("/")
    ? ["."]
    : (process.env.PATH ?? "").split(path.delimiter).filter((directory) => directory !== "");
  return directories.map((directory) => path.resolve(directory, name)).find(isExecutable);
}

function isExecutable(file: string): boolean {
  try {
    fs.accessSync(file, fs.constants.X_OK);
    return fs.statSync(file).isFile();
  } catch {
    return false;
  }
}
