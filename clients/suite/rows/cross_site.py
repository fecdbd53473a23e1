from shop import FROM_FRIEND, FROM_STRANGER, Shop, bearer, row

FORM_OF_PROVIDER = {
    "origin": "null",
    "sec-fetch-site": "cross-site",
    "sec-fetch-mode": "navigate",
    "sec-fetch-dest": "document",
}


@row("sessions")
def other_sites_can_neither_post_nor_log_in(shop: Shop) -> None:
    cookie = shop.login()
    for forged in (
        FROM_STRANGER,
        FORM_OF_PROVIDER,
        {"origin": "https://blog.shop.example", "sec-fetch-site": "same-site"},
        {"origin": "https://stranger.example"},
        {"origin": "https://friend.example.stranger.example"},
        {"origin": "null"},
    ):
        shop.ask("POST /logout", {**cookie, **forged}).expect(403, "cross_site_request")
        assert shop.ask(f"POST /login?user={shop.user}", forged).expect(403).session_cookie is None
    shop.me(cookie)


@row("sessions")
def own_pages_and_programs_can_post(shop: Shop) -> None:
    session = shop.start()
    for own in ({}, {"origin": "https://shop.example"}, {"origin": "null", "sec-fetch-site": "same-origin"}):
        shop.ask("POST /me", {**session.cookie, **own}).expect(200)
    shop.ask("POST /me", {**bearer(session.jwt), **FROM_STRANGER}).expect(200)


@row("sessions")
def trusted_origin_gets_a_cookie_that_it_can_send(shop: Shop) -> None:
    cookie = shop.ask(f"POST /login?user={shop.user}", FROM_FRIEND).expect(200).session_cookie
    assert cookie and cookie.attributes["samesite"] == "none" and "secure" in cookie.attributes, cookie
    for request in ("GET /me", "POST /me"):
        shop.ask(request, {**cookie.header, **FROM_FRIEND}).expect(200)


@row("sessions")
def other_sites_get_the_user_only_by_a_link(shop: Shop) -> None:
    cookie = {**shop.login(), "sec-fetch-site": "cross-site"}
    for mode, destination, user in [
        ("navigate", "document", shop.user),
        ("navigate", "iframe", "nobody"),
        ("no-cors", "script", "nobody"),
        ("cors", "empty", "nobody"),
    ]:
        response = shop.ask("GET /hello", {**cookie, "sec-fetch-mode": mode, "sec-fetch-dest": destination})
        assert (response.text, response.session_cookie) == (user, None), (mode, destination)


@row("sessions")
def provider_can_post_the_login_to_one_path(shop: Shop) -> None:
    earlier = shop.start()
    for cookie in ({}, earlier.cookie):
        response = shop.ask(f"POST /callback?user={shop.user}", {**cookie, **FORM_OF_PROVIDER}).expect(200)
        assert response.session_cookie, response
        shop.me(response.session_cookie.header)
    assert not shop.is_active(earlier.session_id)
    shop.ask(f"POST /login?user={shop.user}&next=/callback", FORM_OF_PROVIDER).expect(403)


@row("sessions", "websocket")
def only_own_users_and_pages_open_a_websocket(shop: Shop) -> None:
    cookie = shop.login()
    for headers, statuses in [
        ({**cookie, "origin": "https://shop.example"}, {101}),
        ({**cookie, "origin": FROM_FRIEND["origin"]}, {101}),
        ({**cookie, "origin": FROM_STRANGER["origin"]}, {403}),
        ({}, {401, 403}),
    ]:
        with shop.socket(headers) as socket:
            assert socket.status in statuses, (socket.status, headers)
