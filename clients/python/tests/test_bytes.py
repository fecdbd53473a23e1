"""What the test vectors cannot hold: bytes that are not UTF-8, and texts at the limits of size."""

from __future__ import annotations

import pytest

from curfew._verifier.keys import JWKS_MAX_BYTES, Keys, KeysError
from curfew._verifier.messages import FeedError, Message
from curfew._verifier.sse import EventParser

MIB = 1024 * 1024


def test_events_before_invalid_utf8_count() -> None:
    events = EventParser().feed(b"data: a\n\n: \xff\n\ndata: b\n\n")
    assert next(events).data == "a"
    with pytest.raises(FeedError):
        next(events)


def test_limit_counts_all_lines_of_one_event() -> None:
    def text(size: int) -> bytes:
        return f":{'x' * (size - 8)}\r\ndata:é\r\n\r\n".encode()

    assert len(list(EventParser().feed(text(MIB) * 2))) == 2
    with pytest.raises(FeedError):
        list(EventParser().feed(text(MIB + 1)))


@pytest.mark.parametrize("body", [b'{"user_id":"\xff"}', b'{"user_id":"\xed\xa0\x80"}', "{}".encode("utf-16")])
def test_response_that_is_not_utf8_is_refused(body: bytes) -> None:
    with pytest.raises(FeedError):
        Message(body)


def test_key_set_above_its_limit_is_refused() -> None:
    assert len(Keys.read(b'{"keys":[]}'.ljust(JWKS_MAX_BYTES))) == 0
    with pytest.raises(KeysError):
        Keys.read(b'{"keys":[]}'.ljust(JWKS_MAX_BYTES + 1))
