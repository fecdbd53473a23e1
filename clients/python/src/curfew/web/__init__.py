"""Sessions for web applications: the part that all frameworks share.

A request passes through three modules. Its framework's adapter, such as :mod:`curfew.asgi`, describes it to
:mod:`.app`, which decides who has sent it. :mod:`.state` holds that result while the handler runs, and computes the
response's headers. The other modules take part only if the handler asks for more than the user.

Internal, except for :class:`AsyncSession`, :class:`Session`, their data classes, :class:`LoginOptions`,
:class:`WebOptions`, and :func:`return_path`.
"""

from .app import Web as Web
from .data import AsyncSessionData, SessionData
from .request import WebRequest as WebRequest
from .responses import PlainResponse as PlainResponse
from .responses import response_for_error as response_for_error
from .responses import return_path
from .session import AsyncSession, LoginOptions, Session
from .settings import WebOptions
from .state import LoginState as LoginState

__all__ = ["AsyncSession", "AsyncSessionData", "LoginOptions", "Session", "SessionData", "WebOptions", "return_path"]
