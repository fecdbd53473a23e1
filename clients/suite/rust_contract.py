"""Sends the same calls to the Rust SDK's fake and to real nodes, and compares the results."""

import base64
import json
import os
import re
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack
from functools import wraps
from pathlib import Path
from typing import Any

from servers import ROOT, Nodes, Server, run_checks

APPLICATION = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "debug/examples/sessions_suite"
# The SDK's types omit these fields, or their values depend on the cluster.
IGNORED = {"jwt_expires_at", "index", "position", "elapsed_ms", "applications", "nodes", "receipt"}
IGNORED |= {"ended_at", "version", "data_version", "iss", "jti", "rev", "client_id", "curfew_change", "aud", "nbf"}
UNKNOWN_ID = "ses_" + "B" * 21 + "A"
YEAR_SECONDS = 365 * 86_400


def normalize(value: Any, name: str = "") -> Any:
    if name == "session_jwt":
        return normalize(json.loads(base64.urlsafe_b64decode(value.split(".")[1] + "==")))
    if name in ("claims", "attributes"):
        return value
    if name in ("iat", "exp", "auth_time", "confirmed", "curfew_tags"):
        return type(value).__name__
    if name == "revoked" and isinstance(value, dict):
        return type(value).__name__
    if isinstance(value, dict):
        return {key: normalize(item, key) for key, item in value.items() if key not in IGNORED and item is not None}
    if isinstance(value, list):
        return [normalize(item) for item in value]
    return re.sub(r"^(ses_|cft_|20\d\d-).*", "*", value) if isinstance(value, str) else value


class Client:
    """Makes calls through an application, and records their results."""

    def __init__(self, application: Server, user: str) -> None:
        self.application, self.user = application, user
        self.results: list[tuple[str, Any]] = []

    def call(self, method: str, path: str, **body: object) -> Any:
        call = {"method": method, "path": f"/v1/sessions{path}", "body": body or None}
        result = self.application.send("POST /outcome", {}, call).expect(200).json
        self.results.append((f"{method} {path} {body}"[:150], normalize(result)))
        return result

    def start(self, **fields: object) -> tuple[str, str]:
        """Returns the session's path and token."""
        started = self.call("POST", "", **{"user_id": self.user, **fields})
        assert "session" in started, started
        return "/" + started["session"]["session_id"], started["session_token"]

    def authenticate(self, token: str, **fields: object) -> None:
        self.call("POST", "/authenticate", session_token=token, **fields)


class Site(Nodes):
    def __init__(self, folder: Path, cleanup: ExitStack) -> None:
        super().__init__(folder, cleanup)
        self.applications: list[Server] = []
        for arguments in (["actix"], ["actix", "fake"]):
            port = next(self.ports)
            settings = {**self.variables, "PORT": str(port)}
            application = Server([APPLICATION, *arguments], settings, port, folder / f"shop-{arguments[-1]}.log")
            cleanup.callback(application.kill)
            application.wait_for("/me", 401)
            self.applications.append(application)


CHECKS: list[Callable[[Site], None]] = []


def contract(scenario: Callable[[Client], None]) -> None:
    @wraps(scenario)
    def compare(site: Site) -> None:
        real, fake = (Client(application, scenario.__name__) for application in site.applications)
        scenario(real)
        scenario(fake)
        differences = [
            f"{call}\n  node: {expected!s:.900}\n  fake: {actual!s:.900}"
            for (call, expected), (_, actual) in zip(real.results, fake.results, strict=True)
            if expected != actual
        ]
        assert not differences, "\n".join(differences)

    CHECKS.append(compare)


def login_fields() -> Iterator[Mapping[str, object]]:
    yield from ({"user_id": user} for user in ("", "é" * 128, "x" * 255, "a\nb", " a ", None))
    yield from ({"ttl_seconds": seconds} for seconds in (0, 60, YEAR_SECONDS))
    yield from ({"idle_timeout_seconds": seconds} for seconds in (0, 1, 60, YEAR_SECONDS))
    for name in ("claims", "attributes"):
        yield from ({name: value} for value in ({"sub": "x"}, {"a": None, "b": {"c": None}}, {"a": "x" * 4096}))
        yield {name: {"curfew_tags": "x"}}
    for methods in (
        "",
        "a b",
        "é",
        "a:b/c",
        "x" * 65,
        "pwd,pwd",
        "pwd,otp",
        "pwd,totp",
        "pwd,hotp",
        "hwk,pin",
        "mfa",
        "otp,sms",
        "pwd,otp,pwd",
    ):
        yield {"factors": [{"method": method} for method in methods.split(",")]}
    yield from ({"data": data} for data in ("?", "AAAA" * 22_000))
    yield {"user": "ada"}


@contract
def logins(client: Client) -> None:
    for fields in login_fields():
        client.call("POST", "", **{"user_id": client.user, **fields})


@contract
def changes(client: Client) -> None:
    path, token = client.start(claims={"a": {"b": 1}}, factors=[{"method": "pwd"}])
    for claims in ({"a": {"c": 2}}, {"a": None, "d": {"e": None}}, {"exp": 1}, {"f": "x" * 3000}, {"g": "x" * 3000}):
        client.call("PATCH", path, claims=claims)
    client.call("PATCH", path, claims={"f": None}, apply="now")
    client.call("PATCH", path, apply="now")
    for seconds in (0, 60, YEAR_SECONDS):
        client.authenticate(token, extend_seconds=seconds)
    for method in ("otp", "pwd"):
        client.authenticate(client.call("PATCH", path, add_factor={"method": method}, apply="now")["session_token"])
    client.authenticate(token)
    client.call("POST", "/revoke", session_token=token)


@contract
def revocations(client: Client) -> None:
    (kept, _), (path, token) = client.start(), client.start()
    client.call("POST", "/revoke", user_id="")
    client.call("POST", "/revoke", session_jwt="junk")
    client.call("POST", "/revoke", session_token=token, except_session_id=kept[1:])
    client.call("POST", "/revoke", session_token=token, reason="x" * 256)
    client.call("POST", "/revoke", user_id=client.user, except_session_id=kept[1:], confirm="everywhere")
    for credential in (token, "", "junk", "cft_" + "A" * 43):
        client.authenticate(credential)
    for target in (path, f"/{UNKNOWN_ID}"):
        client.call("GET", target)
        client.call("PATCH", target, claims={"a": 1})
        client.call("PUT", f"{target}/data", a="1")
        client.call("POST", "/revoke", session_id=target[1:])


@contract
def tags(client: Client) -> None:
    tag = f"org:{client.user}"
    for invalid in ([""], ["x" * 129], [str(number) for number in range(17)]):
        client.call("POST", "", user_id=client.user, tags=invalid)
    client.call("POST", "", tags=[tag])
    (kept, token), (path, _) = client.start(tags=[tag, "a", "a"]), client.start(max_age_seconds=60)
    client.call("PATCH", path, tags=[tag], apply="next_jwt")
    client.call("PATCH", path, tags=[tag], max_age_seconds=120, idle_timeout_seconds=30)
    client.call("POST", "/change", tag=tag)
    client.call("POST", "/change", tag=tag, claims={"role": "guest"})
    client.call("PATCH", kept, tags=[])
    client.call("POST", "/revoke", tag=tag)
    for exception in (path, kept):
        client.call("POST", "/revoke", user_id=client.user, except_session_id=exception[1:], replace_token=True)
    client.authenticate(token)


@contract
def selectors(client: Client) -> None:
    tag = f"org:{client.user}"
    _, token = client.start(tags=[tag], claims={"a": "x" * 3000})
    for name in ("user_id", "provider", "application", "issued_before", "except_session_id"):
        for value in (None, ""):
            client.call("POST", "/revoke", tag=tag, **{name: value})
            client.call("POST", "/change", tag=tag, claims={"b": 1}, **{name: value})
    client.call("POST", "/revoke", session_id="undefined")
    client.call("POST", "/change", tag=tag, claims={"b": "x" * 3000})
    client.authenticate(token)


@contract
def organizations(client: Client) -> None:
    path, token = client.start(tags=["a"], claims={"owner": True, "org": {"a": 1}})
    client.call("PATCH", path, replace_claims=True, tags=["b"])
    client.call("PATCH", path, replace_claims=True, claims={})
    client.call("PATCH", path, replace_claims=True, tags=["b"], claims={"org": {"b": 1, "c": None}})
    client.call("POST", "", user_id=client.user, tags=["a"], sessions_per_user_tag="a")
    client.call("POST", "", user_id=client.user, tags=["a"], sessions_per_user_tag="b", sessions_per_user_max=1)
    for tag in ("a", "b"):
        client.start(tags=[tag], sessions_per_user_tag=tag, sessions_per_user_max=1)
        client.authenticate(token)


@contract
def data(client: Client) -> None:
    path, anonymous = client.start(user_id=None)
    for value in ("1", "x" * 65_536):
        client.authenticate(anonymous, with_data=True)
        client.call("PUT", f"{path}/data", a=value)
    _, old = client.start()
    client.call("POST", "", user_id=client.user, visitor_token=anonymous, replaces_token=old)
    client.call("POST", "", user_id=client.user, visitor_token=old)
    client.authenticate(old)
    for _ in range(2):
        _, token = client.start(visitor_token=anonymous)
        client.authenticate(token, with_data=True)
    client.authenticate(anonymous)
    path, anonymous = client.start(user_id=None)
    client.call("POST", "/revoke", session_token=anonymous)
    client.authenticate(anonymous)
    client.call("PUT", f"{path}/data", a="1")


@contract
def inherited_data(client: Client) -> None:
    client.call("POST", "", user_id=client.user, inherit_data=True)
    for user_id in (client.user, f"{client.user}-other"):
        for fields in ({}, {"visitor_token": client.start(user_id=None, data="CCCC")[1]}):
            _, old = client.start(user_id=user_id, data="AAAA")
            for _ in range(2):
                _, token = client.start(replaces_token=old, inherit_data=True, data="BBBB", **fields)
                client.authenticate(token, with_data=True)


@contract
def session_limit(client: Client) -> None:
    tokens = [client.start()[1] for _ in range(3)]
    client.call("POST", "", user_id=client.user, sessions_per_user_max=0)
    client.start(sessions_per_user_max=2, replaces_token=tokens[2])
    for token in tokens:
        client.authenticate(token)


@contract
def devices(client: Client) -> None:
    tokens = [client.start(attributes={"ip_address": f"192.0.2.{number}"})[1] for number in range(3)]
    listed = client.application.send("GET /devices", {"authorization": f"Bearer {tokens[1]}"}).expect(200)
    client.results.append(("devices", normalize(listed.json)))


if __name__ == "__main__":
    sys.exit(run_checks(__doc__, CHECKS, lambda _: None, Site))
