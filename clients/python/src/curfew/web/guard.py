"""Internal. The requirements that a guard places on a login, and the checks for a guard that has no effect."""

import contextlib
import functools
import inspect
import math
import sys
import traceback
import weakref
from collections.abc import Callable, Iterable, Iterator, Mapping
from types import FrameType
from typing import Any, NamedTuple, Protocol, TypedDict, Unpack, get_args, overload

from ..errors import SettingsError, settings_error
from ..types import AcrName

type View = Callable[..., Any]

LEVELS = ("aal1", "aal2", "aal3")
LAYERS_MAX = 64
"""The maximum number of middleware layers around an ASGI application."""
DECORATORS_MAX = 6
"""The maximum number of decorators to unwrap between a guard and a function."""
_BELOW_A_GUARD: weakref.WeakSet[Any] = weakref.WeakSet()
"""The functions that have ``@login_required`` above their ``def``, and their wrappers in between."""


class UnknownOption(SettingsError, TypeError):
    """A guard or method received an unknown option. It is a ``TypeError``, like any unexpected argument."""


def reject_unknown(method: str, options: Iterable[str], known: Iterable[str]) -> None:
    """Raises if a method would not use one of the options."""
    if unknown := set(options).difference(known):
        raise UnknownOption(f"{method} has no option {min(unknown)}; correct its name", code="invalid_settings")


class GuardOptions(TypedDict, total=False):
    """What a guard requires in addition to a login."""

    acr: AcrName | None
    max_age_seconds: int | None


class Guard(NamedTuple):
    """A guard's validated options."""

    acr: AcrName | None = None
    max_age_seconds: int | None = None

    @classmethod
    def of(cls, /, acr: AcrName | None = None, max_age_seconds: object = None, **unknown: object) -> Guard:
        """Validates the options, because a typo could otherwise admit every user."""
        if unknown:
            message = f"a guard has no option {min(unknown)}; it takes acr and max_age_seconds, and checks no roles"
            raise UnknownOption(message, code="invalid_settings")
        if acr is not None and acr not in LEVELS:
            raise settings_error(f"acr must be one of {', '.join(LEVELS)}")
        if (age := max_age_seconds) is None:
            return cls(acr)
        if isinstance(age, bool) or not isinstance(age, (int, float)) or not 0 <= age < math.inf:
            raise settings_error("max_age_seconds must be a non-negative number")
        return cls(acr, int(age))

    def is_met_by(self, claims: Mapping[str, Any], now: Callable[[], float]) -> bool:
        """Whether a JWT with these claims passes. ``now`` gives the time in Unix seconds."""
        if self.acr is not None and claims.get("acr") not in LEVELS[LEVELS.index(self.acr) :]:
            return False
        if self.max_age_seconds is None:
            return True
        reached_at = claims.get("curfew_acr_times", {}).get(self.acr or "aal1", claims.get("auth_time", 0))
        return bool(claims.get("amr")) and now() - int(reached_at) <= self.max_age_seconds


class GuardDecorator(Protocol):
    """The type of each framework's ``login_required``."""

    @overload
    def __call__[V: View](self, app: V, **options: Unpack[GuardOptions]) -> V: ...
    @overload
    def __call__[V: View](self, **options: Unpack[GuardOptions]) -> Callable[[V], V]: ...


def guard_decorator(protect: Callable[[Guard, Any], Any]) -> GuardDecorator:
    """Makes ``login_required`` from the function that wraps a view. ASGI frameworks pass the view as ``app``."""

    def decorate(guard: Guard, app: Any) -> Any:
        # A framework that passed a request would treat the truthy result as permission. Flask's is a callable proxy.
        if not issubclass(app.__class__, Callable):  # type: ignore[arg-type]
            usage = 'login_required is a decorator, and takes its options by name, such as acr="aal2"'
            raise UnknownOption(f"{usage}; to check a request, call its session's `require`", code="invalid_settings")
        caller = next(frame for frame in callers() if not str(frame.f_globals.get("__name__")).startswith("curfew."))
        _BELOW_A_GUARD.update(_wrappers_of_pending_definition(app, caller))
        return protect(guard, app)

    def login_required(app: Any = None, **options: Any) -> Any:
        decorator = functools.partial(decorate, Guard.of(**options))
        return decorator if app is None else decorator(app)

    login_required.__doc__ = protect.__doc__
    return login_required


def is_below_a_guard(view: object) -> bool:
    """Whether routing to this view bypasses any framework's ``@login_required``."""
    return inspect.isfunction(view) and view in _BELOW_A_GUARD


def callers() -> Iterator[FrameType]:
    """Returns the stack frames, innermost first."""
    return (frame for frame, _ in traceback.walk_stack(inspect.currentframe()))


def _wrappers_of_pending_definition(view: object, caller: FrameType, depth: int = DECORATORS_MAX) -> list[Any]:
    """Returns the wrapper chain down to a function that the caller is still decorating, so its name is unbound."""
    if not inspect.isfunction(view) or depth < 0:
        return []
    if view.__code__ in caller.f_code.co_consts:
        name = view.__code__.co_name
        return [view] if name.isidentifier() and name not in caller.f_locals and not is_bound_to_its_name(view) else []
    for cell in view.__closure__ or ():
        with contextlib.suppress(ValueError):  # The cell is empty.
            if inner := _wrappers_of_pending_definition(cell.cell_contents, caller, depth - 1):
                return [view, *inner]
    return []


def is_bound_to_its_name(view: Any) -> bool:
    """Whether the function is bound to its name in its module, which is false if a decorator replaced it."""
    return getattr(inspect.unwrap(view), "__globals__", {}).get(view.__name__) is view


def describe_guard_above_route(view: Any) -> str:
    """The message for a guard that no request can reach."""
    return f"login_required does not guard {view.__name__}; put it below the route decorator, or below all of them"


def refuse_unreachable_guards(*apps: object) -> None:
    """Checks the routes of FastAPI, Starlette and Quart."""
    seen: set[int] = set()
    for view, dependant in (route for app in apps for route in _routes(app, seen)):
        if is_below_a_guard(view):
            raise settings_error(describe_guard_above_route(view))
        if dependant is not None:
            _reject_dependency_as_input(dependant)


def layers(app: Any) -> Iterator[Any]:
    """Yields an ASGI application and those that it wraps."""
    for _ in range(LAYERS_MAX):
        yield (app := getattr(app, "__self__", app))  # Quart passes its method `asgi_app`.
        app = getattr(app, "app", None)


def _routes(app: Any, seen: set[int]) -> Iterator[tuple[Any, Any]]:
    """Yields each view with its FastAPI dependency tree. ``seen`` handles applications mounted in themselves."""
    app = next((each for each in layers(app) if hasattr(each, "routes") or hasattr(each, "view_functions")), None)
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
            route = getattr(dependant.call, "__name__", "a route")
            problem = f"a visitor can choose the parameter {field.name} of {route}"
            fix = "write `name: UserId` or `name: Session`, with no `| None`"
            raise settings_error(f"{problem}; {fix}. For an optional user, read session.user_id")
    for inner in dependant.dependencies:
        _reject_dependency_as_input(inner)


def _has_dependency(annotation: Any) -> bool:
    is_curfew_dependency = getattr(getattr(annotation, "dependency", None), "__module__", None) == "curfew.fastapi"
    return is_curfew_dependency or any(map(_has_dependency, get_args(annotation)))
