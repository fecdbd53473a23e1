"""Django's caches, test clients, and REST framework, against the fake cluster."""

import subprocess
import sys
from collections.abc import Iterator
from typing import Any

import django_project
import pytest
from django.contrib.auth.models import User
from django.core.cache import cache
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, HttpResponse
from django.middleware.cache import UpdateCacheMiddleware
from django.test import Client, override_settings
from django.urls import path
from django.utils.decorators import method_decorator
from django.views import View
from django.views.decorators.cache import cache_page
from ninja import NinjaAPI, Router
from rest_framework.decorators import action, api_view, permission_classes
from rest_framework.permissions import SAFE_METHODS, BasePermission, IsAuthenticated
from rest_framework.response import Response
from rest_framework.test import APIClient
from rest_framework.views import APIView
from rest_framework.viewsets import ViewSet

from curfew import SettingsError
from curfew.django import login_required
from curfew.flask import login_required as flask_login_required
from curfew.rest_framework import DjangoUserAuthentication, require
from curfew.testing import StandIn

CURFEW = "curfew.django.CurfewMiddleware"
UPDATE, FETCH = (f"django.middleware.cache.{prefix}CacheMiddleware" for prefix in ("Update", "FetchFrom"))
calls: list[str] = []


def hello(request: Any) -> HttpResponse:
    calls.append(request.path)
    return HttpResponse(f"Hello {request.curfew.user_id}")


class Api(APIView):
    permission_classes = (IsAuthenticated,)

    @method_decorator(cache_page(60))
    def get(self, request: Any) -> Response:
        return Response(f"Hello {request.user}")


ninja = NinjaAPI()


@ninja.get("/below")
@login_required
def below(request: HttpRequest) -> str:
    return "secret"


@ninja.get("/shared")
def shared(request: HttpRequest) -> str:
    return "shared"


ninja.get("/shared/guarded", operation_id="guarded")(login_required(shared))


@ninja.get("/misplaced", auth=login_required)
def misplaced(request: HttpRequest) -> str:
    return "secret"


@ninja.get("/unawaited", auth=lambda request: request.curfew.arequire())
def unawaited(request: HttpRequest) -> str:
    return "secret"


router = Router()
router.add_decorator(login_required)
router.get("/page", operation_id="page")(lambda request: "secret")
ninja.add_router("/router", router)


class ReadOnly(BasePermission):
    def has_permission(self, request: Any, view: object) -> bool:
        return request.method in SAFE_METHODS


class Notes(APIView):
    permission_classes = (require(acr="aal2") | ReadOnly,)

    def get(self, request: Any) -> Response:
        return Response("notes")

    post = get


class IgnoredActionPermission(ViewSet):
    @action(detail=False)
    @permission_classes([IsAuthenticated & require()])
    def export(self, request: Any) -> Response:
        return Response("secret")


class CustomPermissionLookup(IgnoredActionPermission):
    def get_permissions(self) -> Any:
        return [permission() for permission in getattr(self, self.action).permission_classes]


class IgnoredMethodPermission(APIView):
    @permission_classes([require()])
    def get(self, request: Any) -> Response:
        return Response("secret")


class GuardOnMethod(View):
    @login_required
    def get(self, request: HttpRequest) -> HttpResponse:
        return HttpResponse("secret")


above_api_view: Any = Notes.as_view()
above_api_view.permission_classes = [require()]  # This is all that the decorator does up to version 3.15.


class Urls:
    urlpatterns = (
        path("method", GuardOnMethod.as_view()),
        path("notes", Notes.as_view()),
        path("unread/method", IgnoredMethodPermission.as_view()),
        path("unread/action", IgnoredActionPermission.as_view({"get": "export"})),
        path("unread/above", above_api_view),
        path("read", CustomPermissionLookup.as_view({"get": "export"})),
        path("open", hello),
        path("guarded", login_required(hello)),
        path("cache-above", cache_page(60)(login_required(hello))),
        path("cache-below", login_required(cache_page(60)(hello))),
        path("cache-alone", cache_page(60)(hello)),
        path("ninja/", ninja.urls),
        path("api/uncalled", Api.as_view(permission_classes=[require])),
        path("api/decorator", Api.as_view(permission_classes=[login_required])),
        path("api", Api.as_view()),
        path("api/strong", Api.as_view(permission_classes=[require(acr="aal2")])),
        path("api/row", Api.as_view(authentication_classes=[DjangoUserAuthentication])),
    )


@pytest.fixture(autouse=True)
def _project() -> Iterator[None]:
    cache.clear()
    calls.clear()
    with override_settings(ROOT_URLCONF=Urls, MIDDLEWARE=[CURFEW]):
        yield


@pytest.mark.parametrize(
    "middleware", [[CURFEW], [UPDATE, CURFEW, FETCH], [CURFEW, UPDATE, FETCH], [UPDATE, FETCH, CURFEW]]
)
@pytest.mark.parametrize("page", ["/open", "/guarded", "/cache-above", "/cache-below", "/cache-alone", "/api"])
def test_cache_never_serves_another_users_page(curfew: StandIn, middleware: list[str], page: str) -> None:
    with override_settings(MIDDLEWARE=middleware):
        ada = Client()
        bob = Client()
        nobody = Client()
        curfew.login("ada", ada)
        curfew.login("bob", bob)
        nobody.get(page)
        assert b"Hello ada" in ada.get(page).content
        assert b"Hello bob" in bob.get(page).content
        curfew.revoke("ada")
        for client in (ada, nobody):
            response = client.get(page)
            assert response.status_code == 401 or response.content == b"Hello None"


def test_anonymous_page_is_still_cached(curfew: StandIn) -> None:
    with override_settings(MIDDLEWARE=[UPDATE, CURFEW, FETCH]):
        assert Client().get("/open").content == Client().get("/open").content
    assert calls == ["/open"]


def test_page_from_an_outage_is_not_cached(curfew: StandIn) -> None:
    with override_settings(MIDDLEWARE=[UPDATE, CURFEW, FETCH], CURFEW={"on_outage": "continue"}):
        ada = Client()
        curfew.login("ada", ada)
        curfew.is_available = False
        assert ada.get("/open").content == b"Hello None"
        curfew.is_available = True
        assert ada.get("/open").content == b"Hello ada"


def test_rest_framework_distinguishes_401_from_503(curfew: StandIn) -> None:
    client = APIClient()
    rejection = client.get("/api")
    assert (rejection.status_code, rejection["WWW-Authenticate"]) == (401, "Bearer")
    ada = curfew.login("ada", client)
    assert client.get("/api").json() == "Hello ada"
    assert client.get("/api/strong").json()["code"] == "reauthentication_required"
    curfew.is_available = False
    assert client.get("/api").status_code == 503
    with override_settings(CURFEW={"on_outage": "continue"}):
        assert APIClient().get("/api", headers=ada.headers).status_code == 503
    curfew.is_available = True
    ada.revoke()
    assert client.get("/api")["WWW-Authenticate"] == 'Bearer error="invalid_token"'


def test_rest_framework_loads_the_django_user(curfew: StandIn) -> None:
    django_project.migrate()
    ada = User.objects.create(username="ada")
    inactive = User.objects.create(username="gone", is_active=False)
    assert APIClient().get("/api/row", headers=curfew.login(str(ada.pk)).headers).json() == "Hello ada"
    for user_id in (str(inactive.pk), "999", "no number"):
        assert APIClient().get("/api/row", headers=curfew.login(user_id).headers).status_code == 401


def test_decorator_called_with_a_request_fails() -> None:
    decorator: Any = login_required(acr="aal2")
    with pytest.raises(SettingsError, match="is a decorator"):
        decorator(HttpRequest())


def test_later_login_replaces_the_earlier_cookie(curfew: StandIn) -> None:
    client = Client()
    client.cookies["session"] = curfew.login("ada").session_token
    curfew.login("bob", client).revoke()
    assert client.get("/guarded").status_code == 401


def test_guard_above_a_ninja_route_fails(curfew: StandIn) -> None:
    async def async_view(request: HttpRequest) -> None: ...

    for view in (Router().get("/")(lambda request: None), cache_page(60)(Router().get("/")(async_view))):
        with pytest.raises(SettingsError, match="below the route"):
            login_required(view)
        with pytest.raises(SettingsError, match=r"from curfew\.django"):
            flask_login_required(view)
    assert Client().get("/ninja/below").status_code == 401
    assert Client().get("/ninja/below", headers=curfew.login("ada").headers).json() == "secret"


def test_ninja_view_can_serve_public_and_guarded_routes(curfew: StandIn, monkeypatch: pytest.MonkeyPatch) -> None:
    assert [Client().get(f"/ninja/shared{suffix}").status_code for suffix in ("", "/guarded")] == [200, 401]
    monkeypatch.setitem(globals(), "shared", login_required(shared))
    with pytest.raises(SettingsError, match="does not guard shared"):
        Client().get("/ninja/shared")


def test_ninja_router_may_add_the_guard(curfew: StandIn) -> None:
    assert Client().get("/ninja/router/page").status_code == 401
    assert Client().get("/ninja/router/page", headers=curfew.login("ada").headers).json() == "secret"


def test_permission_supports_the_or_operator(curfew: StandIn) -> None:
    assert [Client().get("/notes").status_code, Client().options("/notes").status_code] == [200, 200]
    assert Client().post("/notes").json()["code"] == "token_missing"
    assert Client().post("/notes", headers=curfew.login("ada").headers).json()["code"] == "reauthentication_required"
    assert Client().post("/notes", headers=curfew.login("ada", factors=["pwd", "otp"]).headers).json() == "notes"


def test_ignored_permission_raises_settings_error(curfew: StandIn) -> None:
    for placement in ("method", "action", "above"):
        with pytest.raises(SettingsError, match="@permission_classes does not guard"):
            Client().get(f"/unread/{placement}")
    assert Client().get("/read").status_code == 401


def test_guard_on_a_method_suggests_method_decorator(curfew: StandIn) -> None:
    with pytest.raises(RuntimeError, match="method_decorator"):
        Client().get("/method")


def test_permission_above_its_api_view_fails() -> None:
    with pytest.raises(TypeError, match="must come after"):
        permission_classes([require(acr="aal2")])(api_view()(lambda request: Response()))


@pytest.mark.usefixtures("missing_await")
@pytest.mark.parametrize("page", ["/ninja/misplaced", "/ninja/unawaited", "/api/uncalled", "/api/decorator"])
def test_misplaced_guard_is_an_error(curfew: StandIn, page: str) -> None:
    assert Client(raise_request_exception=False).get(page).status_code == 500


@pytest.mark.parametrize("page", ["/guarded", "/ninja/below", "/api", "/api/strong"])
def test_guard_without_the_middleware_fails(page: str) -> None:
    with override_settings(MIDDLEWARE=[]), pytest.raises(RuntimeError, match="add it to MIDDLEWARE"):
        Client().get(page)


def test_startup_fails_if_cache_bypasses_the_patch(curfew: StandIn, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(UpdateCacheMiddleware, "_should_update_cache", lambda *_: True)
    with pytest.raises(SettingsError, match=r"version of Django.*check_caches=False"):
        get_wsgi_application()
    with override_settings(CURFEW={"check_caches": False}):
        assert Client().get("/open").status_code == 200


WITHOUT_OUR_AUTHENTICATION = """
import django
from django.conf import settings
settings.configure(
    ALLOWED_HOSTS=["*"], ROOT_URLCONF="__main__", MIDDLEWARE=["curfew.django.CurfewMiddleware"],
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes"],
)
django.setup()
from curfew.testing import StandIn
from django.http import HttpResponse
from django.test import Client
from django.urls import path
from django.views.decorators.cache import cache_page
from rest_framework.decorators import api_view

urlpatterns = [path("", api_view()(cache_page(60)(lambda request: HttpResponse(request.curfew.user_id))))]
with StandIn() as curfew:
    for user in ("ada", "bob"):
        client = Client()
        curfew.login(user, client)
        print(client.get("/").content.decode())
"""


def test_rest_framework_cache_is_safe_without_curfew_authentication() -> None:
    printed = subprocess.check_output([sys.executable, "-c", WITHOUT_OUR_AUTHENTICATION], text=True)
    assert printed.split() == ["ada", "bob"]
