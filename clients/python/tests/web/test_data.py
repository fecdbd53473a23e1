"""What is specific to this package's session data. clients/suite tests the behavior that all SDKs share."""

import asyncio

import pytest
from cluster import Cluster
from django.core.exceptions import SynchronousOnlyOperation

from curfew import Client, LoginRequired, RequestRefused
from curfew._request_scope import within
from curfew.django import DjangoSession
from curfew.testing import StandIn
from curfew.web import LoginState, Web, WebRequest, return_path
from curfew.web.nodes import run


def open_session(web: Web, **headers: str) -> DjangoSession:
    """Django's session has both the blocking and the asynchronous methods."""
    request = WebRequest(method="POST", scheme="https", host="shop.example", path="/", client=None, header=headers.get)
    return DjangoSession(web, LoginState(request, web))


@pytest.fixture
def session(curfew: StandIn) -> DjangoSession:
    return open_session(Web())


def test_parallel_writes_in_one_request_share_a_session(cluster: Cluster) -> None:
    web = Web(nodes=cluster.urls, api_key=cluster.key, feed=False)
    session = open_session(web)

    async def write() -> None:
        await asyncio.gather(*(session.adata.set(key, key) for key in "abc"))
        with pytest.raises(SynchronousOnlyOperation):
            session.data.get("a")

    asyncio.run(write())
    assert [session.data.get(key, "missing") for key in "abcd"] == ["a", "b", "c", "missing"]
    web.nodes.close()


def test_mistakes_that_would_lose_a_value_raise(session: DjangoSession) -> None:
    session.data.set("cart", ["tea"])
    with pytest.raises(TypeError, match="must return"):
        session.data.update("cart", lambda cart: cart.append("milk"))
    with pytest.raises(TypeError, match="JSON"):
        session.data.set("cart", {"milk"})
    with pytest.raises(AttributeError):
        session.data.cart = []  # type: ignore[attr-defined]
    assert session.data.get("cart") == ["tea"]
    unawaited = session.adata.set("cart", [])
    with pytest.raises(RuntimeError, match="`await` is missing"):
        session.state.begin_response()
    unawaited.close()


def test_no_session_is_created_after_the_response_has_started(session: DjangoSession) -> None:
    session.state.begin_response()
    with pytest.raises(RuntimeError, match="store session data earlier"):
        session.data.set("cart", [])


def test_logout_between_reading_and_saving_fails_the_save(session: DjangoSession, curfew: StandIn) -> None:
    def revoke_and_change(_: object) -> str:
        curfew.revoke("ada")
        return "tea"

    session.login("ada")
    with pytest.raises(LoginRequired, match="not saved"):
        session.data.update("cart", revoke_and_change)


def test_data_passes_neither_into_nor_out_of_an_impersonation(session: DjangoSession) -> None:
    session.login("staff")
    session.data.set("cart", ["tea"])
    session.login("ada", actor={"reason": "ticket 4711"})
    assert session.data.get("cart") is None
    session.data.set("cart", ["milk"])
    session.login("ada")
    assert session.data.get("cart") is None


def test_return_path_stays_on_the_site() -> None:
    for value in (None, "https://a.example", "//a.example", "/\\a.example", "/\t/a.example", "/.//a.example"):
        assert return_path(value) == "/"
    assert return_path("/thé?from=//a%20b") == "/th%C3%A9?from=//a%20b"


def test_oversized_data_has_its_own_error_in_new_and_existing_sessions(cluster: Cluster) -> None:
    web = Web(nodes=cluster.urls, api_key=cluster.key, feed=False)
    session = open_session(web)
    for _ in range(2):
        with pytest.raises(RequestRefused) as raised:
            session.data.set("note", "x" * 70_000)
        assert raised.value.code == "session_data_too_large"
        session.data.set("note", "x")
    web.nodes.close()


def test_login_with_a_jwt_revokes_a_session_that_has_no_data(curfew: StandIn) -> None:
    web, previous = Web(), curfew.login("ada")
    request = open_session(web, authorization=f"Bearer {previous.jwt}").state.request
    session = DjangoSession(web, run(web.enter(request, web.nodes)))
    assert session.user_id == "ada"
    session.login("ada")
    assert not previous.is_active


@pytest.mark.parametrize("exposed", [None, "session_id", "claims", "jwt", "session_token"])
def test_write_repeats_a_login_that_nobody_has_seen(session: DjangoSession, exposed: str | None) -> None:
    session.login("ada")
    seen = exposed and getattr(session, exposed)
    session.data.set("needs_code", True)
    assert session.data.get("needs_code")
    assert seen == (exposed and getattr(session, exposed))
    statuses = sorted(each["status"] for each in Client().list("ada", status="all"))
    assert statuses == (["active"] if exposed else ["active", "revoked"])


def test_write_does_not_repeat_a_login_that_its_request_has_revoked(session: DjangoSession, curfew: StandIn) -> None:
    session.login("ada")
    with within(session.state.request.scope):
        Client().revoke(user_id="ada")
    with pytest.raises(LoginRequired):
        session.data.set("needs_code", True)
    assert not curfew.sessions("ada")
