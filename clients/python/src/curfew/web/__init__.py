"""Sessions for web applications: the part that all frameworks share.

:mod:`curfew.asgi`, :mod:`curfew.fastapi`, :mod:`curfew.django` and :mod:`curfew.flask` are thin layers over it.

Internal, except for :class:`AsyncSession`, :class:`Session`, their data classes, :class:`LoginOptions`,
:class:`WebOptions`, and :func:`return_path`.
"""

from ._return_path import return_path
from .app import Web, WebOptions
from .blocking import Session
from .data import AsyncSessionData, SessionData
from .request import WebRequest
from .responses import PlainResponse, response_for_error
from .session import AsyncSession, LoginOptions
from .state import LoginState

__all__ = [
    "AsyncSession",
    "AsyncSessionData",
    "LoginOptions",
    "LoginState",
    "PlainResponse",
    "Session",
    "SessionData",
    "Web",
    "WebOptions",
    "WebRequest",
    "response_for_error",
    "return_path",
]
