"use strict";
const { existsSync } = require("node:fs");
const { join } = require("node:path");

/** The reason that no binary is available for this machine, or `null`. */
function whyUnsupported() {
  const { platform, arch } = process;
  if (platform === "win32") return "Curfew does not run on Windows; run this command in WSL";
  if (!["linux", "darwin"].includes(platform) || !["x64", "arm64"].includes(arch)) {
    return `Curfew has programs for Linux and macOS on x64 and arm64, not for ${platform} on ${arch}`;
  }
  const { header } = /** @type {{ header: { glibcVersionRuntime?: string } }} */ (process.report.getReport());
  if (platform === "linux" && header.glibcVersionRuntime === undefined) {
    return "the curfew binary needs glibc, which Alpine and other systems with musl lack; use Debian, or Curfew's container image";
  }
  return null;
}

/** Returns the path of the binary, or throws an error that explains why there is none. */
function findProgram() {
  const name = `curfew-server-${process.platform}-${process.arch}`;
  const own = join(__dirname, "curfew");
  if (existsSync(own)) return own;
  try {
    return require.resolve(`${name}/curfew`);
  } catch (cause) {
    throw new Error(whyUnsupported() ?? `the package ${name} is missing; run \`npm install --save-dev ./${name}-*.tgz\` with that file of the release`, { cause });
  }
}

module.exports = { findProgram, whyUnsupported };
