"""Django. Its sessions are in the store at REDIS_URL, its users in a file."""

import os
import secrets
import time

import django
from django.conf import settings
from django.http import HttpRequest, HttpResponse
from django.urls import path
from redis import Redis

# store: begin
CACHES = {
    "default": {"BACKEND": "django.core.cache.backends.locmem.LocMemCache"},
    "sessions": {
        "BACKEND": "django.core.cache.backends.redis.RedisCache",
        "LOCATION": os.environ["REDIS_URL"],
    },
}
SESSION_CACHE_ALIAS = "sessions"
SESSION_ENGINE = "django.contrib.sessions.backends.cache"
# store: end

settings.configure(
    ALLOWED_HOSTS=["127.0.0.1"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "users.sqlite3"}},
    DEFAULT_AUTO_FIELD="django.db.models.BigAutoField",
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes"],
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
    ],
    ROOT_URLCONF=__name__,
    SECRET_KEY="a secret of the application",
    CACHES=CACHES,
    SESSION_CACHE_ALIAS=SESSION_CACHE_ALIAS,
    SESSION_ENGINE=SESSION_ENGINE,
)
django.setup()

from django.contrib.auth import login, logout  # noqa: E402
from django.contrib.auth.models import User  # noqa: E402
from django.contrib.sessions.backends.cache import SessionStore  # noqa: E402
from django.core.cache import caches  # noqa: E402
from django.core.management import call_command  # noqa: E402


def show(request):
    request.session["visits"] = request.session.get("visits", 0) + 1
    return HttpResponse(f"visits={request.session['visits']} user={request.user.pk or ''}")


def slow(request):
    request.session.get("visits")
    time.sleep(int(request.GET["ms"]) / 1000)
    return show(request)


def log_in(request):
    name = request.GET["user"]
    login(request, User.objects.get_or_create(pk=name, username=name)[0])
    return HttpResponse("logged in")


def log_out(request):
    logout(request)
    return HttpResponse("logged out")


def new_id(request: HttpRequest) -> HttpResponse:
    request.session.get("visits")
    time.sleep(int(request.GET["ms"]) / 1000)
    request.session.cycle_key()
    return HttpResponse("new id")


def rename(request: HttpRequest) -> HttpResponse:
    request.session.get("visits")
    time.sleep(int(request.GET["before"]) / 1000)
    renamed, key = SessionStore(secrets.token_hex(16)), caches["sessions"].make_key
    Redis.from_url(os.environ["REDIS_URL"]).rename(key(request.session.cache_key), key(renamed.cache_key))
    time.sleep(int(request.GET["after"]) / 1000)
    request.session = renamed
    request.session.modified = True
    return HttpResponse("new id")


urlpatterns = [
    path("", show),
    path("slow", slow),
    path("login", log_in),
    path("logout", log_out),
    path("new-id", new_id),
    path("rename", rename),
]

if __name__ == "__main__":
    call_command("migrate", verbosity=0)
    call_command("runserver", f"127.0.0.1:{os.environ['PORT']}", "--noreload")
