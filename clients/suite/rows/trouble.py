"""Nodes and processes that fail."""

import signal
from concurrent.futures import ThreadPoolExecutor

from proxy import Fault
from rows.credentials import gateway_jwt
from shop import FRIEND, FROM_FRIEND, Shop, bearer, row
from wire import until


def fail(shop: Shop, *faults: Fault) -> None:
    for proxy, fault in zip(shop.application.proxies, faults, strict=True):
        proxy.set(fault)


@row("sessions", "network", alone=True)
def node_that_hangs_costs_no_request(shop: Shop) -> None:
    for faults in ((Fault.HANGS, Fault.NONE), (Fault.NONE, Fault.HANGS)):
        unknown = shop.start().cookie
        fail(shop, *faults)
        shop.me(unknown)
        shop.ask("POST /logout", shop.login(unknown)).expect(200)


@row("network", alone=True)
def frozen_process_accepts_no_old_jwt(shop: Shop) -> None:
    changed, revoked = shop.start(shop.user + "-changed"), shop.start()
    for session in (changed, revoked):
        shop.me(bearer(session.jwt))
    shop.application.send_signal(signal.SIGSTOP)
    try:
        shop.demote(changed)
        shop.revoke()
        waiting = [shop.send("GET /me", bearer(session.jwt)) for session in (changed, revoked)]
    finally:
        shop.application.send_signal(signal.SIGCONT)
    statuses = {request.response().status for request in waiting}
    assert statuses <= ({401, 503} if "sessions" in shop.application.entry.lacks else {401}), statuses


@row("sessions", "network", alone=True)
def without_the_feed_a_node_decides(shop: Shop) -> None:
    session = shop.start()
    shop.me(session.cookie)
    fail(shop, Fault.NO_FEED, Fault.NO_FEED)
    shop.demote(session)
    assert shop.me(session.cookie)["role"] == "guest"
    shop.ask("GET /me", bearer(session.jwt)).expect(401, "session_changed")
    other = shop.start()
    assert shop.me({**other.cookie, **bearer(gateway_jwt())})["session_id"] == shop.me(bearer(other.jwt))["session_id"]
    shop.revoke()
    for headers in (session.cookie, bearer(other.jwt)):
        shop.ask("GET /me", headers).expect(401, "session_revoked")


@row("network", alone=True)
def without_nodes_a_jwt_gets_503(shop: Shop) -> None:
    credential = bearer(shop.start().jwt)
    fail(shop, Fault.DOWN, Fault.DOWN)
    refusal = until("a refusal", lambda: it if (it := shop.ask("GET /me", credential)).status != 200 else None)
    assert int(refusal.expect(503).headers["retry-after"]) >= 1 and "www-authenticate" not in refusal.headers


@row("sessions", "network", alone=True)
def without_nodes_users_stay_logged_in(shop: Shop) -> None:
    unknown = shop.start().cookie
    fail(shop, Fault.DOWN, Fault.DOWN)
    requests = [("GET /me", unknown), ("POST /logout", unknown), (f"POST /login?user={shop.user}", {})]
    with ThreadPoolExecutor() as pool:
        for response in pool.map(lambda it: shop.ask(it[0], {**it[1], **FROM_FRIEND}), requests):
            assert int(response.expect(503).headers["retry-after"]) >= 1 and response.session_cookie is None, response
            if "cors" not in shop.application.entry.lacks:
                assert response.headers["access-control-allow-origin"] == FRIEND, response
    assert shop.ask("GET /hello", bearer(gateway_jwt())).expect(200).text == "nobody"
    fail(shop, Fault.NONE, Fault.NONE)
    shop.me(unknown)


@row("sessions", "network", alone=True)
def wrong_api_key_is_500_and_logs_nobody_out(shop: Shop) -> None:
    unknown = shop.start().cookie
    fail(shop, Fault.WRONG_KEY, Fault.WRONG_KEY)
    for request, headers in (("GET /me", unknown), (f"POST /login?user={shop.user}", {})):
        response = shop.ask(request, headers).expect(500)
        assert response.session_cookie is None and "www-authenticate" not in response.headers, response
