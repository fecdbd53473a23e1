"""Django. Its sessions are in the store at REDIS_URL, its users in a file."""

import os
import time

import django
from django.conf import settings
from django.http import HttpResponse
from django.urls import path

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


urlpatterns = [path("", show), path("slow", slow), path("login", log_in), path("logout", log_out)]

if __name__ == "__main__":
    call_command("migrate", verbosity=0)
    call_command("runserver", f"127.0.0.1:{os.environ['PORT']}", "--noreload")
