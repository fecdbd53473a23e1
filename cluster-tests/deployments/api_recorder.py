"""Runs the examples of the API reference against real nodes, and keeps their responses."""

import json
import os
import re
import secrets
import subprocess
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from chart import Document
from commands import eventually, run
from container import BINARY

ROOT_KEY = "the-root-api-key-for-the-recorded-examples"
LIST_ITEMS_MAX = 2
SECRET = re.compile(r"\b(cf[a-z]_|whsec_|eyJ)[-\w.+/=]{20,}|(-----BEGIN [A-Z ]+-----)[^-]+-----END [A-Z ]+-----")


class Recorder:
    def __init__(self, directory: Path, cleanup: ExitStack) -> None:
        self.directory, self.cleanup = directory, cleanup
        self.responses: Document = {}
        # The actual value of each placeholder in the examples.
        self.values: dict[str, str] = {}
        self.document: Document = {}
        self.cluster_secret = secrets.token_hex(32)

    def start_node(self, name: str, *flags: str, **settings: str) -> subprocess.Popen[bytes]:
        environment = {f"CURFEW__{setting.upper()}": value for setting, value in settings.items()}
        environment |= {"CURFEW_ROOT_KEY": ROOT_KEY, "CURFEW_CLUSTER_SECRET": self.cluster_secret}
        command = [BINARY, "serve", "--data-dir", name, *flags]
        node = subprocess.Popen(
            command, cwd=self.directory, env=environment | {"CURFEW__LOG__LEVEL": "warn"}, stdout=subprocess.DEVNULL
        )
        self.cleanup.callback(stop, node)
        return node

    def curl(self, command: str, options: str = "") -> Any:
        """Runs a command from the reference, with its placeholders filled in."""
        for placeholder, value in self.values.items():
            command = command.replace(placeholder, value)
        environment = {"PATH": os.environ["PATH"], "CURFEW_API_KEY": ROOT_KEY}
        script = f"{command} --disable --silent --show-error --fail-with-body --insecure {options}"
        return json.loads(run("bash", "-uc", script, env=environment, cwd=self.directory))

    def send(self, method: str, url: str, body: Document | None = None) -> Any:
        data = "" if body is None else f"--json '{json.dumps(body)}'"
        return eventually(self.curl, f'curl -X {method} "{url}" -H "Authorization: Bearer $CURFEW_API_KEY" {data}')

    def samples(self, operation: str) -> dict[str, str]:
        method, path = operation.split()
        return {
            sample["label"]: sample["source"]
            for sample in self.document["paths"][path][method.lower()]["x-codeSamples"]
        }

    def record(self, *operations: str, options: str = "") -> Any:
        """Runs each operation's example until it succeeds, and returns the last response."""
        for operation in operations:
            response = eventually(self.curl, self.samples(operation)["curl"], options)
            self.keep(operation, response)
        return response

    def keep(self, operation: str, response: Any) -> None:
        text = SECRET.sub(lambda match: (match[1] or match[2]) + "...", json.dumps(shorten(response)))
        for placeholder, value in self.values.items():
            if placeholder.startswith(("ses_", "https://")):
                text = text.replace(value, placeholder)
        self.responses[operation] = json.loads(text.replace(str(self.directory), "/var/lib"))


def stop(node: subprocess.Popen[bytes]) -> None:
    node.kill()
    node.wait()


def shorten(value: Any) -> Any:
    """Keeps the first objects of each list."""
    if isinstance(value, dict):
        return {name: shorten(field) for name, field in value.items()}
    if isinstance(value, list) and value and isinstance(value[0], dict):
        return [shorten(item) for item in value[:LIST_ITEMS_MAX]]
    return value


def differences(old: Any, new: Any, path: str, optional: set[str]) -> list[str]:
    """Compares field names and types. A null, an empty list, or an omitted optional field matches anything."""
    if isinstance(old, dict) and isinstance(new, dict):
        renamed = [f"{path}.{name}" for name in (old.keys() ^ new.keys()) - optional]
        return renamed + [
            item
            for name in old.keys() & new.keys()
            for item in differences(old[name], new[name], f"{path}.{name}", optional)
        ]
    if isinstance(old, list) and isinstance(new, list):
        return differences(old[0], new[0], f"{path}[0]", optional) if old and new else []
    kinds = {float if type(value) is int else type(value) for value in (old, new)}
    return [] if len(kinds) == 1 or type(None) in kinds else [path]
