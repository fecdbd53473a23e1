"""Internal. Keeps pages that depend on the session out of the caches of Django, Flask-Caching, and Litestar.

They have no hook for this rule, so the package patches their internals, and tests the patch at startup.
"""

import copy
import functools
import importlib.util
import secrets
import sys
from typing import Any, Self, cast

lazy import flask

from ..errors import settings_error
from .request import WebRequest
from .session import SessionAttributes
from .state import LoginState


class _CacheCheck:
    """Raises unless a block that requests each of :attr:`paths` leaves only the public page in the cache."""

    def __init__(self, framework: str) -> None:
        self._framework = framework
        self._public_path, self._personal_path = (f"/curfew-check-{secrets.token_hex(8)}" for _ in range(2))
        self.paths = (self._public_path, self._personal_path) * 2
        self._rendered: list[str] = []

    def new_session(self) -> SessionAttributes:
        return SessionAttributes(cast("Any", None), LoginState(WebRequest("GET", "", "", "/", None, lambda _: None)))

    def render(self, path: str, session: SessionAttributes) -> str:
        self._rendered.append(path)
        return f"Hello {session.user_id}" if path == self._personal_path else "Hello"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        if error or self._rendered != [self._public_path, self._personal_path, self._personal_path]:
            problem = f"with this version of {self._framework}, a cache may serve one user's page to another"
            advice = "upgrade curfew-sessions, or stop caching pages that depend on the user and set check_caches=False"
            raise settings_error(f"{problem}; {advice}") from error


class _MayBeCached:
    """Replaces ``request._cache_update_cache``, which Django's caches check before storing a page.

    An inner cache, such as ``cache_page``, sees the response before ``Vary`` and ``private`` are added.
    """

    def __get__(self, request: Any, _kind: object = None) -> bool:
        session = getattr(request, "curfew", None)
        if isinstance(session, SessionAttributes) and (state := session.state).was_read:
            is_anonymous = not state.was_read_for_user and state.refused is None
            if not (state.has_begun and is_anonymous):
                return False
        return request is not None and bool(vars(request).get("_cache_update_cache"))

    def __set__(self, request: Any, value: bool) -> None:
        vars(request)["_cache_update_cache"] = value


def patch_django(*, should_check: bool) -> None:
    """Patches each request class that a cache can receive. On a REST framework method, that is the framework's."""
    from django.core.cache.backends.locmem import LocMemCache
    from django.http import HttpRequest, HttpResponse
    from django.middleware import cache

    classes: list[Any] = [HttpRequest]
    if importlib.util.find_spec("rest_framework"):
        classes.append(importlib.import_module("rest_framework.request").Request)

    def view(request: Any) -> HttpResponse:
        return HttpResponse(check.render(request.path, request.curfew))

    for request_class in classes:
        request_class._cache_update_cache = _MayBeCached()
    for request_class in classes if should_check else ():
        with _CacheCheck("Django") as check:
            middleware: Any = type("CheckedCache", (cache.CacheMiddleware,), {"cache": LocMemCache(__name__, {})})
            for path in check.paths:
                request = HttpRequest()
                vars(request).update(method="GET", path=path, curfew=check.new_session(), get_host=lambda: "localhost")
                middleware(view, page_timeout=60)(request if request_class is HttpRequest else request_class(request))


def patch_flask(app: Any) -> None:
    """Patches each of the application's caches. Flask-Caching keys views by path, and ignores headers."""
    for backend in app.extensions.get("cache", {}).values():
        if hasattr(backend, "set") and getattr(backend.set, "func", None) is not _store_unless_personalized:
            backend.set = functools.partial(_store_unless_personalized, backend.set)


def _store_unless_personalized(store: Any, key: Any, *arguments: Any, **options: Any) -> Any:
    session = flask.g.get("curfew") if flask.has_request_context() else None
    if session is not None and session.state.was_read and str(key).removeprefix("view/").startswith(flask.request.path):
        return False
    return store(key, *arguments, **options)


def check_flask() -> None:
    """Tests both default key formats of ``cached``."""
    for has_query in (False, True):
        with _CacheCheck("Flask-Caching") as check:
            app = flask.Flask(__name__)
            cache = sys.modules["flask_caching"].Cache(app, config={"CACHE_TYPE": "SimpleCache"})
            view = cache.cached(query_string=has_query)(lambda: check.render(flask.request.path, flask.g.curfew))
            patch_flask(app)
            for path in check.paths:
                with app.test_request_context(path):
                    flask.g.curfew = check.new_session()
                    view()


@functools.cache
def patch_litestar() -> None:
    """The cache's filter runs before a stream reads the session, so this swaps in a throwaway store instead."""
    try:
        from litestar.middleware.response_cache import ResponseCacheMiddleware
        from litestar.stores.memory import MemoryStore
    except ImportError:
        return  # `check_litestar` reports it.

    serve = ResponseCacheMiddleware.__call__

    async def serve_with_session(cache: Any, scope: Any, receive: Any, send: Any) -> None:
        if (session := scope.get("state", {}).get("curfew")) is not None:
            get_store = cache.config.get_store_from_app
            cache = copy.copy(cache)
            cache.config = copy.copy(cache.config)
            cache.config.get_store_from_app = lambda app: MemoryStore() if session.state.was_read else get_store(app)
        await serve(cache, scope, receive, send)

    cast("Any", ResponseCacheMiddleware).__call__ = serve_with_session


async def check_litestar() -> None:
    """Tests ``cache=`` in a separate application."""

    async def view() -> str:
        return check.render(path, session)

    async def exchange(_message: object = None) -> dict[str, Any]:
        return {"type": "http.request"}

    with _CacheCheck("Litestar") as check:
        litestar = sys.modules["litestar"]
        route = litestar.get(list(set(check.paths)), cache=60)(view)
        app = litestar.Litestar([route], logging_config=None, openapi_config=None)
        for path in check.paths:
            scope = {"type": "http", "method": "GET", "path": path, "query_string": b"", "headers": []}
            await app({**scope, "state": {"curfew": (session := check.new_session())}}, exchange, exchange)
