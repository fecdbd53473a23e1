"""Internal. Keeps pages that depend on the session out of Litestar's response cache.

The cache keys pages by path and ignores headers. Its filter runs before a stream reads the session, so this module
intercepts the store lookup instead.
"""

import copy
import functools
from typing import Any, cast

from .cache_proof import prove_cache
from .state import Visitor


class _NoStore:
    async def set(self, *_: object, **__: object) -> None:
        pass


@functools.cache
def keep_pages_of_users_out() -> None:
    """Patches the cache for every Litestar application in this process."""
    try:
        from litestar.middleware.response_cache import ResponseCacheMiddleware
    except ImportError:
        return  # `prove` reports it.

    serve = ResponseCacheMiddleware.__call__

    async def serve_with_session(cache: Any, scope: Any, receive: Any, send: Any) -> None:
        if (session := scope.get("state", {}).get("curfew")) is not None:
            get_store = cache.config.get_store_from_app
            cache = copy.copy(cache)
            cache.config = copy.copy(cache.config)
            cache.config.get_store_from_app = lambda app: _NoStore() if session.state.was_read else get_store(app)
        await serve(cache, scope, receive, send)

    cast("Any", ResponseCacheMiddleware).__call__ = serve_with_session


async def prove() -> None:
    """Tests ``cache=`` in a separate application."""
    with prove_cache("Litestar") as trial:
        from litestar import Litestar, get

        async def view() -> str:
            return trial.render(path, session)

        app: Any = Litestar([get(list(set(trial.paths)), cache=60)(view)], logging_config=None, openapi_config=None)
        for path in trial.paths:
            session = Visitor(trial.new_state())
            scope = {"type": "http", "method": "GET", "path": path, "query_string": b"", "headers": []}
            await app({**scope, "state": {"curfew": session}}, _receive, _discard)


async def _receive() -> dict[str, Any]:
    return {"type": "http.request"}


async def _discard(_message: object) -> None:
    pass
