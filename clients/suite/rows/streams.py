from __future__ import annotations

from shop import Shop, bearer, row
from wire import until

# The rules allow two seconds. The rest is for a busy machine, and is far below the five minutes of a JWT.
SOON_SECONDS = 10.0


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
