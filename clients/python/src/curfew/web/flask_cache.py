"""Internal. Keeps pages that depend on the session out of Flask-Caching.

Flask-Caching keys views by path, ignores headers, and has no hook for other extensions.
"""

from typing import Any, cast

from flask import Flask, g, has_request_context, request

from .cache_check import check_cache
from .state import SessionAttributes


def exclude_personalized_pages(app: Flask) -> None:
    """Patches each of the application's caches."""
    for backend in app.extensions.get("cache", {}).values():
        _patch_backend(backend)


def _patch_backend(backend: Any) -> None:
    store = getattr(backend, "set", None)
    if store is None or hasattr(store, "patched_by_curfew"):
        return

    def store_unless_personalized(key: Any, *arguments: Any, **options: Any) -> Any:
        session = g.get("curfew") if has_request_context() else None
        if (
            session is not None
            and session.state.was_read
            and str(key).startswith((f"view/{request.path}", request.path))
        ):
            return False
        return store(key, *arguments, **options)

    cast("Any", store_unless_personalized).patched_by_curfew = True
    backend.set = store_unless_personalized


def check() -> None:
    """Tests both default key formats of ``cached``."""
    for has_query in (False, True):
        with check_cache("Flask-Caching") as cache_check:
            from flask_caching import Cache

            app = Flask(__name__)
            cached: Any = Cache(app, config={"CACHE_TYPE": "SimpleCache"}).cached(query_string=has_query)
            view = cached(lambda: cache_check.render(request.path, g.curfew))
            exclude_personalized_pages(app)
            for path in cache_check.paths:
                with app.test_request_context(path):
                    g.curfew = SessionAttributes(cache_check.new_state())
                    view()
