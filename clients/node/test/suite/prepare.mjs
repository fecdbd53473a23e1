// Installs the package and the applications into build/suite. If a framework is specified, also builds that
// application.
import { execFileSync } from "node:child_process";
import { cpSync, mkdirSync, rmSync, writeFileSync } from "node:fs";
import { resolve } from "node:path";

const BUILDS = { next: "next/dist/bin/next", sveltekit: "vite/bin/vite.js" };
const [name = "plain"] = process.argv.slice(2);
const folder = `build/suite/${name}`;
const node = (program, args, cwd) =>
  execFileSync(process.execPath, [resolve("node_modules", program), ...args], { cwd, stdio: "inherit" });

rmSync(folder, { recursive: true, force: true });
mkdirSync(folder, { recursive: true });
cpSync("test/suite", folder, { recursive: true });
writeFileSync(`${folder}/package.json`, '{ "type": "module" }');
cpSync("package.json", `${folder}/node_modules/curfew/package.json`);
node("@typescript/native/bin/tsc", [
  "-p",
  "tsconfig.build.json",
  "--noCheck",
  "--declaration",
  "false",
  "--stripInternal",
  "false",
  "--outDir",
  `${folder}/node_modules/curfew/dist`,
]);
if (name in BUILDS) {
  writeFileSync(`${folder}/${name}/package.json`, '{ "type": "module" }');
  node(BUILDS[name], ["build"], `${folder}/${name}`);
}
