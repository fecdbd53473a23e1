from shop import Shop, bearer, row


@row()
def page_of_a_user_is_private_and_varies(shop: Shop) -> None:
    credential = bearer(shop.start().jwt)
    for request in ("GET /me", "GET /hello"):
        response = shop.ask(request, credential).expect(200)
        assert {"cookie", "authorization"} <= response.words("vary"), response
        assert response.words("cache-control") & {"private", "no-store"}, response


@row()
def page_of_a_visitor_varies_too(shop: Shop) -> None:
    response = shop.ask("GET /hello").expect(200)
    assert response.text == "nobody"
    assert {"cookie", "authorization", "accept-language"} <= response.words("vary"), response


@row("sessions")
def guard_alone_makes_a_page_vary(shop: Shop) -> None:
    response = shop.ask("GET /download?rows=1", shop.login()).expect(200)
    assert "cookie" in response.words("vary") and response.words("cache-control") & {"private", "no-store"}, response


@row("sessions")
def page_that_ignores_the_session_stays_public(shop: Shop) -> None:
    response = shop.ask("GET /public", shop.login()).expect(200)
    assert response.words("cache-control") == {"public", "max-age=60"}, response
    assert "cookie" not in response.words("vary") and not response.cookies, response


@row("sessions")
def no_cache_stores_a_new_cookie(shop: Shop) -> None:
    login = shop.ask(f"GET /login?user={shop.user}").expect(200)
    assert login.session_cookie
    for response in (login, shop.ask("POST /logout", login.session_cookie.header).expect(200)):
        assert response.words("cache-control") - {"private"} == {"no-store"}, response
