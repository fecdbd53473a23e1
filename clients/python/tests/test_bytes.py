"""Cases that the test vectors can't express: invalid UTF-8 and size limits."""

import pytest

from curfew._verifier.keys import JWKS_MAX_BYTES, Keys, KeysError
from curfew._verifier.messages import FeedError, Message
from curfew._verifier.sse import EventParser

MIB = 1024 * 1024


def test_events_before_invalid_utf8_are_delivered() -> None:
    events = EventParser().feed(b"data: a\n\n: \xff\n\ndata: b\n\n")
    assert next(events).data == "a"
    with pytest.raises(FeedError):
        next(events)


def test_size_limit_covers_all_lines_of_an_event() -> None:
    def event_of_size(size: int) -> bytes:
        return f":{'x' * (size - 8)}\r\ndata:é\r\n\r\n".encode()

    assert len(list(EventParser().feed(event_of_size(MIB) * 2))) == 2
    with pytest.raises(FeedError):
        list(EventParser().feed(event_of_size(MIB + 1)))


@pytest.mark.parametrize("body", [b'{"user_id":"\xff"}', b'{"user_id":"\xed\xa0\x80"}', "{}".encode("utf-16")])
def test_non_utf8_response_is_rejected(body: bytes) -> None:
    with pytest.raises(FeedError):
        Message(body)


def test_oversized_key_set_is_rejected() -> None:
    assert len(Keys.read(b'{"keys":[]}'.ljust(JWKS_MAX_BYTES))) == 0
    with pytest.raises(KeysError):
        Keys.read(b'{"keys":[]}'.ljust(JWKS_MAX_BYTES + 1))
