"""A token that ``add_factor`` has replaced has no authority in another process."""

from __future__ import annotations

from contextlib import closing

import pytest
from cluster import Cluster, wait_until

from curfew import LoginRequired
from curfew.web import AsyncSession, Web, WebRequest
from curfew.web.nodes import run


def open_session(web: Web, **headers: str) -> AsyncSession:
    request = WebRequest("POST", "https", "shop.example", "/", None, headers.get)
    return AsyncSession(web, run(web.enter(request, web.nodes)), web.nodes)


@pytest.mark.parametrize("credential", ["session_token", "session_jwt"])
def test_replaced_token_is_rejected(cluster: Cluster, credential: str) -> None:
    here, there = (Web(nodes=cluster.urls, api_key=cluster.key) for _ in range(2))
    started = cluster.start_session("replaced")
    cookie = f"__Host-session={started['session_token']}"
    with here.verifier, there.verifier, closing(here.nodes), closing(there.nodes):
        there.verifier.ready()
        stale = open_session(there, cookie=cookie)
        owner = open_session(here, authorization=f"Bearer {started[credential]}")
        run(owner.add_factor("otp"))
        wait_until("the other process drops the cookie", lambda: open_session(there, cookie=cookie).user_id is None)
        for write in (
            open_session(there, cookie=cookie).logout(),
            open_session(there, authorization=f"Bearer {started['session_token']}").logout(),
            stale.add_factor("otp"),
            stale.change(claims={"role": "admin"}),
            stale.logout_everywhere(keep_this=True),
            stale.logout_everywhere(),
        ):
            with pytest.raises(LoginRequired) as rejection:
                run(write)
            assert rejection.value.code == "session_not_found"
        run(owner.logout())
        run(open_session(there, cookie=cookie).logout())
