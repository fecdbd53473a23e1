"""Splits a stream of Server-Sent Events into its events."""

import codecs
from collections.abc import Iterator
from typing import NamedTuple

from .messages import FeedError

EVENT_MAX_BYTES = 1024 * 1024
"""The maximum event size, excluding line endings. Nodes never send larger events."""


class Event(NamedTuple):
    name: str
    data: str
    id: str | None


class EventParser:
    """An incremental parser that accepts chunks split at any byte."""

    def __init__(self) -> None:
        self._line = bytearray()
        self._lines: list[str] = []
        self._event_bytes = 0
        self._is_first_line = True
        self._is_after_cr = False

    def feed(self, data: bytes) -> Iterator[Event]:
        """Yields completed events lazily, so that those before an error are still delivered."""
        for piece in data.splitlines(keepends=True):
            completes_crlf = self._is_after_cr and piece == b"\n"
            self._is_after_cr = piece.endswith(b"\r")
            text = piece.rstrip(b"\r\n")
            self._event_bytes += len(text)
            if self._event_bytes > EVENT_MAX_BYTES:
                raise FeedError(f"an event is longer than {EVENT_MAX_BYTES} bytes")
            self._line += text
            if text != piece and not completes_crlf and (event := self._end_line()) is not None:
                yield event

    def _end_line(self) -> Event | None:
        line = self._line.removeprefix(codecs.BOM_UTF8) if self._is_first_line else self._line
        self._line = bytearray()
        self._is_first_line = False
        if not line:
            lines = self._lines
            self._lines = []
            self._event_bytes = 0
            return _parse_event(lines)
        try:
            self._lines.append(line.decode())
        except UnicodeDecodeError:
            raise FeedError("the stream is not UTF-8") from None
        return None


def _parse_event(lines: list[str]) -> Event | None:
    name = "message"
    event_id = None
    data: list[str] = []
    for line in lines:
        field, _, value = line.partition(":")
        value = value.removeprefix(" ")
        if field == "data":
            data.append(value)
        elif field == "event":
            name = value
        elif field == "id" and "\0" not in value:
            event_id = value
    return Event(name, "\n".join(data), event_id) if data else None
