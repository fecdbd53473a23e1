"""Processes what the nodes send: the stream, the list and the other responses. It does no I/O."""

from dataclasses import dataclass, field

from .clock import Reading
from .core import Core
from .lease import Anchor, Anchors
from .messages import FeedError, FreshnessFields, Message, Position, Revocation
from .revocations import FullError
from .sse import Event, EventParser
from .watches import Watches

EVENTS = frozenset({"hello", "heartbeat", "revocation", "confirm", "resync"})
"""The events whose data is parsed."""
PENDING_NONCES_MAX = 8


@dataclass
class StreamUpdate:
    """The result of processing a stream chunk, including the actions that the caller must take immediately."""

    keys: bool = False
    """Fetch the keys."""
    resync: bool = False
    """Read the list again."""
    confirm: int | None = None
    """Acknowledge this log index or a later one."""
    heartbeats: int = 0
    renewed: bool = False
    """Whether a heartbeat renewed the lease."""

    def __bool__(self) -> bool:
        return self.keys or self.resync or self.confirm is not None


@dataclass(frozen=True)
class Ack:
    """The fields of an acknowledgement, except for its nonce."""

    subscriber: str
    index: int
    held_ms: int


@dataclass
class Stream:
    """A stream that has sent ``hello``."""

    subscriber: str
    cluster: str
    boot: str
    heartbeat_ms: int
    index: int
    """All revocations up to this log index have been applied."""
    since_us: int
    """When ``index`` was applied."""
    pending_index: int = 0
    """The highest log index that a confirmation might be waiting for."""
    confirm: int = 0
    """The highest log index that a confirmation is known to be waiting for."""
    acked: int = 0
    renewed_us: int = 0
    """When a heartbeat of this stream last renewed the lease."""
    anchored_at: Reading | None = None
    """The send time of the request that produced this node's newest anchor."""


@dataclass
class Tracker:
    """The state of the feed protocol."""

    core: Core
    watches: Watches
    position: Position | None = None
    """The position from which a new stream resumes."""
    has_complete_list: bool = False
    is_full: bool = False
    """Whether a revocation didn't fit in the store."""
    cursor: str | None = None
    """The next page of the list."""
    stream: Stream | None = None
    _cluster: str | None = None
    _list_cluster: str | None = None
    """The cluster that sent the previous pages."""
    _min_list_index: int = 0
    _anchors: Anchors = field(default_factory=Anchors)
    _pending_nonces: dict[str, Reading] = field(default_factory=dict)
    _parser: EventParser = field(default_factory=EventParser)

    def register_nonce(self, nonce: str, now: Reading) -> None:
        """Records the send time of a request."""
        if len(self._pending_nonces) >= PENDING_NONCES_MAX:
            del self._pending_nonces[next(iter(self._pending_nonces))]
        self._pending_nonces[nonce] = now

    def open(self) -> None:
        """Resets the stream state when a stream opens or closes."""
        self._parser = EventParser()
        self.stream = None
        if not self.has_complete_list:
            self.position = None  # Resuming from here would skip a gap.

    def receive(self, data: bytes, now: Reading) -> StreamUpdate:
        """Processes a stream chunk. After an error, the caller must disconnect."""
        update = StreamUpdate()
        try:
            for event in self._parser.feed(data):
                self._handle_event(event, now, update)
        except FeedError:
            self.open()
            raise
        return update

    def begin_list(self, now: Reading) -> None:
        """Prepares to load the list from its first page."""
        while self.core.sweep(now):
            pass
        self._list_cluster = self.cursor = None
        self.is_full = False

    def read_list(self, body: bytes, now: Reading) -> bool:
        """Processes a page and returns whether the list is complete. After an error, restart from the first page."""
        list_cluster = self._list_cluster
        self._list_cluster = self.cursor = None
        message = Message(body)
        freshness = message.freshness_fields()
        position = message.position()
        cursor = message.optional_text("next_cursor")
        revocations = message.revocations()
        if self._redeem_nonce(message.optional_text("nonce"), freshness, now) is None:
            raise FeedError("a response does not repeat the nonce of the request, so it may come from a cache")
        if {self.stream.cluster if self.stream else None, list_cluster} - {None, position.cluster}:
            raise FeedError("the list comes from two clusters")
        self._set_cluster(position.cluster)
        if not self._store_revocations(revocations, now):
            raise FeedError("the memory for revocations is full")
        self.core.set_time(freshness.now_ms, now.boot_us)
        if cursor is not None:
            self._list_cluster = position.cluster
            self.cursor = cursor
            return False
        if position.index < self._min_list_index:
            raise FeedError("the node that sent the list is behind")
        if self.position is None or self.position.index < position.index:
            self.position = position
        self.has_complete_list = True
        self.is_full = False
        self._min_list_index = 0
        if self.stream:
            self.stream.since_us = now.boot_us
        self.watches.end_expired(now)
        return True

    def read_ack(self, body: bytes, ack: Ack | None, now: Reading) -> None:
        """Processes an acknowledgement response, which also provides an anchor."""
        message = Message(body)
        freshness = message.freshness_fields()
        sent_at = self._redeem_nonce(message.optional_text("nonce"), freshness, now)
        stream = self.stream
        if sent_at is None:
            raise FeedError("a response does not repeat the nonce of the request, so it may come from a cache")
        if stream and freshness.boot == stream.boot:
            stream.anchored_at = sent_at
        if stream and ack and ack.subscriber == stream.subscriber:
            stream.acked = max(ack.index, stream.acked)

    def ack(self, now: Reading) -> Ack | None:
        """Builds an acknowledgement, or returns ``None`` if there is no stream or the list is incomplete."""
        stream = self.stream
        if stream is None or not self.has_complete_list:
            return None
        return Ack(stream.subscriber, stream.index, (now.boot_us - stream.since_us) // 1000)

    def wants_ack(self, now: Reading) -> bool:
        """Whether a revocation is unacknowledged or the stream needs a new anchor."""
        stream = self.stream
        if stream is None or not self.has_complete_list:
            return False
        return stream.pending_index > stream.acked or not (stream.anchored_at and stream.anchored_at.jumps == now.jumps)

    def forget_position(self) -> None:
        """Forces a reload of the list, for example after a node rejects the position."""
        self.position = None
        self.has_complete_list = False

    def _handle_event(self, event: Event, now: Reading, update: StreamUpdate) -> None:
        if (event.name == "hello") == (self.stream is not None):
            raise FeedError("a stream must have one hello, as its first event")
        if event.name in EVENTS:
            self._dispatch_event(event, Message(event.data), now, update)
        elif event.name == "keys":
            update.keys = True
            self.core.keys_changed()
        if event.id is not None:
            self.position = self._check_cluster(Position.read(event.id))

    def _dispatch_event(self, event: Event, message: Message, now: Reading, update: StreamUpdate) -> None:
        if event.name == "hello":
            self._handle_hello(message, event.id is not None, now)
        elif event.name == "heartbeat":
            update.heartbeats += 1
            freshness = message.freshness_fields()
            self._advance_index(freshness.index, now)
            update.renewed |= self._renew_lease(freshness, now)
        elif event.name == "revocation":
            index = message.integer("index")
            revocations = message.revocations()
            if self._store_revocations(revocations, now):
                self._record_pending(index, now)
            else:
                self._min_list_index = max(index, self._min_list_index)
        elif event.name == "confirm":
            index = message.integer("index")
            self._record_pending(index, now)
            if self.stream:
                self.stream.confirm = max(index, self.stream.confirm)
            update.confirm = index if self.has_complete_list else None
        else:
            update.resync = True
            self._handle_resync(message.position())

    def _handle_hello(self, message: Message, is_resumed: bool, now: Reading) -> None:
        freshness = message.freshness_fields()
        cluster = message.text("cluster")
        nonce = message.optional_text("nonce")
        subscriber = message.text("subscriber")
        heartbeat_ms = message.integer("heartbeat_ms")
        self._set_cluster(cluster)
        # A hello without an ID is followed by a resync, because earlier revocations are missing.
        index = freshness.index if is_resumed else 0
        self.stream = Stream(subscriber, cluster, freshness.boot, heartbeat_ms, index, now.boot_us)
        self.stream.anchored_at = self._redeem_nonce(nonce, freshness, now)
        self._renew_lease(freshness, now)

    def _renew_lease(self, freshness: FreshnessFields, now: Reading) -> bool:
        """Applies a heartbeat. Returns whether it granted an unexpired lease."""
        self.core.set_time(freshness.now_ms, now.boot_us)
        lease = self._anchors.lease(freshness, now) if self.has_complete_list else None
        if lease is None:
            return False
        self.core.renew(lease, now)
        is_fresh = now.boot_us < lease.until_us
        if self.stream and is_fresh:
            self.stream.renewed_us = now.boot_us
        return is_fresh

    def _store_revocations(self, revocations: list[Revocation], now: Reading) -> bool:
        """Stores revocations and ends the affected watches. Returns ``False`` if the store is full."""
        while not self.core.revocations.has_capacity_for(len(revocations)) and self.core.sweep(now):
            pass
        try:
            for revocation in revocations:
                self.core.revocations.add(revocation, now.boot_us)
        except FullError:
            self.has_complete_list = False
            self.is_full = True
        self.watches.end_revoked(revocations)
        return not self.is_full

    def _advance_index(self, index: int, now: Reading) -> None:
        if self.stream and index > self.stream.index:
            self.stream.index = index
            self.stream.since_us = now.boot_us

    def _record_pending(self, index: int, now: Reading) -> None:
        self._advance_index(index, now)
        if self.stream:
            self.stream.pending_index = max(index, self.stream.pending_index)

    def _handle_resync(self, position: Position) -> None:
        self._check_cluster(position)
        self.core.allow_time_reset()
        self._pending_nonces.clear()
        self.forget_position()
        self._list_cluster = self.cursor = None
        self._min_list_index = max(position.index, self._min_list_index)

    def _check_cluster(self, position: Position) -> Position:
        if self.stream is None or position.cluster != self.stream.cluster:
            raise FeedError("an event is from a different cluster")
        return position

    def _set_cluster(self, cluster: str) -> None:
        """Discards all state if the cluster has changed."""
        previous, self._cluster = self._cluster, cluster
        if previous in (None, cluster):
            return
        self.core.clear()
        self.forget_position()
        self._list_cluster = self.cursor = None
        self.is_full = False
        self._min_list_index = 0
        self.watches.end_all("session_revoked")

    def _redeem_nonce(self, nonce: str | None, freshness: FreshnessFields, now: Reading) -> Reading | None:
        """Stores an anchor if the response echoes a pending nonce. Returns the request's send time."""
        sent_at = self._pending_nonces.pop(nonce or "", None)
        if sent_at is None or sent_at.jumps != now.jumps:
            return None
        self._anchors.add(Anchor(sent_at, freshness.boot, freshness.t_ms))
        return sent_at
