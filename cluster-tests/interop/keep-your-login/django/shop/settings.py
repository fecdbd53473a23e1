import os

SECRET_KEY = "a secret of the application"
DEBUG_PROPAGATE_EXCEPTIONS = True
ALLOWED_HOSTS = ["127.0.0.1"]
ROOT_URLCONF = "shop.urls"
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "django.sqlite"}}
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes"]
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
]

SESSION_ENGINE = "curfew.django_sessions"
INSTALLED_APPS += ["curfew.django_sessions"]
MIDDLEWARE += ["curfew.django.CurfewMiddleware"]
CURFEW = {"login_options": "shop.login.options"}

if os.environ.get("SHOP_RECIPES"):
    CURFEW = {"login_options": "shop.login.options_with_limits"}
