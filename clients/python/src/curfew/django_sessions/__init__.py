"""A session engine that makes each ``django.contrib.auth`` login a Curfew session.

In ``settings.py``, set ``SESSION_ENGINE`` to ``"curfew.django_sessions"``, add the same name to ``INSTALLED_APPS``, and
add ``"curfew.django.CurfewMiddleware"`` to the end of ``MIDDLEWARE``.
"""

from ._sockets import WebSocketMiddleware
from ._store import SessionStore

__all__ = ["SessionStore", "WebSocketMiddleware"]
