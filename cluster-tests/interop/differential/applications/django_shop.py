import os
from urllib.request import urlopen

import django
from django.conf import settings
from django.contrib import auth
from django.core.management import call_command
from django.http import HttpRequest, HttpResponse
from django.urls import path

SQLITE = {"timeout": 60, "transaction_mode": "IMMEDIATE", "init_command": "PRAGMA synchronous=OFF"}

settings.configure(
    ALLOWED_HOSTS=["127.0.0.1"],
    CACHES={"default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": os.environ["REDIS_URL"]}},
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.sqlite3", "OPTIONS": SQLITE}},
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes", "django.contrib.sessions"],
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
    ],
    ROOT_URLCONF=__name__,
    SECRET_KEY="a secret of the application",
    SESSION_COOKIE_NAME="session",
    SESSION_ENGINE=f"django.contrib.sessions.backends.{os.environ['OPTIONS']}",
)
django.setup()


def page(request: HttpRequest) -> HttpResponse:
    user = auth.get_user(request)
    for step, argument in request.GET.dict().items():
        match step:
            case "wait":
                urlopen(f"{os.environ['GATE_URL']}{argument}").close()
            case "write":
                request.session["visits"] = request.session.get("visits", 0) + 1
            case "save":
                request.session.save()
            case "login":
                auth.login(request, auth.get_user_model().objects.get_or_create(pk=argument, username=argument)[0])
                request.session["org"] = argument
            case "logout":
                auth.logout(request)
            case "renew":
                request.session.cycle_key()
            case "expire":
                # Unlike a command to the store, this also shortens the lifetime of the row in the database.
                request.session.set_expiry(1)
            case "password" if user.is_authenticated:
                user.password = argument
                user.save()
                auth.update_session_auth_hash(request, user)
    return HttpResponse(request.session.get(auth.SESSION_KEY, ""))


urlpatterns = [path("", page)]
call_command("migrate", verbosity=0)
call_command("runserver", f"127.0.0.1:{os.environ['PORT']}", "--noreload", "--skip-checks")
