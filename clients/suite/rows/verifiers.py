"""Failover and key withdrawal, which every verifier must handle."""

import base64
import json
from contextlib import nullcontext

from proxy import Fault
from rows.streams import SOON_SECONDS, open_events
from rows.trouble import fail
from shop import Session, Shop, bearer, row
from wire import Response, until


def verdict(shop: Shop, session: Session) -> Response:
    """The first response to the session's JWT that isn't a 503."""

    def attempt() -> Response | None:
        response = shop.ask("GET /me", bearer(session.jwt))
        return None if response.status == 503 else response

    return until("the application stops returning 503", attempt)


def expect_revocation_to_arrive(shop: Shop) -> None:
    """Revokes a session without confirmation, so that a valid JWT is also checked throughout a failover."""
    active, revoked = shop.start(), shop.start()
    verdict(shop, revoked).expect(200)
    shop.call("POST", "/v1/sessions/revoke", {"session_id": revoked.session_id})

    def has_arrived() -> bool:
        verdict(shop, active).expect(200)
        return verdict(shop, revoked).status != 200

    until("the revocation arrives", has_arrived)
    verdict(shop, revoked).expect(401, "session_revoked")
    verdict(shop, active).expect(200)


@row("network", alone=True)
def verifier_survives_the_loss_of_each_node(shop: Shop) -> None:
    for fault in (Fault.DOWN, Fault.HANGS):
        for faults in ((fault, Fault.NONE), (Fault.NONE, fault)):
            fail(shop, *faults)
            expect_revocation_to_arrive(Shop(shop.application))


@row("network", alone=True)
def service_starts_with_one_node_down(shop: Shop) -> None:
    with shop.application.second_instance(shop.application.cluster, first_node=Fault.DOWN) as application:
        expect_revocation_to_arrive(Shop(application))


@row("network", alone=True)
def withdrawn_key_invalidates_cached_jwts_and_streams(shared: Shop) -> None:
    with shared.application.cluster.dedicated() as cluster, shared.application.second_instance(cluster) as application:
        shop = Shop(application)
        session = shop.start()
        verdict(shop, session).expect(200)
        kid = json.loads(base64.urlsafe_b64decode(session.jwt.split(".")[0] + "=="))["kid"]
        with nullcontext() if "streams" in application.entry.lacks else open_events(shop, session) as events:
            shop.call("POST", f"/admin/v1/keys/{kid}/withdraw", {"confirm": "everywhere"})
            verdict(shop, session).expect(401, "token_invalid")
            if events:
                events.ends_properly(SOON_SECONDS)
        verdict(shop, shop.start()).expect(200)
