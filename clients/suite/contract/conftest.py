"""The real node and the fakes. Each is a function that returns a response's body, or an error's code and status."""

import dataclasses
import json
import os
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from curfew import Client, CurfewError
from curfew.testing import StandIn, start_node

from servers import ROOT, Server, free_ports
from wire import Exchange

from .api import Request
from .transcript import REFUSED, Target

RUST_APPLICATION = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "debug/examples/sessions_suite"


@pytest.fixture(scope="session")
def real() -> Iterator[Target]:
    with start_node(program=os.environ.get("CURFEW_BIN", ROOT / "target/debug/curfew")) as node:
        port = int(node.url.rpartition(":")[2])

        def send(request: Request) -> Any:
            headers = {"authorization": f"Bearer {request.bearer or node.api_key}"}
            response = Exchange(port, f"{request.method} {request.path}", headers, request.body).response()
            if response.status >= 400:
                return {"error": response.json["code"], "status": response.status}
            return json.loads(response.text or "null")

        yield send


@pytest.fixture(scope="session", params=["node.js", "python", "rust"])
def sdk(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture(scope="session")
def fake(sdk: str, real: Target, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Target]:
    """Depends on `real`, because a node can't start while the Python fake is active."""
    with ExitStack() as cleanup:

        def start(*command: str | Path) -> Server:
            port = next(free_ports())
            settings = {"PORT": str(port), "CURFEW_AUDIENCE": "curfew"}
            server = Server(command, settings, port, tmp_path_factory.mktemp(sdk) / "fake.log")
            cleanup.callback(server.kill)
            server.wait_for("/public", 200)
            return server

        if sdk == "python":
            cleanup.enter_context(StandIn())
            yield partial(send_to_python, Client())
        elif sdk == "node.js":
            yield partial(send_to_application, start("node", Path(__file__).with_name("node-fake.mjs")))
        else:
            yield partial(send_to_rust, start(RUST_APPLICATION, "actix", "fake"))


def send_to_python(client: Client, request: Request) -> Any:
    try:
        return client.request(request.method, request.path, request.body, bearer=request.bearer)
    except NotImplementedError:
        return {"error": REFUSED}
    except CurfewError as error:
        return {"error": error.code, "status": error.status}


def send_to_application(application: Server, request: Request) -> Any:
    return application.send("POST /outcome", {}, dataclasses.asdict(request)).expect(200).json


def send_to_rust(application: Server, request: Request) -> Any:
    """The Rust client can't send a session token as the bearer, so the application's page makes those calls."""
    headers = {"authorization": f"Bearer {request.bearer}"}
    match request:
        case Request(path="/v1/devices", bearer=str()):
            return {"devices": application.send("GET /devices", headers).expect(200).json}
        case Request(path="/v1/devices/end", bearer=str(), body={"session_id": session_id}):
            application.send(f"POST /devices?end={session_id}", headers).expect(200)
            return {}
    return send_to_application(application, request)
