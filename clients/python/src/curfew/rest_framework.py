"""Sessions for Django REST framework. It needs ``curfew.django.CurfewMiddleware``.

Add ``"curfew.rest_framework.CurfewAuthentication"`` to ``DEFAULT_AUTHENTICATION_CLASSES``.
"""

import functools
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, NoReturn, Unpack

from django.contrib.auth import get_user_model
from django.core.exceptions import ObjectDoesNotExist, ValidationError
from rest_framework.authentication import BaseAuthentication
from rest_framework.exceptions import AuthenticationFailed, PermissionDenied
from rest_framework.permissions import OR, BasePermission
from rest_framework.request import Request

from .django import DjangoSession, session_of
from .errors import CurfewError, LoginRequired, StepUpRequired, settings_error
from .web.guard import Guard, GuardOptions
from .web.nodes import run
from .web.responses import challenge_for

__all__ = ["CurfewAuthentication", "CurfewUser", "DjangoUserAuthentication", "require"]


@dataclass(frozen=True)
class CurfewUser:
    """A user without a row in the database."""

    id: str
    claims: dict[str, Any]
    is_authenticated = is_active = True
    is_anonymous = is_staff = is_superuser = False

    @property
    def pk(self) -> str:
        """An alias for ``id``, used by throttles."""
        return self.id

    def __str__(self) -> str:
        return self.id


class CurfewAuthentication(BaseAuthentication):
    """Sets ``request.user`` to the session's user and ``request.auth`` to the session."""

    def authenticate(self, request: Request) -> tuple[Any, DjangoSession] | None:
        """Returns ``None`` if nobody is logged in, so that public views and other authentication classes still run."""
        session = session_of(request)
        if session.user_id is None:
            return None
        user = self.get_user(session)
        if user is None or not getattr(user, "is_active", True):
            raise AuthenticationFailed("the user of this session does not exist, or is not active")
        return user, session

    def get_user(self, session: DjangoSession) -> Any:
        """Returns the object for ``request.user``, or ``None`` to reject the request."""
        return CurfewUser(str(session.user_id), session.claims or {})

    def authenticate_header(self, request: Request) -> str:
        """Returns the ``WWW-Authenticate`` value, without which the status would be 403."""
        session_of(request).state.require_checked_credentials()  # A 401 would log the user out.
        rejection = session_of(request).state.refused
        return "Bearer" if rejection is None else challenge_for(rejection)


class DjangoUserAuthentication(CurfewAuthentication):
    """Like :class:`CurfewAuthentication`, but loads the user from Django's user model."""

    user_field = "pk"
    """The model field that contains the ID you pass to ``login``."""

    def get_user(self, session: DjangoSession) -> Any:
        """Loads the user from the database."""
        try:
            return get_user_model()._default_manager.get(**{self.user_field: session.user_id})
        except ObjectDoesNotExist, ValidationError, ValueError:
            return None


def require(**options: Unpack[GuardOptions]) -> type[BasePermission]:
    """A permission that requires a strong or recent login: ``permission_classes = [require(acr="aal2")]``."""
    return type("StepUp", (_Permission,), {"guard": Guard.of(**options)})


class _Permission(BasePermission):
    guard: Guard

    def has_permission(self, request: Request, view: Any) -> bool:
        session = session_of(request)
        earlier_error = session.state.error
        try:
            run(session.for_threads.check(self.guard))  # The middleware turns a rejection into a response.
        except (LoginRequired, StepUpRequired) as rejection:
            if not _has_alternative(view):
                raise
            session.state.error = earlier_error
            view.permission_denied = functools.partial(_deny, rejection)  # Each request has its own view object.
            return False
        return True


def _has_alternative(view: Any) -> bool:
    """Whether the view has a permission such as ``require() | ReadOnly``."""
    parts = [part for permission in getattr(view, "get_permissions", list)() for part in _flatten(permission)]
    return any(isinstance(operand, _Permission) for part in parts if isinstance(part, OR) for operand in _flatten(part))


def _deny(rejection: CurfewError, request: Request, *_: object, **__: object) -> NoReturn:
    """The framework probes other methods for its forms and for ``OPTIONS``, and catches only its own errors then."""
    raise rejection if request.method == request._request.method else PermissionDenied()


def _flatten(permission: object) -> Iterator[Any]:
    """Yields a permission or permission class and, recursively, the operands of ``&``, ``|``, and ``~``."""
    yield permission
    for name in ("op1", "op2", "op1_class", "op2_class"):
        if hasattr(permission, name):
            yield from _flatten(getattr(permission, name))


def refuse_unread_permission(view: Any) -> None:
    """Internal. Raises if ``@permission_classes`` is ignored because it isn't below ``@api_view``."""
    view_class = getattr(view, "cls", None)
    readers = [getattr(view_class, name, None) for name in ("get_permissions", "check_permissions")]
    if any(getattr(reader, "__module__", None) != "rest_framework.views" for reader in readers):
        return  # The view's overrides may read the permissions.
    names = view.actions.values() if getattr(view, "actions", None) else view.cls.http_method_names
    for handler in (view, *(getattr(view_class, name, None) for name in names)):
        parts = [part for permission in getattr(handler, "permission_classes", ()) for part in _flatten(permission)]
        if any(isinstance(part, type) and issubclass(part, _Permission) for part in parts):
            advice = "put it below @api_view, or set permission_classes in the class or in @action(...)"
            raise settings_error(f"@permission_classes does not guard {view.cls.__name__}; {advice}")
