"""Generates Go, Python, and TypeScript clients with openapi-generator, and runs a login with each over TLS."""

import shutil
import sys
from pathlib import Path

from servers import ROOT, Nodes, run, run_checks

DOCUMENT = ROOT / "docs/reference/openapi.json"
GENERATOR = ["java", "-XX:TieredStopAtLevel=1", "-jar", f"{ROOT}/target/openapi-generator/openapi-generator-cli.jar"]
NODE_MODULES = ROOT / "clients/node/node_modules"
PYTHON = ROOT / "target/openapi-python/bin/python"
PROGRAMS = {"go": "login/main.go", "python": "login.py", "typescript-fetch": "login.ts"}
EXPECTED_OUTPUT = ["ada active admin", "revoked 1", "401 session_revoked"]


def generate(folder: Path) -> None:
    for language, program in PROGRAMS.items():
        run([*GENERATOR, "generate", "-i", DOCUMENT, "-g", language, "-o", language], folder)
        destination = folder / language / program
        destination.parent.mkdir(exist_ok=True)
        shutil.copy(ROOT / "cluster-tests/interop/openapi" / destination.name, destination)


def expect_login(site: Nodes, project: Path, *command: str | Path) -> None:
    """The nodes aren't at the document's default URL, so a client that ignores its configured host fails."""
    ca_file = str(site.folder / site.variables["CURFEW_CA_FILE"])
    settings = {"CURFEW_URL": site.urls[0], "SSL_CERT_FILE": ca_file, "NODE_EXTRA_CA_CERTS": ca_file}
    output = run(command, project, site.variables | settings)
    assert output.splitlines() == EXPECTED_OUTPUT, output


def go_client(site: Nodes) -> None:
    project = site.folder / "go"
    run(["go", "build", "-mod=mod", "-o", "login/login", "./login"], project)
    expect_login(site, project, "login/login")


def python_client(site: Nodes) -> None:
    project = site.folder / "python"
    run([PYTHON, "-m", "mypy", "--config-file=", "--strict", "--follow-imports=silent", "login.py"], project)
    expect_login(site, project, PYTHON, "login.py")


def typescript_client(site: Nodes) -> None:
    project = site.folder / "typescript-fetch"
    options = ["--strict", "--skipLibCheck", "--target", "es2022", "--module", "commonjs", "--types", "node"]
    run([NODE_MODULES / ".bin/tsc", *options, "--typeRoots", NODE_MODULES / "@types", "login.ts"], project)
    expect_login(site, project, "node", "login.js")


if __name__ == "__main__":
    sys.exit(run_checks(__doc__, [go_client, python_client, typescript_client], generate, Nodes))
