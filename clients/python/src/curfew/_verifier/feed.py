"""State shared by a verifier's threads: the core, the tracker, and the requests that they send."""

import json
import logging
import os
import secrets
import threading
import time
from collections.abc import Callable
from typing import Any
from urllib.parse import urlencode

from .._credentials import Credentials
from .._http import NodeError, Request, Response, Sender
from .._process import start_thread
from ..settings import Settings
from .clock import Clocks
from .core import Core
from .tracker import Tracker
from .watches import Watches

SCOPES = "session, user, all, key, change, application"
"""The revocation scopes that this release supports."""
PAGE_LIMIT = "1000"
PAGES_MAX = 10_000
LEASE_POLL_SECONDS = 0.25
NO_RESPONSE_YET = "no node has finished sending the revocation list yet"
log = logging.getLogger("curfew")


class StatusError(Exception):
    """A node responded with a status other than 200."""

    def __init__(self, status: int) -> None:
        super().__init__(f"it responded with status {status}")
        self.status = status


class Feed:
    def __init__(self, settings: Settings, clocks: Clocks) -> None:
        self.clocks = clocks
        self.core = Core(settings.issuer, settings.audience, settings.leeway_seconds, clocks, settings.other_issuers)
        self.core.accept_seconds = settings.accept_seconds
        self.watches = Watches(self.core)
        self.tracker = Tracker(self.core, self.watches)
        self.lock = threading.Lock()
        """Guards updates to the core and the tracker. Verification doesn't take it."""
        self.changed = threading.Condition()
        """Notified when the verifier may have become fresh or has a new error to report."""
        self.requests_due = threading.Event()
        """Set when an acknowledgement or a key fetch may be due."""
        self.core.on_keys_due = self.requests_due.set
        self.should_stop = False
        self.threads: list[threading.Thread] = []
        self._pid = os.getpid()
        self.node: str | None = None
        """The node that the verifier follows."""
        self.last_error = NO_RESPONSE_YET
        self.key_rejection_status: int | None = None
        """The HTTP status, if every node has rejected the API key."""
        self.credentials = Credentials(settings)

    @property
    def _headers(self) -> dict[str, str]:
        authorization = f"Bearer {self.credentials.api_key.value}"
        return {"Authorization": authorization, "Cache-Control": "no-cache", "Curfew-Scopes": SCOPES}

    @property
    def is_closed(self) -> bool:
        """Whether the threads must stop. gevent's threads survive a fork, but must not continue in the child."""
        return self.should_stop or self._pid != os.getpid()

    def start_thread(self, name: str, run: Callable[[], None]) -> None:

        def run_and_park_if_forked() -> None:
            run()
            if self._pid != os.getpid():
                # Python no longer tracks this gevent thread and would log its exit as an error.
                threading.Event().wait()

        thread = start_thread(name, run_and_park_if_forked)
        with self.lock:
            self.threads = [*(other for other in self.threads if other.is_alive()), thread]

    def sender(self) -> Sender:
        """Creates a connection pool for one thread."""
        return Sender(self.credentials.ssl_context, self.credentials.ca)

    def is_ready(self) -> bool:
        """Whether the verifier is fresh, and has the keys and the issuer."""
        return self.core.is_fresh(self.clocks.read()) and len(self.core.keys) > 0 and bool(self.core.issuers)

    def close(self) -> None:
        """Signals the threads to stop and invalidates the lease."""
        self.should_stop = True
        self.requests_due.set()
        with self.lock:
            self.tracker.forget_position()
            self.core.clear()
            self.watches.clear()
        self.notify()

    def notify(self) -> None:
        """Wakes the threads that are waiting for the verifier to become ready."""
        with self.changed:
            self.changed.notify_all()

    def run_watch_callbacks(self) -> None:
        """Runs the callbacks of ended watches. The caller must not hold a lock."""
        for callback, code in self.watches.take_ended():
            try:
                callback(code)
            except Exception:
                log.exception("a watch callback failed")

    def end_watches_if_stale(self) -> None:
        """Ends the watches if the verifier could miss their revocations, and runs the callbacks of ended watches."""
        if not self.core.accepts_jwts(self.clocks.read()):
            self.watches.end_all("verifier_stale")
        self.run_watch_callbacks()

    def monitor_lease(self) -> None:
        """Runs in a dedicated thread, because the others may be waiting for a node when the lease ends."""
        while not self.is_closed:
            self.end_watches_if_stale()
            time.sleep(min(self.core.lease_seconds(self.clocks.read()) or LEASE_POLL_SECONDS, LEASE_POLL_SECONDS))

    def new_nonce(self) -> str:
        """Creates and registers a nonce for a request that is about to be sent."""
        nonce = secrets.token_urlsafe(16)
        with self.lock:
            self.tracker.register_nonce(nonce, self.clocks.read())
        return nonce

    def get(self, node: str, path: str, timeout: float, **query: str | None) -> Request:
        """Builds an authenticated request, omitting parameters that are ``None``."""
        parameters = urlencode({name: value for name, value in query.items() if value is not None})
        return Request("GET", node, f"{path}?{parameters}", self._headers, timeout=timeout)

    def post(self, node: str, path: str, timeout: float, body: dict[str, Any]) -> Request:
        headers = {**self._headers, "Content-Type": "application/json"}
        return Request("POST", node, path, headers, json.dumps(body).encode(), timeout)

    def read_list(self, sender: Sender, node: str, timeout: float) -> None:
        """Fetches every page of the revocation list."""
        with self.lock:
            self.tracker.begin_list(self.clocks.read())
        for _ in range(PAGES_MAX):
            query = {"limit": PAGE_LIMIT, "cursor": self.tracker.cursor, "nonce": self.new_nonce()}
            response = require_ok(sender.send(self.get(node, "/v1/revocations", timeout, **query)))
            with self.lock:
                is_complete = self.tracker.read_list(response.body, self.clocks.read())
            self.run_watch_callbacks()
            if is_complete:
                return
        raise NodeError("the list of revocations has too many pages")


def require_ok(response: Response) -> Response:
    if response.status != 200:
        raise StatusError(response.status)
    return response
