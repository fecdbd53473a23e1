"""The pages of express-pages.mjs in Django. `SESSIONS` is `object`, or a baseline: `redis` or `cached_db`.

Serve `django_pages:app` from one process. It keeps its database in a temporary directory.
"""

import os
import secrets
import tempfile
from typing import Any

from django.conf import settings
from django.contrib import auth
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

SESSIONS = os.environ["SESSIONS"]
BASELINE = {"redis": "cache", "cached_db": "cached_db"}.get(SESSIONS)

folder = tempfile.TemporaryDirectory()
settings.configure(
    SECRET_KEY=secrets.token_hex(32),
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
    SESSION_ENGINE=f"django.contrib.sessions.backends.{BASELINE}" if BASELINE else "curfew.django_sessions",
    INSTALLED_APPS=[
        "django.contrib.auth",
        "django.contrib.contenttypes",
        "django.contrib.sessions" if BASELINE else "curfew.django_sessions",
    ],
    MIDDLEWARE=[
        "django.middleware.common.CommonMiddleware",
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
        *([] if BASELINE else ["curfew.django.CurfewMiddleware"]),
    ],
    CACHES={"default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": os.environ["REDIS_URL"]}},
    DATABASES={
        "default": {
            "ENGINE": "django.db.backends.sqlite3",
            "NAME": f"{folder.name}/pages.sqlite",
            "CONN_MAX_AGE": None,
            "OPTIONS": {"init_command": "PRAGMA journal_mode=WAL", "transaction_mode": "IMMEDIATE", "timeout": 30},
        }
    },
)
app = get_wsgi_application()


def log_in(request: Any, items: int, user: str) -> HttpResponse:
    auth.login(request, auth.get_user_model().objects.get_or_create(username=user)[0])
    request.session.update({f"item{index}": {"note": secrets.token_hex(190)} for index in range(items)})
    request.session["visits"] = 0
    return HttpResponse()


def show_user(request: Any) -> HttpResponse:
    return HttpResponse(request.user.get_username().upper(), status=200 if request.user.is_authenticated else 401)


def show_item(request: Any) -> HttpResponse:
    return HttpResponse(f"{request.session['item0']['note']:.16}")


def count_visit(request: Any) -> HttpResponse:
    request.session["visits"] += 1
    return HttpResponse(f"{request.session['item0']['note']:.16}{request.session['visits']}")


urlpatterns = [
    path("login/<int:items>/<user>", log_in),
    path("user", show_user),
    path("read", show_item),
    path("write", count_visit),
]
call_command("migrate", verbosity=0)
