"""Internal. Keeps pages that depend on the session out of Django's caches."""

from typing import Any

from django.core.cache.backends.locmem import LocMemCache
from django.http import HttpRequest, HttpResponse

from .cache_check import check_cache
from .state import SessionAttributes


class MayBeCached:
    """Replaces ``request._cache_update_cache``, which Django's caches check before storing a page.

    An inner cache, such as ``cache_page``, sees the response before ``Vary`` and ``private`` are added.
    """

    def __get__(self, request: Any, _kind: object = None) -> bool:
        session = getattr(request, "curfew", None)
        if isinstance(session, SessionAttributes) and session.state.was_read:
            state = session.state
            is_anonymous = not state.was_read_for_user and state.refused is None
            if not (state.has_begun and is_anonymous):
                return False
        return request is not None and bool(vars(request).get("_cache_update_cache"))

    def __set__(self, request: Any, value: bool) -> None:
        vars(request)["_cache_update_cache"] = value


def exclude_personalized_pages() -> None:
    """Patches every request class that a cache can receive."""
    for request_class in (HttpRequest, *_request_wrappers()):
        request_class._cache_update_cache = MayBeCached()  # type: ignore[union-attr]


def check() -> None:
    """Tests the middleware behind ``cache_page`` and the per-site cache with each request class."""
    for wrap in (lambda request: request, *_request_wrappers()):
        with check_cache("Django") as cache_check:
            from django.middleware.cache import CacheMiddleware

            store = LocMemCache(__name__, {})
            middleware_class: Any = type("CheckedCache", (CacheMiddleware,), {"cache": store})
            view = middleware_class(
                lambda request: HttpResponse(cache_check.render(request.path, request.curfew)), page_timeout=60
            )
            for path in cache_check.paths:
                view(wrap(_ProbeRequest(path, SessionAttributes(cache_check.new_state()))))


def _request_wrappers() -> list[Any]:
    """On a Django REST framework method, ``cache_page`` receives that framework's request class."""
    try:
        from rest_framework.request import Request
    except ImportError:
        return []
    return [Request]


class _ProbeRequest(HttpRequest):
    def __init__(self, path: str, session: SessionAttributes) -> None:
        super().__init__()
        self.method = "GET"
        self.path = path
        self.curfew = session

    def get_host(self) -> str:
        return "localhost"  # Bypasses the ALLOWED_HOSTS check.
