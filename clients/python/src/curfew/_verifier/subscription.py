"""Starts and stops the threads that follow the feed in one process."""

import threading
import time
import weakref

from .. import _process
from ..settings import STAND_IN_KEY, Settings
from .clock import Clocks
from .feed import NO_RESPONSE_YET, Feed, log
from .follower import Follower
from .keys import preload_key_parsers
from .nodes import Nodes
from .requester import Requester

STARTUP_WAIT_SECONDS = 2.0
"""How long the first requests wait for a lazily started verifier."""
JOIN_TIMEOUT_SECONDS = 5.0
NO_THREADS = "uWSGI runs without threads, so the verifier cannot follow the cluster; start uWSGI with --enable-threads"


class Subscription:
    """A verifier's feed subscription in one process. Nothing runs until :meth:`start`."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._lock = threading.Lock()
        self._follower: Follower | None = None
        self._startup_deadline = 0.0
        fake_cluster = _process.fake_cluster
        self.feed: Feed = fake_cluster.open_feed(settings) if fake_cluster else Feed(settings, Clocks())
        self.has_started = fake_cluster is not None or settings.api_key == STAND_IN_KEY
        weakref.finalize(self, _request_stop, self.feed).atexit = False

    def start(self, *, is_late: bool = False) -> None:
        """Starts the threads, once. ``is_late`` means that a request is already waiting for them."""
        with self._lock:
            if self.has_started:
                return
            self.has_started = True
            if not _process.can_run_threads() and not _process.is_uwsgi_master():
                self.feed.last_error = NO_THREADS
                log.warning(NO_THREADS)
                return
            self._startup_deadline = time.monotonic() + STARTUP_WAIT_SECONDS if is_late else 0.0
        preload_key_parsers()
        self._follower = Follower(self.feed, Nodes(self._settings.nodes))
        requester = Requester(self.feed, self._settings.nodes)
        self.feed.start_thread("curfew-feed", self._follower.run)
        self.feed.start_thread("curfew-calls", requester.run)
        self.feed.start_thread("curfew-lease", self.feed.monitor_lease)

    def wait_for_start(self) -> None:
        """After a late start, waits until the verifier is fresh or a node has failed."""
        feed = self.feed
        if not self._startup_deadline:
            return
        with feed.changed:
            remaining = self._startup_deadline - time.monotonic()
            feed.changed.wait_for(lambda: feed.is_ready() or feed.last_error != NO_RESPONSE_YET, max(remaining, 0))
        self._startup_deadline = 0.0

    def close(self) -> None:
        """Signals the threads to stop."""
        self.has_started = True
        self.feed.close()
        if self._follower is not None:
            self._follower.interrupt()

    def join(self) -> None:
        """Stops the threads and waits for them to exit."""
        self.close()
        deadline = time.monotonic() + JOIN_TIMEOUT_SECONDS
        while (alive := [thread for thread in self.feed.threads if thread.is_alive()]) and time.monotonic() < deadline:
            alive[0].join(deadline - time.monotonic())

    def abandon(self) -> None:
        """Closes the stream that a forked child inherited, without disconnecting the parent."""
        if self._follower is not None:
            self._follower.abandon()


def _request_stop(feed: Feed) -> None:
    """Stops a garbage-collected verifier. It takes no lock, because finalizers can run anywhere."""
    feed.should_stop = True
