"""Startup fails if a framework version bypasses the cache patch."""

import asyncio
import contextlib
import runpy
from typing import Any

import pytest
from flask import Flask
from flask_caching import Cache
from litestar import Litestar
from litestar.middleware import response_cache

from curfew import SettingsError, asgi
from curfew.flask import Curfew

pytestmark = pytest.mark.usefixtures("curfew")


def test_startup_fails_if_flask_caching_bypasses_the_patch(monkeypatch: pytest.MonkeyPatch) -> None:
    Curfew(Flask(__name__))
    monkeypatch.setattr(Cache, "set", lambda cache, *args, **options: cache.cache.add(*args, **options))
    with pytest.raises(SettingsError, match=r"version of Flask-Caching.*check_caches=False"):
        Curfew(Flask(__name__))
    Curfew(Flask(__name__), check_caches=False)


def test_startup_fails_if_litestar_bypasses_the_patch(monkeypatch: pytest.MonkeyPatch) -> None:
    assert run_lifespan(asgi.CurfewMiddleware(Litestar()))["type"] == "lifespan.startup.complete"

    # Rerunning the module creates an unpatched class, as if the class had moved.
    moved = runpy.run_path(response_cache.__file__, run_name=response_cache.__name__)["ResponseCacheMiddleware"]
    monkeypatch.setattr(response_cache.ResponseCacheMiddleware, "__call__", moved.__call__)
    failure = run_lifespan(asgi.CurfewMiddleware(Litestar()))
    assert failure["type"] == "lifespan.startup.failed"
    assert "version of Litestar" in failure["message"]
    assert run_lifespan(asgi.CurfewMiddleware(Litestar(), check_caches=False))["type"] == "lifespan.startup.complete"


def run_lifespan(app: Any) -> Any:
    """Starts and stops an application as a server does. Returns its first message."""
    events = [{"type": "lifespan.shutdown"}, {"type": "lifespan.startup"}]
    sent = list[Any]()

    async def receive() -> Any:
        return events.pop()

    async def send(message: Any) -> None:
        sent.append(message)

    with contextlib.suppress(SettingsError):
        asyncio.run(app({"type": "lifespan"}, receive, send))
    return sent[0]
