import base64
import json
import time

from cluster import SESSIONS_PER_USER_MAX
from shop import FROM_STRANGER, Shop, bearer, row
from wire import until


def gateway_jwt() -> str:
    """A JWT as a login provider makes it. It has a `sid` too."""
    header = {"alg": "RS256", "typ": "JWT", "kid": "of-the-gateway"}
    claims = {"iss": "https://gateway.example", "aud": "shop", "sub": "gateway", "sid": "5e1f-0c", "exp": 2**32}
    parts = [json.dumps(header).encode(), json.dumps(claims).encode(), bytes(256)]
    return ".".join(base64.urlsafe_b64encode(part).rstrip(b"=").decode() for part in parts)


@row()
def jwt_counts_until_its_revocation(shop: Shop) -> None:
    session = shop.start()
    assert shop.me(bearer(session.jwt)) == {"user_id": shop.user, "session_id": session.session_id, "role": "admin"}
    assert shop.me({"authorization": f"bearer {session.jwt}"})["user_id"] == shop.user
    shop.revoke()
    shop.ask("GET /me", bearer(session.jwt)).expect(401, "session_revoked")


@row()
def jwt_from_before_a_change_is_refused(shop: Shop) -> None:
    session = shop.start()
    shop.me(bearer(session.jwt))
    shop.demote(session)
    shop.ask("GET /me", bearer(session.jwt)).expect(401, "session_changed")


@row()
def forged_and_foreign_jwts_log_nobody_in(shop: Shop) -> None:
    header, _, signature = shop.start().jwt.split(".")
    forged = f"{header}.{shop.start(shop.user + '-boss').jwt.split('.')[1]}.{signature}"
    for jwt in (forged, shop.start(audience=["billing"]).jwt, gateway_jwt(), "eyJ.e.e"):
        shop.ask("GET /me", bearer(jwt)).expect(401)


@row("sessions")
def login_lasts_until_the_logout(shop: Shop) -> None:
    cookie = shop.login()
    me = shop.me(cookie)
    assert (me["user_id"], me["role"]) == (shop.user, "buyer")
    deletion = shop.ask("POST /logout", cookie).expect(200).session_cookie
    assert deletion and (deletion.name, deletion.value, deletion.attributes["max-age"]) == ("__Host-session", "", "0")
    assert "secure" in deletion.attributes
    assert not shop.is_active(me["session_id"])
    shop.ask("GET /me", cookie).expect(401)
    shop.ask("POST /logout", cookie).expect(200)


@row("sessions")
def session_token_counts_until_its_revocation(shop: Shop) -> None:
    session = shop.start()
    for headers in (session.cookie, bearer(session.token)):
        assert shop.me(headers)["session_id"] == session.session_id
    shop.revoke()
    for headers in (session.cookie, bearer(session.token)):
        shop.ask("GET /me", headers).expect(401, "session_revoked")
        assert shop.ask("GET /hello", headers).expect(200).text == "nobody"


@row("sessions")
def session_of_another_audience_logs_nobody_in(shop: Shop) -> None:
    session = shop.start(audience=["billing"])
    for headers in (session.cookie, bearer(session.token)):
        assert shop.ask("GET /me", headers).expect(401).session_cookie is None


@row("sessions")
def changed_role_counts_with_the_next_request(shop: Shop) -> None:
    session = shop.start()
    assert shop.me(session.cookie)["role"] == "admin"
    shop.demote(session)
    assert shop.me(session.cookie)["role"] == "guest"


@row("sessions")
def logout_everywhere_ends_other_browsers(shop: Shop) -> None:
    here, there = shop.login(), shop.start()
    kept = shop.ask("POST /logout-everywhere?keep=1", here).expect(200).session_cookie
    assert kept and not shop.is_active(there.session_id)
    here = kept.header
    own, there = shop.me(here)["session_id"], shop.start()
    shop.ask("POST /logout-everywhere", here).expect(200)
    assert not shop.is_active(own) and not shop.is_active(there.session_id)
    shop.ask("POST /logout-everywhere", here).expect(401)


@row("sessions")
def foreign_bearer_leaves_the_cookie_in_force(shop: Shop) -> None:
    of_billing = shop.start(shop.user + "-billing", audience=["billing"])
    for authorization in ("Basic YTpi", "Bearer opaque", f"Bearer {gateway_jwt()}", f"Bearer {of_billing.jwt}"):
        session = shop.start()
        headers = {**session.cookie, "authorization": authorization}
        assert shop.me(headers)["session_id"] == session.session_id
        shop.ask("POST /logout", headers).expect(200)
        assert not shop.is_active(session.session_id), authorization
    assert shop.is_active(of_billing.session_id)


@row("sessions")
def gateways_copy_of_the_cookie_is_checked_as_one(shop: Shop) -> None:
    session = shop.start()
    headers = {**session.cookie, **bearer(session.jwt)}
    shop.ask("POST /me", {**headers, **FROM_STRANGER}).expect(403, "cross_site_request")
    assert shop.ask("POST /factor", headers).expect(200).session_cookie


@row("sessions")
def logout_ends_the_sessions_of_header_and_cookie(shop: Shop) -> None:
    of_cookie, of_header = shop.start(), shop.start(shop.user + "-other")
    headers = {**of_cookie.cookie, **bearer(of_header.jwt)}
    assert shop.me(headers)["session_id"] == of_header.session_id
    shop.ask("POST /logout", headers).expect(200)
    assert not shop.is_active(of_cookie.session_id) and not shop.is_active(of_header.session_id)


@row("sessions")
def logout_beside_an_ended_bearer_ends_the_cookie(shop: Shop) -> None:
    ended = shop.start()
    shop.revoke()
    session = shop.start()
    headers = {**session.cookie, **bearer(ended.jwt)}
    assert shop.ask("GET /me", headers).expect(401, "session_revoked").session_cookie is None
    shop.ask("POST /logout", headers).expect(200)
    assert not shop.is_active(session.session_id)


@row("sessions")
def logout_with_an_outdated_jwt_ends_its_session(shop: Shop) -> None:
    session = shop.start()
    shop.demote(session)
    shop.ask("POST /logout", bearer(session.jwt)).expect(200)
    assert not shop.is_active(session.session_id)


@row("sessions")
def request_keeps_its_identity_after_a_logout(shop: Shop) -> None:
    def is_let_in_before_the_logout() -> bool:
        cookie = shop.login()
        before = shop.me(cookie)
        slow = shop.send("POST /me?wait=2500", cookie)
        time.sleep(0.3)
        shop.ask("POST /logout", cookie).expect(200)
        response = slow.response()
        assert response.status == 401 or response.expect(200).json == before, response
        return response.status == 200

    until("a slow request passes its guard before the logout", is_let_in_before_the_logout)


@row("sessions")
def login_ends_the_earlier_session(shop: Shop) -> None:
    earlier = shop.start(shop.user + "-before")
    cookie = shop.login(earlier.cookie)
    assert shop.me(cookie)["user_id"] == shop.user
    assert not shop.is_active(earlier.session_id)
    shop.ask("GET /me", earlier.cookie).expect(401)


@row("sessions", "network")
def refused_login_keeps_the_earlier_session(shop: Shop) -> None:
    cookie = shop.login()
    too_long = shop.ask(f"POST /login?user={shop.user}&ttl=999999999999", cookie).expect(500)
    full = shop.user + "-full"
    for _ in range(SESSIONS_PER_USER_MAX):
        shop.start(full)
    too_many = shop.ask(f"POST /login?user={full}", cookie).expect(409)
    assert too_long.session_cookie is None and too_many.session_cookie is None
    assert shop.is_active(shop.me(cookie)["session_id"])


@row("sessions", "network")
def new_login_needs_no_room_under_the_limit(shop: Shop) -> None:
    earlier, *others = [shop.start() for _ in range(SESSIONS_PER_USER_MAX)]
    shop.me(shop.login(earlier.cookie))
    assert all(shop.is_active(other.session_id) for other in others)


@row("sessions")
def user_sees_and_ends_other_devices(shop: Shop) -> None:
    here, there = {**shop.login(), "accept": "application/json"}, shop.start()
    assert there.session_id in shop.ask("GET /devices", here).expect(200).text
    shop.ask("POST /devices?end=others", {**here, **FROM_STRANGER}).expect(403)
    ended = shop.ask("POST /devices?end=others", here)
    assert ended.status < 400 and ended.session_cookie and not shop.is_active(there.session_id)
    shop.me(ended.session_cookie.header)
    shop.ask("GET /devices", {"accept": "application/json"}).expect(401)


@row("sessions", "network")
def impersonator_cannot_log_the_user_out(shop: Shop) -> None:
    customer, staff = shop.start(), shop.start(shop.user + "-staff")
    impersonation = shop.start(actor={"session_token": staff.token, "reason": "support"})
    for headers in (impersonation.cookie, bearer(impersonation.jwt)):
        for request in ("POST /logout-everywhere", "POST /logout-everywhere?keep=1"):
            shop.ask(request, headers).expect(403)
    shop.ask("POST /logout", impersonation.cookie).expect(200)
    assert shop.is_active(customer.session_id) and not shop.is_active(impersonation.session_id)
