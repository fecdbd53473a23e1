"""An application that logs users in, and fails over between nodes."""

import json
import secrets
import ssl
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import cycle
from threading import Event
from urllib.error import HTTPError
from urllib.request import HTTPSHandler, ProxyHandler, Request, build_opener

import pytest

from chart import Document
from commands import eventually


class Client:
    def __init__(self, urls: str, key: str, ca: str | None) -> None:
        self.urls, self.key, self.ca = cycle(urls.split(",")), key, ca

    def post(self, path: str, body: Document) -> Document:
        """Fails over like an SDK, but never retries a rejection."""
        return dict(json.loads(eventually(lambda: send(next(self.urls) + path, self.key, self.ca, body))))

    def log_in(self) -> Document:
        return self.post("/v1/sessions", {"user_id": secrets.token_hex(8)})

    @contextmanager
    def under_load(self) -> Iterator[None]:
        """Logs users in while the block runs, and then checks that no session was lost."""
        stop, tokens = Event(), [self.log_in()["session_token"]]

        def load() -> None:
            while not stop.wait(0.1):
                tokens.append(self.log_in()["session_token"])

        with ThreadPoolExecutor() as executor:
            result = executor.submit(load)
            try:
                yield
            finally:
                stop.set()
            result.result()
        for token in tokens:
            self.post("/v1/sessions/authenticate", {"session_token": token, "consistency": "strict"})


def send(url: str, key: str, ca: str | None, body: Document | None = None) -> str:
    context = ssl.create_default_context(cadata=ca)
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    headers = {"Authorization": "Bearer " + key.strip("\ufeff\r\n"), "Content-Type": "application/json"}
    request = Request(url, None if body is None else json.dumps(body).encode(), headers)
    try:
        with build_opener(ProxyHandler({}), HTTPSHandler(context=context)).open(request, timeout=10) as response:
            return str(response.read(), "utf-8")
    except HTTPError as error:
        if error.code < 500:
            pytest.fail(f"{url} rejected the request: {error.read().decode()}")
        raise
