"""One run of a behavior against one deployment, with its own users and browsers."""

import itertools
import random
import re
import socket
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from urllib.parse import unquote

from differential.deployment import Deployment
from wire import PATIENCE_SECONDS, until

USER_IDS = itertools.count(730_000_001)
SESSION_ID = re.compile(r"[\w,-]{20,}")


@dataclass(frozen=True)
class Page:
    request: str
    is_error: bool
    user: str | None
    intended_user: str | None
    """The user of the last login that the person at this browser started, unless a logout followed it."""


@dataclass
class Browser:
    name: str
    cookie: str = ""
    intended_user: str | None = None


class Scenario:
    """Steps and pages refer to the users `ada` and `bob`, whose IDs are unique to the scenario."""

    def __init__(self, deployment: Deployment, seed: str) -> None:
        self.deployment, self.started_at = deployment, time.monotonic()
        self.user_ids = {name: str(next(USER_IDS)) for name in ("ada", "bob")}
        self.browsers = {name: Browser(name) for name in ("laptop", "phone", "tablet")}
        self.laptop, self.phone, self.tablet = self.browsers.values()
        self.pages: list[Page] = []
        self.cookies: list[str] = []
        self._random = random.Random(seed)
        self._events: list[tuple[float, str]] = []

    def open(self, browser: Browser, steps: str = "write") -> Page:
        return self._prepare(browser, steps)()

    def log_in(self, browser: Browser, user: str = "ada") -> Page:
        """Opens the login form, submits it, and follows the redirect."""
        self.open(browser)
        self.open(browser, f"login={user}")
        return self.open(browser)

    @contextmanager
    def slow_page(self, browser: Browser, steps: str) -> Iterator[Callable[[], Page]]:
        """Holds a page at its `wait` step until the block ends or calls the yielded function."""
        name, gate = self.deployment.new_gate()
        with ThreadPoolExecutor(1) as pool:
            page = pool.submit(self._prepare(browser, steps, name))
            page.add_done_callback(lambda _: gate.reached.set())

            def finish() -> Page:
                gate.opened.set()
                return page.result()

            try:
                assert gate.reached.wait(PATIENCE_SECONDS * 2), f"the page didn't reach its gate: {steps}"
                yield finish
            finally:
                finish()

    def expire(self, browser: Browser) -> None:
        """Shortens the TTL of the browser's session, and waits for its end."""
        has_database_copy = self.deployment.configuration.has("cached_db")
        if has_database_copy:
            self.open(browser, "expire")
        key = self.deployment.recorder.containing(session_ids(browser.cookie))[-1].key
        store = self.deployment.store
        self.note("the TTL ends")
        address = ("127.0.0.1", min(store.ports.values()))
        with socket.create_connection(address, PATIENCE_SECONDS) as connection, connection.makefile("rb") as replies:

            def send(command: bytes) -> bytes:
                connection.sendall(command + b"\r\n")
                return replies.readline().strip()

            until("the store accepts the password", lambda: send(f"AUTH {store.password}".encode()) == b"+OK")
            if not has_database_copy:
                until("the store shortens the TTL", lambda: send(b"PEXPIRE %s 100" % key).startswith(b":"))
            until("the session expires", lambda: send(b"PTTL %s" % key) == b":-2")

    def note(self, text: str) -> None:
        self._events.append((time.monotonic(), f"# {text}"))

    @property
    def had_outage(self) -> bool:
        return self.deployment.recorder.unavailable_at > self.started_at

    def trace(self) -> str:
        """Lists the requests, and the commands of each connection, with milliseconds since the start."""
        ids = list(dict.fromkeys(session_ids(" ".join(self.cookies))))
        commands = self.deployment.recorder.containing([*ids, *self.user_ids.values()])
        events = sorted([*self._events, *((command.sent_at, str(command)) for command in commands)])
        text = "\n".join(f"    {(at - self.started_at) * 1000:6.0f} {event}" for at, event in events)
        names = {f"<id{number}>": value for number, value in enumerate(ids, 1)} | self.user_ids
        for name, value in names.items():
            text = text.replace(value, name)
        return text

    def _prepare(self, browser: Browser, steps: str, gate: str = "") -> Callable[[], Page]:
        request, query = f"{browser.name}: {steps}", steps.replace("wait", f"wait={gate}").replace(" ", "&")
        for name, user_id in self.user_ids.items():
            query = query.replace(f"={name}", f"={user_id}")
        for step in re.finditer(r"logout|login=(\w+)", steps):
            browser.intended_user = step[1]
        headers = {"cookie": f"session={browser.cookie}"} if browser.cookie else {}
        node, intended_user = self._random.choice(list(self.deployment.store.ports)), browser.intended_user

        def send() -> Page:
            with self.deployment.server(node) as server:
                self.note(f"{request} starts")
                response = server.send(f"GET /?{query}", headers)
            for cookie in response.cookies:
                browser.cookie = "" if cookie.attributes.get("max-age") == "0" else cookie.value
                self.cookies.append(browser.cookie)
            user = next((name for name, user_id in self.user_ids.items() if user_id == response.text), None)
            self.note(f"{request} returns {response.status} for {user or 'nobody'}")
            self.pages.append(page := Page(request, response.status != 200, user, intended_user))
            return page

        return send


def session_ids(cookies: str) -> list[str]:
    """Omits Express's signatures."""
    return [match[0] for cookie in cookies.split() if (match := SESSION_ID.search(unquote(cookie)))]
