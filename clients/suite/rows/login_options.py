"""Options that apply to one login, and changes to all of a user's logins."""

from rows import rotation
from shop import Shop, bearer, row
from wire import Exchange, SetCookie, until


def expect_no_expiry(cookie: SetCookie | None) -> SetCookie:
    assert cookie and cookie.value and not cookie.attributes.keys() & {"max-age", "expires"}, cookie
    return cookie


@row("sessions")
def cookie_ends_with_the_browser(shop: Shop) -> None:
    cookie = expect_no_expiry(shop.ask(f"POST /login?user={shop.user}&ttl=600&remember=0").expect(200).session_cookie)
    for request in ("POST /extend?seconds=3600", "POST /factor"):
        cookie = expect_no_expiry(shop.ask(request, cookie.header).expect(200).session_cookie)
    remembered = shop.ask(f"POST /login?user={shop.user}", cookie.header).expect(200).session_cookie
    assert remembered and "max-age" in remembered.attributes, remembered


@row("sessions")
def cookie_of_another_process_ends_with_the_browser(shop: Shop) -> None:
    session = shop.start(ttl_seconds=600, attributes={"cookie_lifetime": "browser"})
    shop.call("POST", "/v1/sessions/authenticate", {"session_token": session.token, "extend_seconds": 3600})
    assert shop.ask("GET /me", session.cookie).expect(200).session_cookie is None
    expect_no_expiry(shop.ask("POST /factor", session.cookie).expect(200).session_cookie)


@row("sessions", "rotation")
def refresh_cookie_ends_with_the_browser(shop: Shop) -> None:
    login = f"POST /rotation?action=login&user={shop.user}&mode=cookie&remember=0"
    response = Exchange(shop.application.port, login, {}, {}).response().expect(200)
    token = expect_no_expiry(rotation.refresh_cookie(response)).value
    response = rotation.post(shop, "refresh", rotation.cookie(rotation.backdated(token))).expect(200)
    cookie = expect_no_expiry(rotation.refresh_cookie(response))
    response = rotation.post(shop, "factor", {**cookie.header, **bearer(response.json["jwt"])}).expect(200)
    expect_no_expiry(rotation.refresh_cookie(response))


@row("sessions")
def login_can_lower_the_session_limit(shop: Shop) -> None:
    oldest = shop.start()
    login = f"POST /login?user={shop.user}&limit=2"
    cookie = shop.ask(login).expect(200).session_cookie
    assert cookie
    cookie = shop.ask(login, cookie.header).expect(200).session_cookie  # The replaced session doesn't count.
    assert cookie and shop.is_active(oldest.session_id)
    newer_id = shop.me(cookie.header)["session_id"]
    # The suite's cluster rejects a login over the limit. A fake has the default policy, which evicts the oldest.
    rejects = shop.application.has_network
    shop.ask(login).expect(409 if rejects else 200)
    assert shop.is_active(oldest.session_id) == rejects
    assert shop.is_active(newer_id)


@row("sessions")
def role_changes_in_all_sessions_of_one_user(shop: Shop) -> None:
    shop.start()
    shop.revoke()
    first, second, other = shop.start(), shop.start(), shop.start(f"{shop.user}-other")
    assert shop.me(first.cookie)["role"] == "admin"
    assert shop.ask(f"POST /role?user={shop.user}&role=guest").expect(200).json == {"changed": 2}
    until("both sessions have the role", lambda: {shop.me(one.cookie)["role"] for one in (first, second)} == {"guest"})
    shop.ask("GET /me", bearer(first.jwt)).expect(401, "session_changed")
    assert shop.me(other.cookie)["role"] == "admin"
