"""POST routes and CORS preflights."""

from shop import FRIEND, FROM_FRIEND, FROM_STRANGER, Shop, bearer, row

PREFLIGHT = {"access-control-request-method": "POST", "access-control-request-headers": "authorization,content-type"}


@row()
def post_requires_a_valid_jwt(shop: Shop) -> None:
    credential = bearer(shop.start().jwt)
    shop.ask("POST /me").expect(401, "token_missing")
    assert shop.ask("POST /me", credential).expect(200).json["user_id"] == shop.user
    shop.revoke()
    shop.ask("POST /me", credential).expect(401, "session_revoked")


@row()
def login_and_logout_reach_the_application(shop: Shop) -> None:
    login = shop.ask(f"POST /login?user={shop.user}").expect(200)
    logout = shop.ask("POST /logout", bearer(shop.start().jwt)).expect(200)
    if "sessions" in shop.application.entry.lacks:
        assert (login.text, logout.text) == ("login", "logout")


@row()
def rejection_creates_no_framework_session(shop: Shop) -> None:
    for request in ("GET /me", "POST /me"):
        assert not shop.ask(request, {"accept": "text/html"}).expect(401).cookies


@row("cors")
def preflight_needs_no_jwt(shop: Shop) -> None:
    response = shop.ask("OPTIONS /me", {**PREFLIGHT, **FROM_FRIEND})
    assert response.status in (200, 204) and response.headers["access-control-allow-origin"] == FRIEND, response
    assert {"authorization", "content-type"} <= response.words("access-control-allow-headers"), response


@row()
def preflight_does_not_run_the_handler(shop: Shop) -> None:
    for headers in ({}, {**PREFLIGHT, **FROM_FRIEND}, {**PREFLIGHT, **FROM_STRANGER}):
        response = shop.ask("OPTIONS /me", headers)
        assert response.status < 500 and "user_id" not in response.text, response
    shop.ask("POST /me", {**PREFLIGHT, **FROM_FRIEND}).expect(401, "token_missing")


@row("cors")
def trusted_origin_can_read_responses_and_rejections(shop: Shop) -> None:
    headers = {**bearer(shop.start().jwt), **FROM_FRIEND}
    accepted = shop.ask("POST /me", headers).expect(200)
    shop.revoke()
    for response in (accepted, shop.ask("POST /me", headers).expect(401, "session_revoked")):
        assert response.headers.get_all("access-control-allow-origin") == [FRIEND], response
