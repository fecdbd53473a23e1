"""The libraries of Standard Webhooks accept the messages of a node."""

import json
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import cycle, repeat
from pathlib import Path
from queue import Queue
from threading import Thread
from typing import Any

import pytest
from standardwebhooks.webhooks import Webhook, WebhookVerificationError

from support import APPLICATION, PEERS, WAIT_SECONDS_MAX, Curfew, run


@dataclass(frozen=True)
class Message:
    body: str
    headers: dict[str, str]


class Receiver(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}/curfew"
        self.messages: Queue[Message] = Queue()
        self.statuses: Iterator[int] = repeat(204)

    def next_message(self) -> Message:
        return self.messages.get(timeout=WAIT_SECONDS_MAX)


class Handler(BaseHTTPRequestHandler):
    server: Receiver

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"]))
        status = next(self.server.statuses)
        if status == 204:
            self.server.messages.put(Message(body.decode(), dict(self.headers)))
        self.send_response(status)
        self.end_headers()


@pytest.fixture
def receiver() -> Iterator[Receiver]:
    with Receiver() as server:
        Thread(target=server.serve_forever).start()
        yield server
        server.shutdown()


def verify_in_python(secret: str, message: Message) -> Any:
    try:
        return Webhook(secret).verify(message.body, message.headers)
    except WebhookVerificationError:
        return None


def verify_in_node(secret: str, message: Message) -> Any:
    request = json.dumps({"secret": secret, "body": message.body, "headers": message.headers})
    return json.loads(run(["node", PEERS / "verify-webhook.js"], {}, request))


@pytest.mark.parametrize("verify", [verify_in_python, verify_in_node], ids=["PyPI", "npm"])
def test_library_verifies_before_and_after_rotation(
    curfew: Curfew, receiver: Receiver, tmp_path: Path, verify: Callable[[str, Message], Any]
) -> None:
    def check_both_types(*secrets: str) -> Message:
        curfew.run("webhooks", "test", "crm")
        test = receiver.next_message()
        # The signature covers bytes, so the id has a letter outside ASCII.
        started = curfew.post("/v1/sessions", {"user_id": "zoë"}).raise_for_status().json()
        curfew.post("/v1/sessions/revoke", {"session_token": started["session_token"]}).raise_for_status()
        revocation = receiver.next_message()
        expected = {"scope": "session", "session_id": started["session"]["session_id"], "user_id": "zoë"}
        for secret in secrets:
            assert verify(secret, test)["type"] == "webhook.test"
            payload = verify(secret, revocation)
            assert payload["type"] == "session.revoked"
            (entry,) = payload["data"]["revocations"]
            assert {name: entry[name] for name in expected} == expected
        return revocation

    old_file, new_file = tmp_path / "old.secret", tmp_path / "new.secret"
    curfew.run("webhooks", "add", "crm", "--url", receiver.url, "--application", APPLICATION, "--out", old_file)
    old = old_file.read_text().strip()
    before_rotation = check_both_types(old)

    curfew.run("webhooks", "rotate", "crm", "--out", new_file)
    new = new_file.read_text().strip()
    check_both_types(old, new)
    assert verify(new, before_rotation) is None


def test_receiver_of_all_applications_learns_whose_user_it_is(
    curfew: Curfew, receiver: Receiver, tmp_path: Path
) -> None:
    curfew.run("webhooks", "add", "all", "--url", f"{receiver.url}?code=hidden", "--out", tmp_path / "all.secret")
    started = curfew.post("/v1/sessions", {"user_id": "1"}).raise_for_status().json()
    curfew.post("/v1/sessions/revoke", {"session_token": started["session_token"]}).raise_for_status()
    (entry,) = json.loads(receiver.next_message().body)["data"]["revocations"]
    assert (entry["application"], entry["user_id"]) == (APPLICATION, "1")

    listed = curfew.run("webhooks", "list")
    assert f"{receiver.url}?..." in listed
    assert "hidden" not in listed


def test_receiver_with_a_rate_limit_gets_all_parts(curfew: Curfew, receiver: Receiver, tmp_path: Path) -> None:
    curfew.run("webhooks", "add", "crm", "--url", receiver.url, "--application", APPLICATION, "--out", tmp_path / "s")
    receiver.statuses = cycle([204, 429])
    for _ in range(60):
        curfew.post("/v1/sessions", {"user_id": "ada"}).raise_for_status()
    curfew.post("/v1/sessions/revoke", {"user_id": "ada"}).raise_for_status()
    parts = [json.loads(receiver.next_message().body)["data"]["revocations"] for _ in range(2)]
    assert [len(part) for part in parts] == [50, 10]
