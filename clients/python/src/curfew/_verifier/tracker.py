"""Processes what the nodes send: the stream, the list and the other responses. It does no I/O."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from .lease import Anchor, Anchors
from .messages import FeedError, Message, Position
from .revocations import FullError
from .sse import Event, EventParser

if TYPE_CHECKING:
    from .clock import Reading
    from .core import Core
    from .messages import FreshnessFields, Revocation
    from .watches import Watches

EVENTS = frozenset({"hello", "heartbeat", "revocation", "confirm", "resync"})
"""The events whose data is read."""
ASKED_MAX = 8
"""How many nonces may wait for a response."""


@dataclass
class Due:
    """What the caller must do at once after some bytes of the stream."""

    keys: bool = False
    """Fetch the keys."""
    resync: bool = False
    """Read the list again."""
    confirm: int | None = None
    """Acknowledge this log index or a later one."""
    beats: int = 0
    """How many heartbeats the bytes had."""
    renewed: bool = False
    """Whether one of them renewed the lease."""

    def __bool__(self) -> bool:
        return self.keys or self.resync or self.confirm is not None


@dataclass(frozen=True)
class Ack:
    """What an acknowledgement says, besides its nonce."""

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
    """Everything up to this log index is in force here."""
    since_us: int
    """Since when it is."""
    news: int = 0
    """The highest log index for which a confirmation may wait."""
    confirm: int = 0
    """The highest log index for which one does wait."""
    acked: int = 0
    renewed_us: int = 0
    """When a heartbeat of this stream last renewed the lease."""
    anchored: Reading | None = None
    """When the request left whose response is the newest anchor of this node."""


@dataclass
class Tracker:
    """What is known of the feed."""

    core: Core
    watches: Watches
    position: Position | None = None
    """The place after which a stream continues."""
    is_listed: bool = False
    """Whether all pages of the list have been read."""
    is_full: bool = False
    """Whether there was no room for a revocation."""
    cursor: str | None = None
    """The next page of the list."""
    stream: Stream | None = None
    _cluster: str | None = None
    _listing: str | None = None
    """The cluster of the pages so far."""
    _must_reach: int = 0
    """The list must reach this log index."""
    _anchors: Anchors = field(default_factory=Anchors)
    _asked: dict[str, Reading] = field(default_factory=dict)
    _parser: EventParser = field(default_factory=EventParser)

    def ask(self, nonce: str, now: Reading) -> None:
        """A request with this nonce leaves now."""
        if len(self._asked) >= ASKED_MAX:
            del self._asked[next(iter(self._asked))]
        self._asked[nonce] = now

    def open(self) -> None:
        """A new stream begins, or the stream has ended."""
        self._parser, self.stream = EventParser(), None
        if not self.is_listed:
            self.position = None  # it stands behind a gap

    def receive(self, data: bytes, now: Reading) -> Due:
        """Processes bytes of the stream. After an error, the caller must leave the stream."""
        due = Due()
        try:
            for event in self._parser.feed(data):
                self._event(event, now, due)
        except FeedError:
            self.open()
            raise
        return due

    def begin_list(self, now: Reading) -> None:
        """The next page of the list will be the first one."""
        while self.core.sweep(now):
            pass
        self._listing, self.cursor, self.is_full = None, None, False

    def read_list(self, body: bytes, now: Reading) -> bool:
        """Processes a page of the list; returns whether the list is complete. After an error, begin it again."""
        listing, self._listing, self.cursor = self._listing, None, None
        message = Message(body)
        freshness, position, cursor = (
            message.freshness_fields(),
            message.position(),
            message.optional_text("next_cursor"),
        )
        revocations = message.revocations()
        if self._redeem(message.optional_text("nonce"), freshness, now) is None:
            raise FeedError("a response does not repeat the nonce of the request, so it may come from a cache")
        if {self.stream.cluster if self.stream else None, listing} - {None, position.cluster}:
            raise FeedError("the list comes from two clusters")
        self._enter(position.cluster)
        if not self._add(revocations, now):
            raise FeedError("the memory for revocations is full")
        self.core.set_time(freshness.now_ms, now.boot_us)
        if cursor is not None:
            self._listing, self.cursor = position.cluster, cursor
            return False
        if position.index < self._must_reach:
            raise FeedError("the node that sent the list is behind")
        if self.position is None or self.position.index < position.index:
            self.position = position
        self.is_listed, self.is_full, self._must_reach = True, False, 0
        if self.stream:
            self.stream.since_us = now.boot_us
        self.watches.fill_gap(now)
        return True

    def read_ack(self, body: bytes, ack: Ack | None, now: Reading) -> None:
        """Processes the response to an acknowledgement, which is an anchor too."""
        message = Message(body)
        freshness = message.freshness_fields()
        asked, stream = self._redeem(message.optional_text("nonce"), freshness, now), self.stream
        if asked is None:
            raise FeedError("a response does not repeat the nonce of the request, so it may come from a cache")
        if stream and freshness.boot == stream.boot:
            stream.anchored = asked
        if stream and ack and ack.subscriber == stream.subscriber:
            stream.acked = max(ack.index, stream.acked)

    def ack(self, now: Reading) -> Ack | None:
        """What to acknowledge now. ``None`` without a stream, and while the list is incomplete."""
        stream = self.stream
        if stream is None or not self.is_listed:
            return None
        return Ack(stream.subscriber, stream.index, (now.boot_us - stream.since_us) // 1000)

    def wants_ack(self, now: Reading) -> bool:
        """Whether an acknowledgement is due soon: for a revocation, or because there is no anchor."""
        stream = self.stream
        if stream is None or not self.is_listed:
            return False
        return stream.news > stream.acked or stream.anchored is None or stream.anchored.jumps != now.jumps

    def forget_position(self) -> None:
        """A node has refused the position, so the list must be read."""
        self.position, self.is_listed = None, False

    def _event(self, event: Event, now: Reading, due: Due) -> None:
        if (event.name == "hello") == (self.stream is not None):
            raise FeedError("a stream must have one hello, as its first event")
        if event.name in EVENTS:
            self._known_event(event, Message(event.data), now, due)
        elif event.name == "keys":
            due.keys = True
            self.core.keys_changed()
        if event.id is not None:
            self._move_to(Position.read(event.id))

    def _known_event(self, event: Event, message: Message, now: Reading, due: Due) -> None:
        if event.name == "hello":
            self._hello(message, event.id is not None, now)
        elif event.name == "heartbeat":
            due.beats += 1
            freshness = message.freshness_fields()
            self._reached(freshness.index, now)
            due.renewed |= self._beat(freshness, now)
        elif event.name == "revocation":
            index, revocations = message.integer("index"), message.revocations()
            if self._add(revocations, now):
                self._news(index, now)
            else:
                self._must_reach = max(index, self._must_reach)
        elif event.name == "confirm":
            index = message.integer("index")
            self._news(index, now)
            if self.stream:
                self.stream.confirm = max(index, self.stream.confirm)
            due.confirm = index if self.is_listed else None
        else:
            due.resync = True
            self._resync(message.position())

    def _hello(self, message: Message, follows: bool, now: Reading) -> None:
        freshness, cluster, nonce = message.freshness_fields(), message.text("cluster"), message.optional_text("nonce")
        subscriber, heartbeat_ms = message.text("subscriber"), message.integer("heartbeat_ms")
        self._enter(cluster)
        # Without an id, a resync follows: what came before this log index has not arrived here.
        index = freshness.index if follows else 0
        self.stream = Stream(subscriber, cluster, freshness.boot, heartbeat_ms, index, now.boot_us)
        self.stream.anchored = self._redeem(nonce, freshness, now)
        self._beat(freshness, now)

    def _beat(self, freshness: FreshnessFields, now: Reading) -> bool:
        """Renews the lease if the heartbeat gives one. Returns whether the verifier is fresh by it."""
        self.core.set_time(freshness.now_ms, now.boot_us)
        lease = self._anchors.lease(freshness, now) if self.is_listed else None
        if lease is None:
            return False
        self.core.renew(lease, now)
        is_fresh = now.boot_us < lease.until_us
        if self.stream and is_fresh:
            self.stream.renewed_us = now.boot_us
        return is_fresh

    def _add(self, revocations: list[Revocation], now: Reading) -> bool:
        """Stores revocations, and ends their watches. Returns ``False`` if there was no room."""
        try:
            for revocation in revocations:
                self.core.revocations.add(revocation, now.boot_us)
        except FullError:
            self.is_listed, self.is_full = False, True
        self.watches.revoked(revocations)
        return not self.is_full

    def _reached(self, index: int, now: Reading) -> None:
        """Everything up to this log index is in force here."""
        if self.stream and index > self.stream.index:
            self.stream.index, self.stream.since_us = index, now.boot_us

    def _news(self, index: int, now: Reading) -> None:
        self._reached(index, now)
        if self.stream:
            self.stream.news = max(index, self.stream.news)

    def _resync(self, position: Position) -> None:
        if self.stream is None or position.cluster != self.stream.cluster:
            raise FeedError("a resync is from a different cluster")
        self.core.doubt_time()
        self._asked.clear()
        self.position, self._listing, self.cursor, self.is_listed = None, None, None, False
        self._must_reach = max(position.index, self._must_reach)

    def _move_to(self, position: Position) -> None:
        if self.stream is None or position.cluster != self.stream.cluster:
            raise FeedError("an event ID is from a different cluster")
        self.position = position

    def _enter(self, cluster: str) -> None:
        """The next messages come from this cluster. What was known of another is deleted."""
        known, self._cluster = self._cluster, cluster
        if known in (None, cluster):
            return
        self.core.clear()
        self.position, self._listing, self.cursor = None, None, None
        self.is_listed, self.is_full, self._must_reach = False, False, 0
        self.watches.end_all("session_revoked")

    def _redeem(self, nonce: str | None, freshness: FreshnessFields, now: Reading) -> Reading | None:
        """Stores an anchor if the response echoes an open nonce. Returns when the request left."""
        asked = self._asked.pop(nonce or "", None)
        if asked is None or asked.jumps != now.jumps:
            return None
        self._anchors.add(Anchor(asked, freshness.boot, freshness.t_ms))
        return asked
