"""Runs the Node.js and Python samples of /docs in empty directories, with only the commands that each sample lists."""

import json
import re
import shlex
import ssl
import sys
from urllib.request import HTTPSHandler, ProxyHandler, build_opener

from servers import ROOT, Nodes, run, run_checks

LOGIN = "post /v1/sessions"
# The output of each sample for a user who has two sessions.
EXPECTED_OUTPUT = {
    LOGIN: r"ses_\S+ cft_\S+ eyJ\S+",
    "post /v1/sessions/authenticate": r"ada eyJ\S+",
    "post /v1/sessions/refresh": r"eyJ\S+ cft_\S+",
    "post /v1/sessions/revoke": r"Sessions revoked: 1\nOther sessions revoked: 1",
    "get /v1/sessions/{session_id}": r".*user_id.{3,4}ada.*",
    "patch /v1/sessions/{session_id}": r"cft_\S+",
    "delete /v1/sessions/{session_id}": r"Sessions revoked: 1",
    "get /v1/users/{user_id}/sessions": r"ses_\S+\nses_\S+",
}


def load_samples(site: Nodes, label: str) -> dict[str, str]:
    context = ssl.create_default_context(cafile=site.folder / site.variables["CURFEW_CA_FILE"])
    with build_opener(ProxyHandler({}), HTTPSHandler(context=context)).open(f"{site.urls[0]}/openapi.json") as response:
        paths = json.load(response)["paths"]
    return {
        f"{method} {path}": sample["source"]
        for path, operations in paths.items()
        for method, operation in operations.items()
        for sample in operation["x-codeSamples"]
        if sample["label"] == label
    }


def run_samples(site: Nodes, label: str) -> None:
    samples = load_samples(site, label)
    assert samples.keys() == EXPECTED_OUTPUT.keys(), samples.keys()
    project = site.folder / label
    project.mkdir()
    variables = {
        "CURFEW_API_KEY": site.variables["CURFEW_API_KEY"],
        "CURFEW_CA_FILE": str(site.folder / site.variables["CURFEW_CA_FILE"]),
        "NODE_PATH": "",
        "PYTHONPATH": "",
    }
    # A reader may start with any sample, so all of them must have the same instructions.
    [(install, start)] = {tuple(re.findall(r"^(?://|#) {3}(.+)", source, re.MULTILINE)) for source in samples.values()}
    [file_name] = re.findall(r"save this code as (\S+),", samples[LOGIN])
    run(["bash", "-ec", install.replace("/path/to/curfew", shlex.quote(str(ROOT)))], project, variables)

    def execute(source: str) -> str:
        (project / file_name).write_text(source)
        return run(["bash", "-ec", start], project, variables).strip()

    for operation, source in samples.items():
        site.curfew("session", "revoke", "--user", "ada")
        execute(samples[LOGIN])
        session_id, token, _ = execute(samples[LOGIN]).split()
        output = execute(re.sub(r'"ses_\w+"', f'"{session_id}"', source).replace("cft_...", token))
        assert re.fullmatch(EXPECTED_OUTPUT[operation], output, re.DOTALL), f"{operation} printed: {output}"


def node_samples(site: Nodes) -> None:
    run_samples(site, "Node.js")


def python_samples(site: Nodes) -> None:
    run_samples(site, "Python")


if __name__ == "__main__":
    sys.exit(run_checks(__doc__, [node_samples, python_samples], lambda _: None, Nodes))
