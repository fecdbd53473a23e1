"""Configures Django for all tests in the process. Import it before any of Django's models."""

import atexit
import contextlib
import functools
import inspect
import itertools
import secrets
from collections.abc import Callable, Iterator
from typing import Any

import django
from asgiref.sync import async_to_sync
from django.conf import settings
from django.contrib import auth
from django.core.cache import cache
from django.core.management import call_command
from django.db import connection
from django.http import HttpResponse
from django.test import AsyncClient, Client, override_settings

ENGINE = "curfew.django_sessions"
PASSWORD = "the first password"
BACKEND = "django.contrib.auth.backends.ModelBackend"
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.middleware.csrf.CsrfViewMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
    "allauth.account.middleware.AccountMiddleware",
    "hijack.middleware.HijackUserMiddleware",
]
_CONTEXT = ("template.context_processors.request", "contrib.auth.context_processors.auth")
_user_ids = itertools.count(10**9, 10)

settings.configure(
    SECRET_KEY="a key for tests",
    ALLOWED_HOSTS=["*"],
    INSTALLED_APPS=[
        *(f"django.contrib.{name}" for name in ("admin", "auth", "contenttypes", "messages", "sessions")),
        *("allauth", "allauth.account", "allauth.headless", "allauth.socialaccount", "allauth.usersessions"),
        *("allauth.socialaccount.providers.dummy", "hijack", ENGINE),
    ],
    MIDDLEWARE=MIDDLEWARE,
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],
    REST_FRAMEWORK={"DEFAULT_AUTHENTICATION_CLASSES": ["curfew.rest_framework.CurfewAuthentication"]},
    STATIC_URL="/static/",
    ACCOUNT_EMAIL_VERIFICATION="none",
    TEMPLATES=[
        {
            "BACKEND": "django.template.backends.django.DjangoTemplates",
            "APP_DIRS": True,
            "OPTIONS": {"context_processors": [f"django.{name}" for name in _CONTEXT]},
        }
    ],
)
django.setup()


@functools.cache
def migrate() -> None:
    call_command("migrate", verbosity=0)
    atexit.register(connection.connection.close)


@contextlib.contextmanager
def configured(curfew: dict[str, Any] | None, **more: Any) -> Iterator[None]:
    """Serves django_urls.py, with the database engine or with these settings for Curfew's."""
    migrate()
    cache.clear()  # allauth's rate limits
    if curfew is not None:
        middleware = [*more.get("MIDDLEWARE", MIDDLEWARE), "curfew.django.CurfewMiddleware"]
        more |= {"SESSION_ENGINE": ENGINE, "MIDDLEWARE": middleware, "CURFEW": curfew | more.get("CURFEW", {})}
    with override_settings(ROOT_URLCONF="django_urls", **more):
        yield


def new_user(**fields: Any) -> Any:
    """Each user has a new ID, because the tests share a node."""
    users: Any = auth.get_user_model().objects
    return users.create_user(secrets.token_hex(8), pk=next(_user_ids), password=PASSWORD, **fields)


class Browser:
    """Django's test client for WSGI or ASGI, with a blocking interface."""

    def __init__(self, *, is_async: bool = False) -> None:
        self.client: Any = AsyncClient() if is_async else Client()
        self.cookies = self.client.cookies
        self.is_async = is_async
        self.response: Any = None

    def __call__(self, step: Callable[[Any], object], method: str = "get", **options: Any) -> Any:
        """Runs a function or a coroutine function as a view, and returns its result unless that is a response."""
        results = []

        def respond(result: object) -> Any:
            results.append(result)
            return result if hasattr(result, "status_code") else HttpResponse()

        async def async_view(request: Any) -> Any:
            return respond(await step(request))  # type: ignore[misc]

        views.append(async_view if inspect.iscoroutinefunction(step) else lambda request: respond(step(request)))
        self.send(method, f"/step/{'async' if inspect.iscoroutinefunction(step) else 'sync'}", **options)
        return results[0] if results else None

    def send(self, method: str, path: str, *arguments: Any, **options: Any) -> Any:
        async def send_async() -> Any:
            return await getattr(self.client, method)(path, *arguments, **options)

        send = functools.partial(getattr(self.client, method), path, *arguments, **options)
        self.response = async_to_sync(send_async)() if self.is_async else send()
        return self.response

    def log_in(self, user: Any) -> Browser:
        self(lambda request: auth.login(request, user, BACKEND))
        assert self.response.status_code == 200, self.response.text
        return self

    def copy(self) -> Browser:
        other = Browser(is_async=self.is_async)
        other.cookies.load({name: cookie.value for name, cookie in self.cookies.items()})
        return other

    @property
    def user_id(self) -> int | None:
        user_id: int | None = self(lambda request: request.user.pk)
        assert self.response.status_code == 200, self.response.text
        return user_id


views: list[Callable[[Any], Any]] = []
"""The last one serves the next request to /step."""
