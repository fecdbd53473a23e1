"""The thread that sends acknowledgements and fetches the keys and the issuer while the stream is open."""

import json
import random

from .._http import NodeError
from .clock import Reading
from .feed import Feed, StatusError, log, require_ok
from .keys import KeysError
from .messages import FeedError
from .nodes import idle_timeout_seconds, with_jitter

ANCHOR_SECONDS = 30.0
"""The maximum interval between acknowledgements, each of which provides a new anchor."""
ACK_HEARTBEATS = 16
"""The maximum delay, in heartbeat intervals, for an acknowledgement that nobody is waiting for."""
ACK_RETRY_SECONDS = 1.0
KEYS_REFRESH_SECONDS = 300.0
KEYS_RETRY_MIN_SECONDS = 0.1
KEYS_RETRY_MAX_SECONDS = 10.0
NO_KEYS_RETRY_MAX_SECONDS = 1.0
"""Retries are faster until the verifier is ready, because it rejects every JWT."""
TIMEOUT_SECONDS = 3.0


class Requester:
    def __init__(self, feed: Feed, nodes: tuple[str, ...]) -> None:
        self._feed = feed
        self._nodes = nodes
        self._sender = feed.sender()
        self._next_key_fetch_us = 0
        self._keys_retry_seconds = KEYS_RETRY_MIN_SECONDS
        self._key_fetches_handled = 0
        self._ack_planned_us = 0
        self._ack_retry_us = 0
        self._anchor_interval_us = _to_micros(with_jitter(ANCHOR_SECONDS))

    def run(self) -> None:
        """Runs until the verifier is closed."""
        feed = self._feed
        while not feed.is_closed:
            feed.requests_due.clear()
            try:
                wait_us = min(self._refresh_keys_if_due(), self._send_ack_if_due())
            except Exception:
                log.exception("a background request failed")
                wait_us = _to_micros(ACK_RETRY_SECONDS)
            feed.requests_due.wait(min(max(wait_us / 1_000_000, 0), KEYS_REFRESH_SECONDS))
        self._sender.close()

    def _refresh_keys_if_due(self) -> int:
        """Returns the microseconds until the next fetch."""
        core = self._feed.core
        now_us = self._now_us()
        has_new_request = core.key_fetches_requested > self._key_fetches_handled
        if now_us < self._next_key_fetch_us and not has_new_request:
            return self._next_key_fetch_us - now_us
        self._key_fetches_handled = core.key_fetches_requested
        has_issuer = self._fetch_issuer()  # Goes first, because storing the keys marks the fetch as complete.
        if self._fetch_keys() and has_issuer:
            pause = with_jitter(KEYS_REFRESH_SECONDS)
            self._keys_retry_seconds = KEYS_RETRY_MIN_SECONDS
            self._feed.notify()
        else:
            max_pause = KEYS_RETRY_MAX_SECONDS if self._feed.is_ready() else NO_KEYS_RETRY_MAX_SECONDS
            pause = with_jitter(self._keys_retry_seconds)
            self._keys_retry_seconds = min(self._keys_retry_seconds * 2, max_pause)
        self._next_key_fetch_us = self._now_us() + _to_micros(pause)
        return _to_micros(pause)

    def _fetch_keys(self) -> bool:
        """Tries each node in turn. Returns whether the keys are up to date."""
        feed = self._feed
        core = self._feed.core
        requested = core.key_fetches_requested
        changes = core.key_changes
        stale_jwks: bytes | None = None
        for node in self._nodes_by_preference():
            try:
                request = feed.get(node, "/.well-known/jwks.json", TIMEOUT_SECONDS, alg="all")
                response = require_ok(self._sender.send(request))
                with feed.lock:
                    if core.key_changes != changes:
                        return False  # The response may predate the key change.
                    if response.headers.get("curfew-stale") == "true":
                        stale_jwks = response.body
                        continue
                    core.set_keys(response.body, requested)
                return True
            except KeysError as error:
                log.error("rejected the public keys from %s: %s", node, error)
            except (NodeError, StatusError) as error:
                log.info("no public keys from %s: %s", node, error)
        if stale_jwks and not core.keys:
            with feed.lock:
                core.set_keys(stale_jwks, 0)
            feed.notify()
        return False

    def _fetch_issuer(self) -> bool:
        """Fetches the issuer unless it is configured. Returns ``False`` if every node fails."""
        feed = self._feed
        if not feed.core.discovers_issuer:
            return True
        for node in self._nodes_by_preference():
            try:
                request = feed.get(node, "/.well-known/openid-configuration", TIMEOUT_SECONDS)
                issuer = json.loads(require_ok(self._sender.send(request)).body)["issuer"]
                if isinstance(issuer, str) and issuer:
                    feed.core.set_issuer(issuer)
                    return True
            except (NodeError, StatusError, ValueError, KeyError, TypeError) as error:
                log.info("no issuer from %s: %s", node, error)
        return False

    def _nodes_by_preference(self) -> list[str]:
        """Puts the followed node first, because it is sure to have the keys that it announced."""
        followed = self._feed.node
        return sorted(random.sample(self._nodes, len(self._nodes)), key=lambda node: node != followed)

    def _send_ack_if_due(self) -> int:
        """Returns the microseconds to wait before checking again."""
        feed = self._feed
        now = self._feed.clocks.read()
        due_us = max(self._ack_due_us(now), self._ack_retry_us)
        if due_us > now.boot_us:
            return due_us - now.boot_us
        node = feed.node
        stream = feed.tracker.stream
        with feed.lock:
            ack = feed.tracker.ack(now)
        if node is None or stream is None or ack is None:
            return _to_micros(KEYS_REFRESH_SECONDS)
        body = {**vars(ack), "nonce": feed.new_nonce()}
        timeout = idle_timeout_seconds(stream.heartbeat_ms)
        try:
            response = require_ok(self._sender.send(feed.post(node, "/v1/revocations/ack", timeout, body)))
            with feed.lock:
                feed.tracker.read_ack(response.body, ack, feed.clocks.read())
        except (NodeError, StatusError, FeedError) as error:
            log.debug("an acknowledgement failed: %s", error)
            self._ack_retry_us = self._now_us() + _to_micros(with_jitter(ACK_RETRY_SECONDS))
        self._ack_planned_us = 0
        self._anchor_interval_us = _to_micros(with_jitter(ANCHOR_SECONDS))
        return 0

    def _ack_due_us(self, now: Reading) -> int:
        """Returns the boot clock time at which the next acknowledgement is due."""
        stream = self._feed.tracker.stream
        if stream is None or not self._feed.tracker.has_complete_list:
            return now.boot_us + _to_micros(KEYS_REFRESH_SECONDS)
        if stream.confirm > stream.acked or stream.anchored_at is None or stream.anchored_at.jumps != now.jumps:
            return now.boot_us
        if stream.pending_index > stream.acked:
            # Add jitter, because a burst of acknowledgements would delay the revocation for other verifiers.
            delay_us = _to_micros(with_jitter(stream.heartbeat_ms * ACK_HEARTBEATS / 1000))
            self._ack_planned_us = self._ack_planned_us or now.boot_us + delay_us
            return min(self._ack_planned_us, stream.anchored_at.boot_us + self._anchor_interval_us)
        return stream.anchored_at.boot_us + self._anchor_interval_us

    def _now_us(self) -> int:
        return self._feed.clocks.read().boot_us


def _to_micros(seconds: float) -> int:
    return int(seconds * 1_000_000)
