"""What keeps working while no node is reachable."""

from typing import Any

from application import START_SECONDS
from proxy import Fault
from rows.streams import SOON_SECONDS, open_events
from rows.trouble import fail
from rows.verifiers import verdict
from shop import Session, Shop, bearer, row
from wire import Exchange, until

ACCEPT_SECONDS = 600
SUBSCRIBE = "GET /v1/revocations/stream?ack=1&stale=fail_closed"
SUBSCRIBER_HEADERS = {"host": "127.0.0.1", "curfew-scopes": "session, user, all, key, change, application"}


def confirm(shop: Shop, session: Session) -> Any:
    """Revokes a session, and returns the confirmation."""
    body = {"session_id": session.session_id, "confirm": "everywhere"}
    return shop.call("POST", "/v1/sessions/revoke", body)["confirmed"]


def confirm_after_a_lease(shop: Shop, session: Session) -> Any:
    """A subscriber that never acknowledges delays the confirmation until a verifier without the feed is stale."""
    cluster = shop.application.cluster
    with Exchange(cluster.api_ports[0], SUBSCRIBE, {**SUBSCRIBER_HEADERS, **bearer(cluster.key)}) as subscriber:
        subscriber.head().expect(200)
        return confirm(shop, session)


@row("network", alone=True)
def public_route_keeps_working_for_logged_in_users(shop: Shop) -> None:
    session = shop.start()
    fail(shop, Fault.DOWN, Fault.DOWN)
    until("GET /me returns 503", lambda: shop.ask("GET /me", bearer(session.jwt)).status == 503)
    for headers in ({}, bearer(session.jwt), session.cookie):
        assert shop.ask("GET /public", headers).expect(200).text == "public"


@row("network", "streams", alone=True)
def jwt_stream_ends_with_the_lease(shop: Shop) -> None:
    session = shop.start()
    with open_events(shop, session) as events:
        fail(shop, Fault.HANGS, Fault.HANGS)
        events.ends_properly(SOON_SECONDS)
    fail(shop, Fault.NONE, Fault.NONE)
    verdict(shop, session).expect(200)


@row("network", "sessions", alone=True)
def cookie_streams_end_with_the_lease(shop: Shop) -> None:
    cookie = shop.start().cookie
    with shop.send("GET /events", cookie) as events, shop.send("GET /download?rows=3000", cookie) as download:
        for stream in (events, download):
            stream.head().expect(200)
        fail(shop, Fault.DOWN, Fault.DOWN)
        events.ends_properly(SOON_SECONDS)
        assert not download.ends_properly(SOON_SECONDS)


@row("network", "accept", alone=True)
def accept_mode_enforces_known_revocations_and_is_reported(shared: Shop) -> None:
    settings = {"CURFEW_STALE": "accept", "CURFEW_ACCEPT_SECONDS": str(ACCEPT_SECONDS)}
    with (
        shared.application.cluster.dedicated() as cluster,
        shared.application.second_instance(cluster, environment=settings) as application,
    ):
        shop = Shop(application)
        known = shop.start()
        shop.revoke()
        missed = shop.start()
        verdict(shop, missed).expect(200)  # Some integrations start their verifier for the first credential.

        def accepts_without_a_node() -> bool:
            # Some packages ask a node until they have a lease, so the outage may begin too early.
            fail(shop, Fault.NONE)
            until("the verifier acknowledges a revocation", lambda: confirm(shop, shop.start())["verifiers"]["acked"])
            verdict(shop, missed).expect(200)
            fail(shop, Fault.DOWN)
            return shop.ask("GET /me", bearer(missed.jwt)).status == 200

        until("the verifier has a lease", accepts_without_a_node, START_SECONDS)
        confirmed = confirm_after_a_lease(shop, missed)
        assert not confirmed["early"], confirmed
        assert {entry["accept_seconds"] for entry in confirmed["unbounded"]} == {ACCEPT_SECONDS}, confirmed
        shop.me(bearer(missed.jwt))
        shop.ask("GET /me", bearer(known.jwt)).expect(401, "session_revoked")
        fail(shop, Fault.NONE)
        until("the missed revocation arrives", lambda: verdict(shop, missed).status == 401)


@row("sessions", "network", "accept", alone=True)
def accept_mode_asks_a_node_first(shared: Shop) -> None:
    settings = {"CURFEW_STALE": "accept", "CURFEW_ACCEPT_SECONDS": str(ACCEPT_SECONDS)}
    with (
        shared.application.cluster.dedicated() as cluster,
        shared.application.second_instance(cluster, environment=settings) as application,
    ):
        shop = Shop(application)
        active, revoked, changed = (shop.start(f"{shop.user}-{number}") for number in range(3))
        for session in (active, revoked):
            shop.me(session.cookie)
        until("the verifier acknowledges a revocation", lambda: confirm(shop, shop.start())["verifiers"]["acked"])
        confirm_after_a_lease(shop, shop.start())  # By now, the verifier also has the keys.
        fail(shop, Fault.NO_FEED)
        shop.demote(changed)
        confirm_after_a_lease(shop, revoked)
        rejected = (revoked.cookie, bearer(revoked.jwt), bearer(changed.jwt))
        for headers in rejected:
            shop.ask("GET /me", headers).expect(401)
        fail(shop, Fault.DOWN)
        for headers in (active.cookie, bearer(active.jwt)):
            shop.me(headers)
        for headers in rejected:
            assert shop.ask("GET /me", headers).status in (401, 503), "the outage revived a rejected credential"
        confirm(shop, active)
        fail(shop, Fault.NO_FEED)
        shop.ask("GET /me", active.cookie).expect(401, "session_revoked")
