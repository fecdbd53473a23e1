"""Internal. The requirements that a guard places on a login."""

import contextlib
import inspect
import math
import weakref
from collections.abc import Callable, Iterable, Iterator, Mapping
from types import FrameType
from typing import Any, NamedTuple

from ..errors import SettingsError
from ..settings import settings_error
from ..types import AcrName

LEVELS = ("aal1", "aal2", "aal3")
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


class Guard(NamedTuple):
    """A guard's validated options."""

    acr: AcrName | None = None
    max_age_seconds: int | None = None

    @classmethod
    def of(cls, acr: AcrName | None, max_age_seconds: object, unknown: Mapping[str, object]) -> Guard:
        """Validates the options, because a typo could otherwise admit every user."""
        if unknown:
            message = f"a guard has no option {min(unknown)}; it takes acr and max_age_seconds, and checks no roles"
            raise UnknownOption(message, code="invalid_settings")
        if acr is not None and acr not in LEVELS:
            raise settings_error(f"acr must be one of {', '.join(LEVELS)}")
        age = max_age_seconds
        if age is None:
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


def decorate(protect: Callable[[Any], Any], view: object) -> Any:
    """Returns the guarded view, or the decorator if ``view`` is ``None``.

    Only views are accepted, because a framework that passed a request would treat the truthy result as permission.
    """

    def decorator(app: Any) -> Any:  # ASGI frameworks pass it by this name.
        if not issubclass(app.__class__, Callable):  # type: ignore[arg-type]  # Flask's `request` is a callable proxy.
            raise UnknownOption(
                'login_required is a decorator, and takes its options by name, such as acr="aal2"; '
                "to check a request, call its session's `require`",
                code="invalid_settings",
            )
        caller = next(frame for frame in callers() if not str(frame.f_globals.get("__name__")).startswith("curfew."))
        _BELOW_A_GUARD.update(_wrappers_of_pending_definition(app, caller))
        return protect(app)

    return decorator if view is None else decorator(view)


def is_below_a_guard(view: object) -> bool:
    """Whether routing to this view bypasses any framework's ``@login_required``."""
    return inspect.isfunction(view) and view in _BELOW_A_GUARD


def callers() -> Iterator[FrameType]:
    """Yields the stack frames, innermost first."""
    frame = inspect.currentframe()
    while frame is not None:
        yield frame
        frame = frame.f_back


def _wrappers_of_pending_definition(view: object, caller: FrameType, depth: int = DECORATORS_MAX) -> list[Any]:
    """Returns the wrapper chain down to a function that the caller is still decorating, so its name is unbound."""
    if not inspect.isfunction(view) or depth < 0:
        return []
    if view.__code__ in caller.f_code.co_consts:
        name = view.__code__.co_name
        return [view] if name.isidentifier() and name not in caller.f_locals and not is_bound_to_its_name(view) else []
    for cell in view.__closure__ or ():
        with contextlib.suppress(ValueError):  # The cell is empty.
            if layers := _wrappers_of_pending_definition(cell.cell_contents, caller, depth - 1):
                return [view, *layers]
    return []


def is_bound_to_its_name(view: Any) -> bool:
    """Whether the function is bound to its name in its module, which is false if a decorator replaced it."""
    return getattr(inspect.unwrap(view), "__globals__", {}).get(view.__name__) is view


def describe_guard_above_route(view: Any) -> str:
    """The message for a guard that no request can reach."""
    return f"login_required does not guard {view.__name__}; put it below the route decorator, or below all of them"
