"""The thread that follows the feed, one node at a time."""

import time

from .._http import NodeError, Stream
from .feed import Feed, StatusError, log
from .messages import FeedError
from .nodes import Nodes, idle_timeout_seconds
from .probe import NodeProbe

HEARTBEAT_MS = 250
"""The default heartbeat interval of a node."""
SILENCE_MAX_SECONDS = 30.0
"""How long a silent stream stays open beyond its idle timeout if there is no better node."""
RENEWAL_TIMEOUT_MAX_SECONDS = 8.0
FULL_PAUSE_SECONDS = 10.0


class BetterNodeError(Exception):
    """The stream is silent or lagging. The arguments are the better node, and whether the stream is lagging."""


class ResyncError(Exception):
    """The stream has a gap, so the verifier must reload the list and reconnect."""


class Follower:
    def __init__(self, feed: Feed, nodes: Nodes) -> None:
        self._feed = feed
        self._nodes = nodes
        self._sender = feed.sender()
        self._heartbeat_ms = HEARTBEAT_MS
        self._stale_node_count = 0
        """The number of consecutive nodes dropped because their heartbeats didn't renew the lease."""
        self._stream: Stream | None = None

    def run(self) -> None:
        """Follows the feed until the verifier is closed."""
        feed = self._feed
        nodes = self._nodes
        while not feed.is_closed:
            node = nodes.current
            api_key = feed.credentials.api_key.value
            rejection_status = None
            better_node = None
            is_behind = False
            try:
                self._follow(node)
                reason = "the stream has ended"
            except BetterNodeError as error:
                better_node, is_behind = error.args
                reason = "it is not up to date" if is_behind else "it stopped sending events"
                self._stale_node_count += is_behind
            except ResyncError:
                # Stay on this node, because the next one may still belong to the old cluster.
                better_node = node
                reason = "the stream has a gap"
            except StatusError as error:
                rejection_status = error.status if error.status in (401, 403) else None
                if rejection_status and feed.credentials.api_key.reload(api_key):
                    continue
                reason = str(error)
                if error.status == 400:
                    with feed.lock:
                        feed.tracker.forget_position()
            except (NodeError, FeedError) as error:
                reason = str(error)
            except Exception as error:
                if not feed.is_closed:
                    log.exception("following %s failed", node)
                reason = type(error).__name__
            self._record_disconnect(node, reason, rejection_status)
            if not feed.is_closed:
                time.sleep(nodes.switch(to=better_node, immediately=is_behind, rejected=rejection_status is not None))
        self._sender.close()
        feed.requests_due.set()

    def interrupt(self) -> None:
        if self._stream is not None:
            self._stream.interrupt()

    def abandon(self) -> None:
        """Closes the socket that a forked child inherited, so that the node does not wait on the parent's stream."""
        if self._stream is not None:
            self._stream.abandon()

    def _record_disconnect(self, node: str, reason: str, rejection_status: int | None) -> None:
        feed = self._feed
        with feed.lock:
            feed.tracker.open()
        if feed.is_closed:
            return
        feed.node = None
        feed.last_error = f"{node}: {reason}"
        node_count = len(self._nodes.urls)
        unanimous_status = rejection_status if self._nodes.rejected + 1 >= node_count else None
        if unanimous_status:
            cause = "it lacks the scope revocations:read" if unanimous_status == 403 else "it is unknown"
            log.error("the nodes rejected the API key: %s (%s)", cause, feed.last_error)
        elif self._nodes.failed + 1 == node_count:
            log.warning(
                "no node can be followed; every JWT will soon be rejected as verifier_stale (%s)", feed.last_error
            )
        else:
            log.info("disconnected from %s: %s", node, reason)
        # Set this last, so that the reason is logged before `ready` raises.
        feed.key_rejection_status = unanimous_status
        feed.notify()

    def _follow(self, node: str) -> None:
        """Loads the revocation list if necessary, then reads the stream until it ends."""
        feed = self._feed
        tracker = self._feed.tracker
        failed_rounds = self._nodes.failed // len(self._nodes.urls)
        idle_timeout = idle_timeout_seconds(self._heartbeat_ms) * 2 ** min(failed_rounds, 3)
        if not tracker.has_complete_list:
            if tracker.is_full:
                time.sleep(FULL_PAUSE_SECONDS)
            feed.read_list(self._sender, node, max(idle_timeout, 5.0))
        after = str(tracker.position) if tracker.position else None
        query = {"after": after, "ack": "1", "stale": "fail_closed", "nonce": feed.new_nonce()}
        if feed.core.accept_seconds:
            query.update(stale="accept", accept_seconds=str(feed.core.accept_seconds))
        stream = self._stream = self._sender.open(feed.get(node, "/v1/revocations/stream", idle_timeout, **query))
        try:
            if stream.response.status != 200:
                raise StatusError(stream.response.status)
            with feed.lock:
                tracker.open()
            stream.socket.settimeout(SILENCE_MAX_SECONDS + idle_timeout)
            self._read(node, stream)
        finally:
            stream.close()

    def _read(self, node: str, stream: Stream) -> None:
        """Reads a stream to its end, while a node probe watches it."""
        feed = self._feed
        probe = NodeProbe(feed, self._nodes.failover_order(), stream.interrupt)
        feed.start_thread("curfew-probe", probe.run)
        try:
            for data in stream.read():
                self._receive(node, data, probe)
                if feed.is_closed:
                    return
        except NodeError:
            if probe.better_node is None:
                raise
        finally:
            probe.is_closed = True
            probe.changed.set()
        if probe.better_node is not None:
            raise BetterNodeError(probe.better_node, probe.is_behind)

    def _receive(self, node: str, data: bytes, probe: NodeProbe) -> None:
        feed = self._feed
        tracker = self._feed.tracker
        with feed.lock:
            update = tracker.receive(data, feed.clocks.read())
        feed.run_watch_callbacks()
        stream = tracker.stream
        if update.resync or not tracker.has_complete_list:
            raise ResyncError
        if stream is None:
            return
        probe.last_received_us = feed.clocks.read().boot_us
        probe.idle_timeout = idle_timeout_seconds(stream.heartbeat_ms)
        if feed.node is None:
            self._heartbeat_ms = stream.heartbeat_ms
            feed.node = node
            feed.key_rejection_status = None
            feed.requests_due.set()
            log.info("following %s", node)
        if update or tracker.wants_ack(feed.clocks.read()):
            feed.requests_due.set()
        if update.heartbeats:
            self._nodes.reset_failures()
            self._stale_node_count = 0 if update.renewed else self._stale_node_count
            was_behind = probe.is_behind
            probe.is_behind = self._is_behind(max(stream.renewed_us, probe.opened_us), probe.idle_timeout)
            if probe.is_behind and not was_behind:
                probe.changed.set()
        feed.notify()

    def _is_behind(self, renewed_us: int, idle_timeout: float) -> bool:
        """Whether heartbeats have stopped renewing the lease, or the node is lagging. The lease may still be valid."""
        now_us = self._feed.clocks.read().boot_us
        lease = self._feed.core.lease
        backoff = min(idle_timeout * 2 ** min(self._stale_node_count, 8), RENEWAL_TIMEOUT_MAX_SECONDS)
        max_age_us = max(lease.max_staleness_ms * 625, idle_timeout * 1_000_000)
        is_lagging = self._stale_node_count == 0 and lease.until_us > 0 and now_us - lease.as_of_us > max_age_us
        return is_lagging or now_us - renewed_us > max(idle_timeout, backoff) * 1_000_000
