"""Outages, the accept mode, and serverless functions."""

import asyncio
import signal
import threading
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest
from cluster import Cluster
from page import write_examples
from servers import serve
from signer import NOW, fresh_core, sign

from curfew import AsyncClient, LoginRequired, Refused, SettingsError, Unavailable
from curfew._http import AsyncSender, Response
from curfew._verifier.clock import Reading
from curfew._verifier.lease import NO_LEASE
from curfew.web import AsyncSession, Web, WebRequest

UNUSED_NODE: Any = {"nodes": "http://127.0.0.1:0", "api_key": "cfk_1"}


async def open_session(web: Web, credential: str = "cft_" + "A" * 43, site: str = "same-origin") -> AsyncSession:
    headers = {"authorization": f"Bearer {credential}", "sec-fetch-site": site}
    request = WebRequest("POST", "https", "shop.example", "/", None, headers.get)
    return AsyncSession(web, await web.enter(request, web.async_nodes), web.async_nodes)


def test_lambda_starts_no_feed_and_asks_a_node_each_time(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_LAMBDA_FUNCTION_NAME", "shop")
    threads = set(threading.enumerate())
    web = Web(nodes=cluster.urls, api_key=cluster.key)
    web.request_verifier.start()
    started = cluster.start_session("lambda")
    jwt, token = started["session_jwt"], started["session_token"]

    async def verdict(credential: str) -> str | None:
        session = await open_session(web, credential)
        return session.state.refused.code if session.state.refused else session.user_id

    async def verdicts(*credentials: str) -> set[str | None]:
        return set(await asyncio.gather(*map(verdict, credentials)))

    with mock.patch.object(AsyncClient, "authenticate", wraps=web.async_nodes.client.authenticate) as authenticate:
        for _ in range(2):
            assert asyncio.run(verdicts(jwt, jwt, token, token)) == {"lambda"}
        with mock.patch("time.time", return_value=time.time() + 600):
            assert asyncio.run(verdict(jwt)) == "token_expired"
    assert authenticate.call_count == 8
    assert "curfew-feed" not in {thread.name for thread in set(threading.enumerate()) - threads}
    cluster.call("POST", "/v1/sessions/revoke", {"user_id": "lambda"})
    assert asyncio.run(verdicts(jwt, token)) == {"session_revoked"}


def test_lambda_starts_the_feed_when_it_is_needed(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_LAMBDA_FUNCTION_NAME", "shop")
    jwt = cluster.start_session("deferred")["session_jwt"]
    with Web(nodes=cluster.urls, api_key=cluster.key).verifier as verifier:
        verifier.ready()
        assert (verifier.verify(jwt).user_id, verifier.status.fresh) == ("deferred", True)
    key = cluster.call("POST", "/admin/v1/api-keys", {"name": "deferred", "scopes": ["revocations:read"]})
    web = Web(nodes=cluster.urls, api_key=key["key"])
    with web.request_verifier:
        assert asyncio.run(open_session(web, jwt)).user_id == "deferred"


def test_frozen_function_misses_no_revocation(cluster: Cluster, tmp_path: Path) -> None:
    write_examples(tmp_path)
    command = ("uvicorn", "--port={port}", "fastapi_app:app")
    headers = {"Authorization": f"Bearer {cluster.start_session('frozen')['session_jwt']}"}
    with (
        serve(tmp_path, cluster.urls, cluster.key, *command, AWS_LAMBDA_FUNCTION_NAME="shop") as server,
        server.browser() as browser,
    ):
        assert browser.get("/", headers=headers).status_code == 200
        server.process.send_signal(signal.SIGSTOP)
        cluster.call("POST", "/v1/sessions/revoke", {"user_id": "frozen"})
        server.process.send_signal(signal.SIGCONT)
        assert browser.get("/", headers=headers).json()["code"] == "session_revoked"


def test_one_request_at_a_time_probes_during_a_known_outage(monkeypatch: pytest.MonkeyPatch) -> None:
    node = SimpleNamespace(status=503, count=0)

    async def send(*_: object) -> Response:
        node.count += 1
        headers: Any = {"retry-after": "60"} if node.count == 1 else {}
        await asyncio.sleep(0)
        return Response(node.status, headers, b'{"code": "session_not_found"}')

    monkeypatch.setattr(AsyncSender, "send", send)
    monkeypatch.setattr("curfew._circuit_breaker.time", SimpleNamespace(monotonic=lambda: 0.0))

    async def scenario() -> None:
        web = Web(**UNUSED_NODE, feed=False, on_outage="continue")
        session = await open_session(web)
        assert (session.user_id, session.is_unavailable) == (None, True)
        for call in (session.require(), session.logout(), session.login("ada")):
            with pytest.raises(Unavailable):
                await call
        await asyncio.gather(*(open_session(web) for _ in range(20)))
        assert node.count == 2
        visitor = await open_session(web, "")
        for write in (visitor.login("ada"), visitor.refresh("cft_" + "a" * 96)):
            with pytest.raises(Unavailable):
                await write
        assert node.count == 4
        with pytest.raises(Unavailable):
            await open_session(web, site="cross-site")
        node.count = 0
        with pytest.raises(Unavailable):
            await open_session(Web(**UNUSED_NODE, feed=False))
        node.status = 401
        for recovered in await asyncio.gather(*(open_session(web) for _ in range(12))):
            with pytest.raises(LoginRequired):
                await recovered.require()

    asyncio.run(scenario())


@pytest.mark.parametrize("is_suspended", [False, True])
@pytest.mark.parametrize(("period", "end", "code"), [(60, 60, "verifier_stale"), (600, 305, "token_expired")])
def test_accept_mode_ends_with_its_period_or_the_jwt(period: int, end: int, code: str, *, is_suspended: bool) -> None:
    def after(seconds: int) -> Reading:
        boot_us = NOW.boot_us + (0 if is_suspended else seconds * 1_000_000)
        return Reading(boot_us, NOW.wall_ms + seconds * 1000, int(is_suspended))

    core = fresh_core(NOW.boot_us)
    core.lease = core.lease._replace(acquired_at=NOW)
    core.accept_seconds = period
    assert core.verify(sign(), after(end - 1)).user_id == "ada"
    with pytest.raises(Refused) as rejection:
        core.verify(sign(), after(end))
    assert rejection.value.code == code
    core.lease = NO_LEASE
    with pytest.raises(Refused, match="not up to date"):
        core.verify(sign(), NOW._replace(boot_us=1))


@pytest.mark.parametrize(
    "options",
    [
        *({"stale": "accept", "accept_seconds": seconds} for seconds in (None, 0, 1.5, True, 86_401)),
        {"stale": "open"},
        {"accept_seconds": 60},
        {"stale": "accept", "accept_seconds": 60, "feed": False},
        {"feed": "no"},
        {"on_outage": True},
    ],
)
def test_invalid_or_ineffective_settings_are_rejected(options: Any) -> None:
    with pytest.raises(SettingsError):
        Web(**UNUSED_NODE, **options)
