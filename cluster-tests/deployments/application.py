"""An application outside the containers, which knows only its env file and the CA certificate."""

import json
import secrets
import ssl
from pathlib import Path
from urllib.request import HTTPSHandler, ProxyHandler, Request, build_opener

from commands import eventually, run
from container import BINARY, Container


class Application:
    def __init__(self, directory: Path, node: Container, ca_pem: str | None) -> None:
        self.directory = directory
        # A failed attempt may have registered its name.
        text = eventually(lambda: node.execute(f"curfew applications add shop-{secrets.token_hex(4)}"))
        if ca_pem:
            (directory / "curfew-ca.pem").write_text(ca_pem)
            if "CURFEW_CA_FILE=" not in text:
                text += "CURFEW_CA_FILE=curfew-ca.pem\n"
        (directory / "shop.env").write_text(text)
        self.variables = dict(line.split("=", 1) for line in text.splitlines())
        self.urls = self.variables["CURFEW_URL"].split(",")
        self.opener = build_opener(ProxyHandler({}), HTTPSHandler(context=ssl.create_default_context(cadata=ca_pem)))

    def request(self, url: str, body: object = None, headers: dict[str, str] | None = None) -> str:
        defaults = {"Authorization": f"Bearer {self.variables['CURFEW_API_KEY']}", "Content-Type": "application/json"}
        data = None if body is None else json.dumps(body).encode()
        with self.opener.open(Request(url, data, defaults | (headers or {})), timeout=10) as response:
            return str(response.read(), "utf-8")

    def log_in(self, url: str) -> str:
        return str(json.loads(eventually(self.request, f"{url}/v1/sessions", {"user_id": "ada"}))["session_token"])

    def authenticate(self, url: str, token: str) -> None:
        response = eventually(self.request, f"{url}/v1/sessions/authenticate", {"session_token": token})
        assert json.loads(response)["session"]["user_id"] == "ada"

    def doctor(self) -> str:
        return run(BINARY, "doctor", "--json", "--env-file", "shop.env", env={}, cwd=self.directory)
