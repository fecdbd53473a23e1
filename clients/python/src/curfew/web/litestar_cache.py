"""Internal. Keeps pages that depend on the session out of Litestar's response cache.

The cache keys pages by path and ignores headers. Its filter runs before a stream reads the session, so this module
intercepts the store lookup instead.
"""

import copy
import functools
from typing import Any, cast

from .cache_check import check_cache
from .state import SessionAttributes


class _NoStore:
    async def set(self, *_: object, **__: object) -> None:
        pass


@functools.cache
def exclude_personalized_pages() -> None:
    """Patches the cache for every Litestar application in this process."""
    try:
        from litestar.middleware.response_cache import ResponseCacheMiddleware
    except ImportError:
        return  # `check` reports it.

    serve = ResponseCacheMiddleware.__call__

    async def serve_with_session(cache: Any, scope: Any, receive: Any, send: Any) -> None:
        if (session := scope.get("state", {}).get("curfew")) is not None:
            get_store = cache.config.get_store_from_app
            cache = copy.copy(cache)
            cache.config = copy.copy(cache.config)
            cache.config.get_store_from_app = lambda app: _NoStore() if session.state.was_read else get_store(app)
        await serve(cache, scope, receive, send)

    cast("Any", ResponseCacheMiddleware).__call__ = serve_with_session


async def check() -> None:
    """Tests ``cache=`` in a separate application."""
    with check_cache("Litestar") as cache_check:
        from litestar import Litestar, get

        async def view() -> str:
            return cache_check.render(path, session)

        app: Any = Litestar(
            [get(list(set(cache_check.paths)), cache=60)(view)], logging_config=None, openapi_config=None
        )
        for path in cache_check.paths:
            session = SessionAttributes(cache_check.new_state())
            scope = {"type": "http", "method": "GET", "path": path, "query_string": b"", "headers": []}
            await app({**scope, "state": {"curfew": session}}, _receive, _discard)


async def _receive() -> dict[str, Any]:
    return {"type": "http.request"}


async def _discard(_message: object) -> None:
    pass
