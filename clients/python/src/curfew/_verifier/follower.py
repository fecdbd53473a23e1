"""The thread that follows the feed, one node at a time."""

from __future__ import annotations

import contextlib
import socket
import time
from typing import TYPE_CHECKING

from .._http import NodeError, read
from .feed import Feed, StatusError, log
from .messages import FeedError
from .nodes import Nodes, silence_seconds
from .probe import NodeProbe, StreamHealth

if TYPE_CHECKING:
    import httpx

HEARTBEAT_MS = 250
"""What a node promises by default."""
SILENCE_MAX_SECONDS = 30.0
"""How much longer than its patience the verifier keeps a silent stream while no node is better."""
PATIENCE_SECONDS_MAX = 8.0
FULL_PAUSE_SECONDS = 10.0


class BetterNodeError(Exception):
    """The stream was silent or did not keep the verifier fresh, and a node is better."""

    def __init__(self, node: str, *, is_behind: bool) -> None:
        super().__init__("it is not up to date" if is_behind else "it stopped sending events")
        self.node = node
        self.is_behind = is_behind


class ResyncError(Exception):
    """The stream has a gap, so the list must be read, and the stream opened again after it."""


class Follower:
    """Follows the feed until the verifier is closed."""

    def __init__(self, feed: Feed, nodes: Nodes) -> None:
        self._feed = feed
        self._nodes = nodes
        self._sender = feed.sender()
        self._heartbeat_ms = HEARTBEAT_MS
        self._not_fresh = 0
        """How many nodes were left because their heartbeats renewed nothing."""
        self.response: httpx.Response | None = None

    def run(self) -> None:
        """Never returns before the verifier is closed."""
        feed, nodes = self._feed, self._nodes
        while not feed.is_closed:
            node, refused, better, not_fresh = nodes.current, None, None, False
            try:
                self._follow(node)
                trouble = "the stream has ended"
            except BetterNodeError as error:
                better, not_fresh, trouble = error.node, error.is_behind, str(error)
                self._not_fresh += not_fresh
            except ResyncError:
                # The next node may still be of the old cluster, and would lead the verifier back there.
                better, trouble = node, "the stream has a gap"
            except StatusError as error:
                refused, trouble = error.status if error.status in (401, 403) else None, str(error)
                if error.status == 400:
                    with feed.lock:
                        feed.tracker.forget_position()
            except (NodeError, FeedError) as error:
                trouble = str(error)
            except Exception as error:
                if not feed.is_closed:
                    log.exception("following %s failed", node)
                trouble = type(error).__name__
            self._leave(node, trouble, refused)
            if not feed.is_closed:
                time.sleep(nodes.leave(to=better, at_once=not_fresh, refused=refused is not None))
        self._sender.close()
        feed.calls_due.set()

    def interrupt(self) -> None:
        """Ends the stream at once."""
        _interrupt(self.response)

    def abandon(self) -> None:
        """Closes the socket that a forked child inherited, so that the node does not wait on the parent's stream."""
        if stream := _socket(self.response):
            stream.close()

    def _leave(self, node: str, trouble: str, refused: int | None) -> None:
        feed = self._feed
        with feed.lock:
            feed.tracker.open()
        if feed.is_closed:
            return
        feed.node, feed.trouble = None, f"{node}: {trouble}"
        count = len(self._nodes.urls)
        refused_by_all = refused if self._nodes.refused + 1 >= count else None
        if refused_by_all:
            reason = "it lacks the scope revocations:read" if refused_by_all == 403 else "it is unknown"
            log.error("the nodes rejected the API key: %s (%s)", reason, feed.trouble)
        elif self._nodes.failed + 1 == count:
            log.warning("no node can be followed; every JWT will soon be rejected as verifier_stale (%s)", feed.trouble)
        else:
            log.info("disconnected from %s: %s", node, trouble)
        # Only now may `ready` raise, so that the log has the reason by then.
        feed.refused_status = refused_by_all
        feed.notify()

    def _follow(self, node: str) -> None:
        """Reads the list if necessary, then the stream to its end."""
        feed, tracker = self._feed, self._feed.tracker
        silence = silence_seconds(self._heartbeat_ms) * 2 ** min(self._nodes.failed // len(self._nodes.urls), 3)
        if not tracker.is_listed:
            if tracker.is_full:
                time.sleep(FULL_PAUSE_SECONDS)
            feed.read_list(self._sender, node, max(silence, 5.0))
        after = str(tracker.position) if tracker.position else None
        query = {"after": after, "ack": "1", "stale": "fail_closed", "nonce": feed.ask()}
        request = feed.get(node, "/v1/revocations/stream", silence, **query)
        self.response = self._sender.open(request)
        try:
            if self.response.status_code != 200:
                raise StatusError(self.response.status_code)
            with feed.lock:
                tracker.open()
            self._read(node, self.response, SILENCE_MAX_SECONDS + silence)
        finally:
            self.response.close()

    def _read(self, node: str, response: httpx.Response, silence: float) -> None:
        """Reads a stream to its end, while a node probe watches it."""
        feed = self._feed
        opened_us = feed.clocks.read().boot_us
        health = StreamHealth(self._nodes.in_turn(), lambda: _interrupt(response), opened_us)
        feed.start_thread("curfew-probe", NodeProbe(feed, health).run)
        try:
            for data in read(response, silence):
                self._receive(node, data, opened_us, health)
                if feed.is_closed:
                    return
        except NodeError:
            if health.better is None:
                raise
        finally:
            health.is_closed = True
            health.changed.set()
        if health.better is not None:
            raise BetterNodeError(health.better, is_behind=health.is_behind)

    def _receive(self, node: str, data: bytes, opened_us: int, health: StreamHealth) -> None:
        feed, tracker = self._feed, self._feed.tracker
        with feed.lock:
            due = tracker.receive(data, feed.clocks.read())
        feed.call_watches()
        stream = tracker.stream
        if due.resync or not tracker.is_listed:
            raise ResyncError
        if stream is None:
            return
        health.heard_us, health.patience = feed.clocks.read().boot_us, silence_seconds(stream.heartbeat_ms)
        if feed.node is None:
            self._heartbeat_ms, feed.node = stream.heartbeat_ms, node
            feed.refused_status = None
            feed.calls_due.set()
            log.info("following %s", node)
        if due or tracker.wants_ack(feed.clocks.read()):
            feed.calls_due.set()
        if due.beats:
            self._nodes.were_of_use()
            self._not_fresh = 0 if due.renewed else self._not_fresh
            was_behind = health.is_behind
            health.is_behind = self._is_behind(max(stream.renewed_us, opened_us), health.patience)
            if health.is_behind and not was_behind:
                health.changed.set()
        feed.notify()

    def _is_behind(self, renewed_us: int, patience: float) -> bool:
        """Whether the heartbeats renew nothing, or the node's own knowledge grows old. The lease may still be valid."""
        now_us, lease = self._feed.clocks.read().boot_us, self._feed.core.lease
        longer = max(patience, min(patience * 2 ** min(self._not_fresh, 8), PATIENCE_SECONDS_MAX))
        old_us = max(lease.max_staleness_ms * 625, patience * 1_000_000)
        return now_us - renewed_us > longer * 1_000_000 or (
            self._not_fresh == 0 and lease.until_us > 0 and now_us - lease.as_of_us > old_us
        )


def _interrupt(response: httpx.Response | None) -> None:
    if stream := _socket(response):
        with contextlib.suppress(OSError):
            stream.shutdown(socket.SHUT_RDWR)


def _socket(response: httpx.Response | None) -> socket.socket | None:
    stream = response and response.extensions.get("network_stream")
    found = stream and stream.get_extra_info("socket")
    return found if isinstance(found, socket.socket) else None
