import json
from urllib.parse import quote

from shop import Shop, row


@row("sessions")
def mistyped_guard_cannot_be_made(shop: Shop) -> None:
    def result(options: object) -> str:
        return shop.ask(f"GET /guard?options={quote(json.dumps(options))}").expect(200).text

    for right in ({}, {"acr": "aal2"}, {"max_age": 0}, {"acr": "aal3", "max_age": 300}):
        assert result(right) == "made", right
    wrong_values = [("acr", it) for it in ("AAL2", "aal4", "", 2)] + [("max_age", it) for it in ("1s", "60", -1, True)]
    for name, value in [*wrong_values, ("maxAge", 1), ("role", "admin")]:
        assert result({name: value}) == "refused", (name, value)


@row("sessions")
def second_factor_passes_the_guard_with_a_new_cookie(shop: Shop) -> None:
    weak = shop.login()
    shop.ask("GET /strong", weak).expect(401, "reauthentication_required")
    strong = shop.ask("POST /factor", weak).expect(200).session_cookie
    assert strong and strong.header != weak
    for request in ("GET /strong", "GET /checked"):
        shop.ask(request, strong.header).expect(200)
        shop.ask(request, weak).expect(401)


@row("sessions", "network")
def old_factor_does_not_pass_the_guard(shop: Shop) -> None:
    factors = [{"method": method, "at": "2020-01-01T00:00:00Z"} for method in ("pwd", "otp")]
    cookie = shop.start(factors=factors).cookie
    shop.ask("GET /checked", cookie).expect(200)
    shop.ask("GET /strong", cookie).expect(401, "reauthentication_required")
    for method, status in (("pwd", 401), ("otp", 200)):
        session = shop.start(factors=[*factors, {"method": method}])
        shop.ask("GET /strong", session.cookie).expect(status)


@row("sessions")
def login_revokes_the_session_of_a_replaced_cookie(shop: Shop) -> None:
    session = shop.start()
    shop.ask("POST /factor", session.cookie).expect(200)
    assert "replaced" in shop.ask("POST /me", session.cookie).expect(401).json["detail"]
    assert shop.is_active(session.session_id)
    shop.login(session.cookie)
    assert not shop.is_active(session.session_id)
