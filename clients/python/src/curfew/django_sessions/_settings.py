"""The engine's settings, and the connection to the cluster that all of a process's stores share."""

import functools
import sys
from typing import Any

from django.apps import apps
from django.conf import settings
from django.core.signals import setting_changed
from django.dispatch import receiver
from django.utils.module_loading import import_string

from .. import _process
from ..errors import settings_error
from ..web import Web
from ..web.state import Anonymous

NAME = "curfew.django_sessions"
TEST_ATTRIBUTE = "django_test"
"""Marks the logins of a test run."""


class EngineWeb(Web):
    """Leaves the session cookie to Django."""

    def __init__(self, login_options: str | None = None, **options: Any) -> None:
        if not apps.is_installed(NAME):
            raise settings_error(f'add "{NAME}" to INSTALLED_APPS, so that a password change revokes sessions')
        if unused := options.keys() & {"cookie", "remember", "partitioned"}:
            raise settings_error(f"Django sets the session cookie; remove {min(unused)}, and use its SESSION_ settings")
        super().__init__(**options)
        self.login_options = import_string(login_options) if login_options else None

    async def login_in_cookie(self, *_: object) -> Anonymous:
        return Anonymous()


@functools.cache
def engine_web() -> EngineWeb:
    return EngineWeb(**getattr(settings, "CURFEW", {}))


def is_test_run() -> bool:
    """Whether Django's test runner is using a real cluster, whose users may have the same IDs as the test's."""
    test_state = getattr(sys.modules.get("django.test.utils"), "_TestState", None)
    return hasattr(test_state, "saved_data") and _process.fake_cluster is None


@receiver(setting_changed)
def _reload(setting: str, **_: object) -> None:
    if setting in ("CURFEW", "INSTALLED_APPS") and engine_web.cache_info().currsize:
        engine_web().nodes.close()
        engine_web.cache_clear()
