"""Internal. Checks an ASGI application for unreachable guards and competing session middleware."""

import sys
from collections.abc import Iterator
from typing import Any, get_args

from ..settings import settings_error
from .guard import describe_guard_above_route, is_below_a_guard

LAYERS_MAX = 64


def refuse_unreachable_guards(*apps: object) -> None:
    """Checks the routes of FastAPI, Starlette and Quart."""
    seen: set[int] = set()
    for view, dependant in (route for app in apps for route in _routes(app, seen)):
        if is_below_a_guard(view):
            raise settings_error(describe_guard_above_route(view))
        if dependant is not None:
            _reject_dependency_as_input(dependant)


def refuse_other_sessions(*apps: Any) -> None:
    """Raises if a session middleware or Quart would keep a session that the application expects Curfew to store."""
    for app in apps:
        for _ in range(LAYERS_MAX):
            app = getattr(app, "__self__", app)
            if hasattr(app, "session_interface"):
                raise settings_error("Curfew cannot store quart.session; remove session=True")
            layers = [type(app), *(layer.cls for layer in getattr(app, "user_middleware", ()))]
            if isinstance(litestar_layers := getattr(app, "middleware", None), list):
                layers += [getattr(layer, "middleware", None) for layer in litestar_layers]
            if any(base.__name__ == "SessionMiddleware" for layer in layers for base in getattr(layer, "__mro__", ())):
                raise settings_error("with session=True, Curfew stores request.session; remove SessionMiddleware")
            app = getattr(app, "app", None)


def _routes(app: Any, seen: set[int]) -> Iterator[tuple[Any, Any]]:
    """Yields each view with its FastAPI dependency tree. ``seen`` handles applications mounted in themselves."""
    for _ in range(LAYERS_MAX):
        app = getattr(app, "__self__", app)  # Quart passes its method `asgi_app`.
        if hasattr(app, "routes") or hasattr(app, "view_functions"):
            break
        app = getattr(app, "app", None)
    if id(app) in seen:
        return
    seen.add(id(app))
    if isinstance(views := getattr(app, "view_functions", None), dict):
        yield from ((view, None) for view in views.values())
    if isinstance(routes := getattr(app, "routes", None), list):
        fastapi = sys.modules.get("fastapi.routing")  # It keeps an included router as one route.
        for route in fastapi.iter_route_contexts(routes) if fastapi else routes:
            yield getattr(route, "endpoint", None), getattr(route, "dependant", None)
            if hasattr(route, "routes"):
                yield from _routes(route.app, seen)


def _reject_dependency_as_input(dependant: Any) -> None:
    """FastAPI sees the ``UserId`` dependency only if it is the entire type. Otherwise the client supplies the value."""
    for field in (*dependant.path_params, *dependant.query_params, *dependant.body_params):
        if _has_dependency(field.field_info.annotation) or _has_dependency(field.field_info.default):
            raise settings_error(
                f"a visitor can choose the parameter {field.name} of {getattr(dependant.call, '__name__', 'a route')}; "
                "write `name: UserId` or `name: Session`, with no `| None`. For an optional user, read session.user_id"
            )
    for inner in dependant.dependencies:
        _reject_dependency_as_input(inner)


def _has_dependency(annotation: Any) -> bool:
    is_curfew_dependency = getattr(getattr(annotation, "dependency", None), "__module__", None) == "curfew.fastapi"
    return is_curfew_dependency or any(map(_has_dependency, get_args(annotation)))
