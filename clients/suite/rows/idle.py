"""The idle timeout follows the user's requests, and nothing else."""

import base64
import json
import time
from contextlib import ExitStack
from datetime import datetime
from typing import Any

from proxy import Fault
from rows.streams import SOON_SECONDS
from rows.trouble import fail
from shop import Session, Shop, bearer, row
from wire import until

SHORT_IDLE_SECONDS = 8
IDLE_SECONDS = 40
CLOCK_TOLERANCE_SECONDS = 0.2


def last_seen(shop: Shop, session: Session) -> float:
    text = shop.call("GET", f"/v1/sessions/{session.session_id}")["session"]["last_seen_at"]
    return datetime.fromisoformat(text.replace("Z", "+00:00")).timestamp()


def claims_of(jwt: str) -> Any:
    return json.loads(base64.urlsafe_b64decode(jwt.split(".")[1] + "=="))


def wait_for_time(timestamp: float) -> None:
    until("the time arrives", lambda: time.time() >= timestamp + CLOCK_TOLERANCE_SECONDS)


def expect_activity(shop: Shop, session: Session, headers: dict[str, str]) -> None:
    """Checks that a single request counts as soon as a tenth of the idle timeout has passed."""
    previous = last_seen(shop, session)
    shop.me(headers)
    wait_for_time(previous + IDLE_SECONDS / 10)
    shop.me(headers)
    until("the request resets the idle timeout", lambda: last_seen(shop, session) > previous, SOON_SECONDS)


def expect_idle_connections_to_end(shop: Shop) -> None:
    session = shop.start(idle_timeout_seconds=SHORT_IDLE_SECONDS)
    with ExitStack() as connections:
        by_jwt, by_cookie = (
            connections.enter_context(shop.send("GET /events", headers))
            for headers in (bearer(session.jwt), session.cookie)
        )
        for events in (by_jwt, by_cookie):
            events.head().expect(200)
        socket = None if "websocket" in shop.application.entry.lacks else shop.socket(session.cookie)
        if socket is not None:
            connections.enter_context(socket)
            assert socket.ask()
        opened_at = time.time()
        by_cookie.ends_properly(SHORT_IDLE_SECONDS + SOON_SECONDS)
        assert not shop.is_active(session.session_id), "the stream ended before its session"
        until("the WebSocket is closed", lambda: socket is None or socket.ask() is None, SOON_SECONDS)
    assert last_seen(shop, session) < opened_at + 1, "a connection's check counted as activity"
    shop.ask("GET /me", session.cookie).expect(401, "session_expired")


@row("sessions", "network")
def request_with_a_cookie_is_activity(shop: Shop) -> None:
    session = shop.start(idle_timeout_seconds=IDLE_SECONDS)
    expect_activity(shop, session, session.cookie)


@row("sessions", "network")
def request_for_a_passive_path_is_not_activity(shop: Shop) -> None:
    data = base64.b64encode(json.dumps({"cart": '"tea"'}).encode()).decode()
    session = shop.start(idle_timeout_seconds=SHORT_IDLE_SECONDS, data=data)
    started_at, expected = last_seen(shop, session), f"{shop.user} tea"
    assert shop.ask("GET /poll", bearer(session.jwt)).expect(200).text == expected
    assert shop.ask("GET /poll", session.cookie).expect(200).text == expected
    until("the session ends while the page polls", lambda: shop.ask("GET /poll", session.cookie).text != expected)
    assert last_seen(shop, session) == started_at
    until("its last JWT expires", lambda: shop.ask("GET /me", session.cookie).status == 401, SOON_SECONDS)


@row("sessions", "network")
def request_with_only_a_jwt_is_activity(shop: Shop) -> None:
    session = shop.start(idle_timeout_seconds=IDLE_SECONDS)
    expect_activity(shop, session, bearer(session.jwt))


@row("sessions", "network")
def open_connections_are_not_activity(shop: Shop) -> None:
    expect_idle_connections_to_end(shop)


@row("sessions", "network")
def requests_keep_a_stream_open(shop: Shop) -> None:
    session = shop.start(idle_timeout_seconds=SHORT_IDLE_SECONDS)
    with shop.send("GET /events", session.cookie) as events:
        events.head().expect(200)
        deadline = time.monotonic() + SHORT_IDLE_SECONDS * 1.5
        while time.monotonic() < deadline:
            assert events.stream.read1(), "the stream of an active session ended"
            shop.me(session.cookie)


@row("sessions", "network")
def handler_never_gets_an_expired_jwt(shop: Shop) -> None:
    cookie = shop.start(idle_timeout_seconds=2 * SHORT_IDLE_SECONDS).cookie
    first = claims_of(shop.ask("GET /jwt", cookie).expect(200).text)
    wait_for_time(first["exp"])  # The verifier's leeway still covers this JWT.
    sent_at = time.time()
    assert claims_of(shop.ask("GET /jwt", cookie).expect(200).text)["exp"] > sent_at


@row("sessions", "network")
def slow_handler_gets_a_renewed_jwt_without_activity(shop: Shop) -> None:
    active, revoked = (shop.start(idle_timeout_seconds=20) for _ in range(2))
    claims = claims_of(active.jwt)
    wait_seconds = claims["exp"] - claims["iat"] + 5
    request = f"GET /jwt?wait={wait_seconds * 1000}"
    sent_at = time.time()
    with shop.send(request, active.cookie) as slow, shop.send(request, revoked.cookie) as interrupted:
        wait_for_time(sent_at + 3)
        seen_at = last_seen(shop, active)
        shop.call("POST", "/v1/sessions/revoke", {"session_id": revoked.session_id})
        jwt = slow.response().expect(200).text
        assert time.time() > claims["exp"], "the handler did not outlast its first JWT"
        assert claims_of(jwt)["exp"] > sent_at + wait_seconds, "the handler got an expired JWT"
        interrupted.head()
    assert last_seen(shop, active) == seen_at, "a renewal counted as activity"
    shop.ask("GET /me", revoked.cookie).expect(401)


@row("sessions", "network", alone=True)
def renewal_is_early_shared_and_delays_no_page(shop: Shop) -> None:
    cookie = shop.start(idle_timeout_seconds=IDLE_SECONDS).cookie

    def get_jwt() -> str:
        return shop.ask("GET /jwt", cookie).expect(200).text

    first = get_jwt()
    claims = claims_of(first)
    wait_for_time((claims["iat"] + claims["exp"]) / 2)
    proxies = shop.application.proxies
    fail(shop, Fault.HOLDS_CHECKS, Fault.HOLDS_CHECKS)
    began = time.monotonic()
    assert {get_jwt() for _ in range(10)} == {first}
    calls = until("the renewal starts", lambda: sum(proxy.held_checks for proxy in proxies))
    assert calls <= 1 + time.monotonic() - began, "only a timeout may cause another call"
    fail(shop, Fault.NONE, Fault.NONE)
    until("the renewed JWT is in use", lambda: get_jwt() != first)
    assert time.time() < claims["exp"]


@row("sessions", "network", alone=True)
def without_the_feed_only_requests_are_activity(shared: Shop) -> None:
    # Node.js and Python run without the feed on Lambda. In other SDKs, the blocked feed has the same effect.
    application = shared.application
    with application.second_instance(application.cluster, environment={"AWS_LAMBDA_FUNCTION_NAME": "shop"}) as instance:
        shop = Shop(instance)
        fail(shop, Fault.NO_FEED, Fault.NO_FEED)
        session = shop.start(idle_timeout_seconds=IDLE_SECONDS)
        expect_activity(shop, session, session.cookie)
        expect_idle_connections_to_end(shop)
