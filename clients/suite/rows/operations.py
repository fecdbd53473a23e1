"""Revocations and changes by user or tag, and the requests that overlap them."""

from collections.abc import Callable
from datetime import UTC, datetime

from rows.data import Step, data_request
from rows.rotation import Device, cookie, refresh_cookie
from shop import Shop, bearer, row
from wire import Headers, Response, until


def overlap(shop: Shop, interruption: Callable[[], object], step: Step, headers: Headers | None = None) -> Response:
    """Runs `interruption` after a request has begun, and before that request runs `step`."""
    begun, resumed = (shop.start(f"{shop.user}-signal").session_id for _ in range(2))
    request = shop.send(data_request(("revoke", begun), ("wait-for-end", resumed), step), headers)
    until("the request has begun", lambda: not shop.is_active(begun))
    interruption()
    shop.call("POST", "/v1/sessions/revoke", {"session_id": resumed})
    return request.response()


def revoke_tag(shop: Shop, tag: str) -> int:
    return int(shop.call("POST", "/v1/sessions/revoke", {"tag": tag, "confirm": "everywhere"})["revoked"])


@row("sessions")
def login_cannot_overtake_a_revocation(shop: Shop) -> None:
    tag = f"org:{shop.user}"
    login = ("login-with-tag", shop.user, tag)
    for operation in (shop.revoke, lambda: revoke_tag(shop, tag)):
        assert overlap(shop, operation, login).expect(409).session_cookie is None
    assert revoke_tag(shop, tag) == 0
    overlap(shop, lambda: revoke_tag(shop, f"{tag}-other"), login).expect(200)
    overlap(shop, shop.revoke, ("login-ignoring-overlap", shop.user)).expect(200)


@row("sessions", "network", alone=True)
def login_cannot_overtake_a_revocation_of_everyone(shared: Shop) -> None:
    with shared.application.cluster.dedicated() as cluster, shared.application.second_instance(cluster) as application:
        shop = Shop(application)

        def revoke_everyone() -> None:
            shop.call("POST", "/v1/sessions/revoke", {"issued_before": datetime.now(UTC).isoformat()})

        assert overlap(shop, revoke_everyone, ("login", shop.user)).expect(409).session_cookie is None
        shop.me(shop.login())


def set_role(shop: Shop, tag: str, role: str) -> None:
    shop.call("POST", "/v1/sessions/change", {"tag": tag, "claims": {"role": role}})


@row("sessions")
def login_includes_only_a_change_that_it_overlaps(shop: Shop) -> None:
    tag = f"org:{shop.user}"
    login = ("login-with-tag", shop.user, tag)
    cookie = overlap(shop, lambda: set_role(shop, tag, "guest"), login).expect(200).session_cookie
    assert cookie and shop.me(cookie.header)["role"] == "guest"
    cookie = shop.ask(data_request(login)).expect(200).session_cookie
    assert cookie and shop.me(cookie.header)["role"] is None


@row("sessions")
def update_and_step_up_keep_a_change_that_they_overlap(shop: Shop) -> None:
    tag = f"org:{shop.user}"
    session = shop.start()
    overlap(shop, lambda: set_role(shop, tag, "guest"), ("set-tag", tag), session.cookie).expect(200)
    assert shop.me(session.cookie)["role"] == "guest"
    cookie = overlap(shop, lambda: set_role(shop, tag, "buyer"), ("factor",), session.cookie).expect(200).session_cookie
    assert cookie and shop.me(cookie.header)["role"] == "buyer"


@row("sessions")
def switch_cannot_overtake_a_revocation(shop: Shop) -> None:
    first, second = f"org:{shop.user}-1", f"org:{shop.user}-2"
    session = shop.start(tags=[first])
    overlap(shop, lambda: revoke_tag(shop, second), ("set-tag", second), session.cookie).expect(409)
    shop.ask(data_request(("set-tag", second)), session.cookie).expect(200)
    until("the previous JWT is rejected", lambda: shop.ask("GET /me", bearer(session.jwt)).status == 401)
    assert (revoke_tag(shop, first), revoke_tag(shop, second)) == (0, 1)


@row("sessions")
def login_follows_an_earlier_revocation_or_its_own(shop: Shop) -> None:
    shop.revoke()
    earlier = shop.me(shop.login())["session_id"]
    response = shop.ask(data_request(("revoke-user", shop.user), ("login", shop.user))).expect(200)
    assert response.session_cookie and not shop.is_active(earlier)
    shop.me(response.session_cookie.header)


@row("sessions")
def logout_of_other_devices_ends_copies_of_this_one(shop: Shop) -> None:
    for request in ("POST /logout-everywhere?keep=1", "POST /devices?end=others"):
        session = shop.start()
        shop.me(session.cookie)
        response = shop.ask(request, {**session.cookie, "accept": "application/json"}).expect(200)
        assert response.session_cookie and response.session_cookie.value not in response.text
        assert shop.me(response.session_cookie.header)["session_id"] == session.session_id
        shop.ask("GET /me", session.cookie).expect(401)
        copy = bearer(session.jwt)
        until("the copied JWT is rejected", lambda: shop.ask("GET /me", copy).status == 401)  # noqa: B023


@row("sessions")
def copy_cannot_overtake_the_logout_of_other_devices(shop: Shop) -> None:
    session, responses = shop.start(), list[Response]()

    def owner_logs_out_others() -> None:
        responses.append(shop.ask("POST /logout-everywhere?keep=1", session.cookie).expect(200))

    overlap(shop, owner_logs_out_others, ("logout-others",), bearer(session.jwt)).expect(401)
    assert responses[0].session_cookie
    shop.me(responses[0].session_cookie.header)


@row("sessions")
def logout_of_other_devices_follows_a_change_that_the_session_survived(shop: Shop) -> None:
    tag = f"org:{shop.user}"
    session, other = shop.start(tags=[tag]), shop.start()

    def demote() -> None:
        assert shop.call("POST", "/v1/sessions/change", {"tag": tag, "claims": {"role": "guest"}})["changed"] == 1

    overlap(shop, demote, ("logout-others",), session.cookie).expect(200)
    assert shop.is_active(session.session_id) and not shop.is_active(other.session_id)


@row("sessions", "rotation")
def logout_of_other_devices_replaces_the_refresh_token(shop: Shop) -> None:
    device = Device(shop, "cookie")
    response = shop.ask("POST /logout-everywhere?keep=1", {**bearer(device.jwt), **cookie(device.token)}).expect(200)
    device.send("refresh").expect(401)
    device.send("refresh", refresh_cookie(response).value).expect(200)


@row("sessions")
def extension_cannot_lift_a_maximum_age(shop: Shop) -> None:
    tag = f"org:{shop.user}"
    session = shop.start(tags=[tag], ttl_seconds=7200)
    assert shop.call("POST", "/v1/sessions/change", {"tag": tag, "max_age_seconds": 3600})["changed"] == 1
    shop.ask("POST /extend?seconds=86400", session.cookie).expect(200)
    stored = shop.call("GET", f"/v1/sessions/{session.session_id}")["session"]
    started_at, expires_at = (datetime.fromisoformat(stored[name][:19]) for name in ("started_at", "expires_at"))
    assert (expires_at - started_at).total_seconds() <= 3601 and stored["tags"] == [tag], stored
