"""Refresh token rotation, in cookie mode and body mode."""

import base64

from cluster import SESSIONS_PER_USER_MAX
from proxy import Fault
from shop import FROM_FRIEND, FROM_STRANGER, Shop, bearer, row
from wire import Exchange, Headers, Response, SetCookie

COOKIE = "__Host-session-refresh"
MODES = ("cookie", "body")


def post(shop: Shop, action: str, headers: Headers | None = None, token: object = None, mode: str = "") -> Response:
    request = f"POST /rotation?action={action}&user={shop.user}&mode={mode}"
    body = {} if token is None else {"refresh_token": token}
    return Exchange(shop.application.port, request, headers or {}, body).response()


def cookie(token: str) -> dict[str, str]:
    return {"cookie": f"{COOKIE}={token}"}


def refresh_cookie(response: Response) -> SetCookie:
    [found] = [each for each in response.cookies if each.name.endswith("-refresh")]
    return found


def backdated(token: str) -> str:
    """Zeroes the token's timestamp, so that it is old enough to rotate."""
    content = base64.urlsafe_b64decode(token.removeprefix("cft_"))
    return "cft_" + base64.urlsafe_b64encode(content[:-8] + bytes(8)).decode()


def expect_rejection(response: Response, code: str) -> None:
    """The code may be in the body or the challenge, because some frameworks write their own error pages."""
    response.expect(401)
    assert code in response.text + response.headers["www-authenticate"] and not response.cookies, response


class Device:
    """A logged-in client that stores each new token."""

    def __init__(self, shop: Shop, mode: str, headers: Headers | None = None) -> None:
        self._shop, self._mode = shop, mode
        self.token = self.jwt = ""
        assert self.receive(post(shop, "login", headers, mode=mode))
        self.session_id: str = shop.me(bearer(self.jwt))["session_id"]

    def send(self, action: str, token: str | None = None) -> Response:
        if self._mode == "cookie":
            return post(self._shop, action, cookie(token or self.token))
        return post(self._shop, action, token=token or self.token)

    def receive(self, response: Response) -> bool:
        """Checks that a token arrives only through this mode's channel, and returns whether there was one."""
        assert response.expect(200).words("cache-control") == {"no-store"}, response
        if self._mode == "cookie":
            assert response.json["refresh_token"] is None, response
            token = refresh_cookie(response).value if response.cookies else None
        else:
            assert not response.cookies, response
            token = response.json["refresh_token"]
        self.token, self.jwt = token or self.token, response.json["jwt"]
        return token is not None

    def rotate(self) -> None:
        assert self.receive(self.send("refresh", backdated(self.token)))


@row("sessions", "rotation")
def refresh_cookie_is_protected(shop: Shop) -> None:
    first = refresh_cookie(post(shop, "login", mode="cookie"))
    successor = refresh_cookie(post(shop, "refresh", cookie(backdated(first.value))))
    for each in (first, successor):
        assert each.name == COOKIE and {"httponly", "secure"} <= each.attributes.keys(), each
        assert each.attributes["path"] == "/" and "domain" not in each.attributes, each
        assert 29 * 86400 < int(each.attributes["max-age"]) <= 30 * 86400, each


@row("sessions", "rotation")
def refresh_token_authenticates_no_request(shop: Shop) -> None:
    token = Device(shop, "cookie").token
    for headers in (cookie(token), bearer(token), {"cookie": f"__Host-session={token}"}):
        shop.ask("GET /me", headers).expect(401)


@row("sessions", "rotation")
def jwt_cannot_renew_itself(shop: Shop) -> None:
    jwt = Device(shop, "body").jwt
    post(shop, "refresh", bearer(jwt)).expect(401)
    assert shop.call("POST", "/v1/sessions/authenticate", {"session_jwt": jwt})["session_jwt"] == jwt


@row("sessions", "rotation")
def recent_token_is_neither_rotated_nor_echoed(shop: Shop) -> None:
    for mode in MODES:
        device = Device(shop, mode)
        assert not device.receive(device.send("refresh"))
        device.rotate()
        assert not device.receive(device.send("refresh"))
        assert shop.me(bearer(device.jwt))["session_id"] == device.session_id


@row("sessions", "rotation")
def lost_and_reordered_responses_keep_the_session(shop: Shop) -> None:
    for mode in MODES:
        device = Device(shop, mode)
        for delivered in range(3):
            responses = [device.send("refresh", backdated(device.token)).expect(200) for _ in range(3)]
            assert device.receive(responses[delivered])
        device.rotate()
        shop.me(bearer(device.jwt))


@row("sessions", "rotation")
def reuse_revokes_the_session(shop: Shop) -> None:
    for mode in MODES:
        device = Device(shop, mode)
        copy = device.token
        device.rotate()
        device.rotate()
        expect_rejection(device.send("refresh", copy), "refresh_token_reused")
        expect_rejection(device.send("refresh"), "session_revoked")
        assert not shop.is_active(device.session_id)


@row("sessions", "rotation")
def invalid_refresh_tokens_get_401(shop: Shop) -> None:
    device = Device(shop, "cookie")
    post(shop, "refresh").expect(401)
    expect_rejection(post(shop, "refresh", token="cft_" + "A" * 96), "session_not_found")
    for token in ("", 7, [device.token], device.token + "\n", "x" * 50_000, device.jwt, shop.start().token):
        for action in ("refresh", "logout"):
            expect_rejection(post(shop, action, cookie(device.token), token), "token_invalid")


@row("sessions", "rotation")
def token_for_another_audience_is_rejected(shop: Shop) -> None:
    started = shop.call("POST", "/v1/sessions", {"user_id": shop.user, "audience": ["other"], "rotation": True})
    expect_rejection(post(shop, "refresh", token=started["refresh_token"]), "token_invalid")


@row("sessions", "rotation")
def other_sites_cannot_use_the_refresh_cookie(shop: Shop) -> None:
    headers = cookie(Device(shop, "cookie").token)
    for action in ("refresh", "logout", "login"):
        assert not post(shop, action, {**headers, **FROM_STRANGER}, mode="cookie").expect(403).cookies
    post(shop, "refresh", {**headers, **FROM_FRIEND}).expect(200)


@row("sessions", "rotation")
def logout_needs_only_the_refresh_token(shop: Shop) -> None:
    for mode in MODES:
        device = Device(shop, mode)
        device.rotate()
        for _ in range(2):
            device.send("logout").expect(200)
        assert not shop.is_active(device.session_id)


@row("sessions", "rotation")
def logout_with_a_jwt_keeps_another_users_refresh_cookie(shop: Shop) -> None:
    login = f"POST /rotation?action=login&user={shop.user}-other&mode=cookie"
    response = Exchange(shop.application.port, login, {}, {}).response()
    other = cookie(refresh_cookie(response).value)
    device = Device(shop, "cookie")
    invalid = device.jwt.rpartition(".")[0] + "." + response.json["jwt"].rpartition(".")[2]
    expect_rejection(post(shop, "logout", {**bearer(invalid), **other}), "token_invalid")
    for _ in range(2):  # The retry presents a revoked JWT.
        assert not post(shop, "logout", {**bearer(device.jwt), **other}).expect(200).cookies
        assert not shop.is_active(device.session_id)
        post(shop, "refresh", other).expect(200)


@row("sessions", "rotation")
def logout_with_a_jwt_deletes_any_other_refresh_cookie(shop: Shop) -> None:
    first, second = Device(shop, "cookie"), Device(shop, "cookie")
    unknown = "cft_" + "A" * len(second.token.removeprefix("cft_"))
    for token in (unknown, second.token):
        response = post(shop, "logout", {**bearer(first.jwt), **cookie(token)}).expect(200)
        assert refresh_cookie(response).attributes["max-age"] == "0"
    assert not shop.is_active(first.session_id) and not shop.is_active(second.session_id)


@row("sessions", "rotation")
def logout_deletes_both_cookies(shop: Shop) -> None:
    for request in ("POST /logout", "POST /logout-everywhere"):
        device, plain = Device(shop, "cookie"), shop.start(shop.user + "-other")
        response = shop.ask(request, {"cookie": f"{COOKIE}={device.token}; __Host-session={plain.token}"}).expect(200)
        ages = {each.name: each.attributes["max-age"] for each in response.cookies}
        assert ages == {COOKIE: "0", "__Host-session": "0"}, response
        assert not shop.is_active(device.session_id) and not shop.is_active(plain.session_id)


@row("sessions", "rotation")
def login_replaces_either_kind_of_session_at_the_limit(shop: Shop) -> None:
    plain, *_ = (shop.start() for _ in range(SESSIONS_PER_USER_MAX))
    first = Device(shop, "cookie", plain.cookie)
    second = Device(shop, "cookie", cookie(first.token))
    shop.me(shop.login(cookie(second.token)))
    assert not any(map(shop.is_active, (plain.session_id, first.session_id, second.session_id)))


@row("sessions", "rotation")
def step_up_delivers_the_token_in_the_login_mode(shop: Shop) -> None:
    for mode in MODES:
        device = Device(shop, mode)
        device.rotate()
        previous = device.token
        assert device.receive(post(shop, "factor", bearer(device.jwt)))
        shop.ask("GET /strong", bearer(device.jwt)).expect(200)
        expect_rejection(device.send("refresh", previous), "session_not_found")
        device.rotate()
        shop.ask("GET /strong", bearer(device.jwt)).expect(200)


@row("sessions", "rotation", "network", alone=True)
def stale_verifier_asks_a_node_about_the_jwt(shop: Shop) -> None:
    device = Device(shop, "body")
    for proxy in shop.application.proxies:
        proxy.set(Fault.NO_FEED)
    change = {"claims": {"role": "guest"}, "apply": "now", "confirm": "everywhere"}
    shop.call("PATCH", f"/v1/sessions/{device.session_id}", change)
    shop.ask("GET /me", bearer(device.jwt)).expect(401, "session_changed")
    device.rotate()
    assert shop.me(bearer(device.jwt))["role"] == "guest"


@row("sessions", "rotation")
def only_a_cross_site_login_gets_a_partitioned_cookie(shop: Shop) -> None:
    for headers, name in (({}, COOKIE), (FROM_FRIEND, "__Host-session-partitioned-refresh")):
        first = refresh_cookie(post(shop, "login", headers, mode="cookie"))
        successor = refresh_cookie(post(shop, "refresh", {**FROM_FRIEND, "cookie": f"{name}={backdated(first.value)}"}))
        deletion = refresh_cookie(post(shop, "logout", {**FROM_FRIEND, **successor.header}))
        for each in (first, successor, deletion):
            assert each.name == name and ("partitioned" in each.attributes) == (name != COOKIE), each
            assert each.attributes["samesite"] == "none" and "secure" in each.attributes, each
        expect_rejection(post(shop, "refresh", successor.header), "session_revoked")
