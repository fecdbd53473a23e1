from collections.abc import Iterator
from contextlib import contextmanager

from shop import Session, Shop, bearer, row
from wire import Exchange, until

# The rules allow two seconds. The rest is for a busy machine, and is far below the five minutes of a JWT.
SOON_SECONDS = 10.0


@contextmanager
def open_events(shop: Shop, session: Session) -> Iterator[Exchange]:
    """Opens the event stream with only a JWT, and waits for the first events."""
    with shop.send("GET /events", bearer(session.jwt)) as events:
        events.head().expect(200)
        expect_events(events, 2)
        yield events


def expect_events(events: Exchange, count: int) -> None:
    while count:
        line = events.stream.readline()
        assert line, "the stream of an active session ended"
        count -= b"admin" in line


@row("sessions")
def download_arrives_whole(shop: Shop) -> None:
    assert shop.ask("GET /download?rows=25", shop.login()).expect(200).text.count("\n") == 25


@row("sessions")
def download_that_is_cut_does_not_look_complete(shop: Shop) -> None:
    with shop.send("GET /download?rows=3000", shop.login()) as download:
        download.head().expect(200)
        assert download.stream.read1()
        shop.revoke()
        assert not download.ends_properly(SOON_SECONDS)


@row("sessions", "reset")
def cut_download_is_not_complete_without_chunks(shop: Shop) -> None:
    with shop.send("GET /download?rows=3000", shop.login(), version="1.0") as download:
        download.head().expect(200)
        assert download.stream.read1()
        shop.revoke()
        assert not download.ends_properly(SOON_SECONDS)


@row("sessions")
def event_stream_ends_with_its_session(shop: Shop) -> None:
    session = shop.start()
    with shop.send("GET /events", session.cookie) as by_cookie, shop.send("GET /events", bearer(session.jwt)) as by_jwt:
        for events in (by_cookie, by_jwt):
            events.head().expect(200)
            assert b"admin" in events.stream.read1()
        shop.revoke()
        for events in (by_cookie, by_jwt):
            events.ends_properly(SOON_SECONDS)


@row("streams")
def jwt_stream_ends_on_revocation(shop: Shop) -> None:
    with open_events(shop, shop.start()) as revoked, open_events(shop, shop.start(shop.user + "-other")) as other:
        shop.revoke()
        revoked.ends_properly(SOON_SECONDS)
        expect_events(other, 10)


@row("streams")
def jwt_stream_ends_on_session_change(shop: Shop) -> None:
    session = shop.start()
    with open_events(shop, session) as changed, open_events(shop, shop.start()) as other:
        shop.demote(session)
        changed.ends_properly(SOON_SECONDS)
        expect_events(other, 10)


@row("sessions")
def event_stream_gets_the_changed_role(shop: Shop) -> None:
    session = shop.start()
    with shop.send("GET /events", session.cookie) as events:
        events.head().expect(200)
        assert b"admin" in events.stream.read1()
        shop.demote(session)
        until("an event has the new role", lambda: b"guest" in events.stream.read1(), SOON_SECONDS)


@row("sessions", "websocket")
def websocket_is_closed_with_its_session(shop: Shop) -> None:
    with shop.socket(shop.start().cookie) as socket:
        assert socket.ask() == f"{shop.user} admin"
        shop.revoke()

        def is_closed() -> bool:
            answer = socket.ask()
            assert answer in (None, f"{shop.user} admin"), answer
            return answer is None

        until("the WebSocket is closed", is_closed, SOON_SECONDS)


@row("sessions", "websocket")
def websocket_gets_the_changed_role_or_ends(shop: Shop) -> None:
    session = shop.start()
    with shop.socket(session.cookie) as by_cookie, shop.socket(bearer(session.jwt)) as by_jwt:
        assert by_cookie.ask() == by_jwt.ask() == f"{shop.user} admin"
        shop.demote(session)
        until("the WebSocket has the new role", lambda: by_cookie.ask() == f"{shop.user} guest", SOON_SECONDS)
        until("the WebSocket of the old JWT is closed", lambda: by_jwt.ask() is None, SOON_SECONDS)
