from shop import FRIEND, FROM_FRIEND, Shop, bearer, row


@row()
def refusal_is_a_problem_document_with_a_challenge(shop: Shop) -> None:
    jwt = shop.start().jwt
    shop.revoke()
    missing = shop.ask("GET /me").expect(401, "token_missing")
    revoked = shop.ask("GET /me", bearer(jwt)).expect(401, "session_revoked")
    for response in (missing, revoked):
        assert response.headers["content-type"].startswith("application/problem+json"), response
        assert response.json["status"] == 401 and "no-store" in response.words("cache-control"), response
        assert response.headers["www-authenticate"].startswith("Bearer") and jwt not in repr(response)
    assert "error=" not in missing.headers["www-authenticate"]
    assert 'error="invalid_token"' in revoked.headers["www-authenticate"]


@row("sessions")
def challenge_names_the_step_up(shop: Shop) -> None:
    challenge = shop.ask("GET /strong", shop.login()).expect(401).headers["www-authenticate"]
    for part in ('error="insufficient_user_authentication"', 'acr_values="aal2"', 'max_age="300"'):
        assert part in challenge, challenge


@row("sessions")
def error_in_a_handler_has_status_and_challenge(shop: Shop) -> None:
    for headers, part in (({}, "Bearer"), (shop.login(), "insufficient_user_authentication")):
        response = shop.ask("GET /checked", headers).expect(401)
        assert part in response.headers.get("www-authenticate", ""), response


@row("sessions", "cors")
def refusals_keep_the_cors_headers(shop: Shop) -> None:
    cookie = shop.login()
    for request, headers in (("GET /me", {}), ("GET /strong", cookie), ("GET /checked", cookie)):
        response = shop.ask(request, {**headers, **FROM_FRIEND}).expect(401)
        assert response.headers["access-control-allow-origin"] == FRIEND, (request, response)
