from collections.abc import Callable
from typing import Any

from curfew import Client
from django.contrib import auth
from django.http import HttpResponse
from django.urls import URLPattern, path

client = Client()


def log_in(request: Any, username: str, **_: str) -> None:
    auth.login(request, auth.get_user_model().objects.get_or_create(pk=int(username), username=username)[0])


def switch(request: Any, org: str) -> None:
    request.curfew.switch_to(tags=[f"org:{org}"], claims={"org": org, "role": "admin"}, max_age_seconds=3600)


def impersonate(request: Any, user: str) -> None:
    request.curfew.login(user, actor={"reason": "ticket 42"})


def set_role(_: Any, user: str, org: str, role: str) -> None:
    client.change_claims(user, {"role": role}, tag=f"org:{org}", confirm="everywhere")


def set_max_age(_: Any, org: str, seconds: str) -> None:
    client.change_sessions(tag=f"org:{org}", max_age_seconds=int(seconds), confirm="everywhere")


def suspend(_: Any, org: str) -> None:
    client.revoke(tag=f"org:{org}", confirm="everywhere")


def show_jwt(request: Any) -> HttpResponse:
    return HttpResponse(request.curfew.jwt) if request.user.is_authenticated else HttpResponse(status=401)


def route(name: str, action: Callable[..., None]) -> URLPattern:
    def view(request: Any) -> HttpResponse:
        action(request, **request.GET.dict())
        return HttpResponse()

    return path(name, view)


urlpatterns = [
    path("jwt", show_jwt),
    route("login", log_in),
    route("logout", auth.logout),
    route("switch", switch),
    route("second-factor", lambda request: request.curfew.add_factor("otp")),
    route("impersonate", impersonate),
    route("set-role", set_role),
    route("set-max-age", set_max_age),
    route("suspend", suspend),
]
