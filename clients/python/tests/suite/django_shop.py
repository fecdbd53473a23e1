"""Django under WSGI or ASGI. With `REST_FRAMEWORK` in the environment, the views are of Django REST framework."""

from __future__ import annotations

import os
import time
from typing import Any

import common
import django
from django.conf import settings
from django.core.handlers.asgi import ASGIHandler, ASGIRequest
from django.core.handlers.wsgi import WSGIHandler
from django.http import HttpResponse, JsonResponse, StreamingHttpResponse
from django.urls import path, re_path
from django.views import View

from curfew.django import devices, login_required

settings.configure(
    SECRET_KEY="a key for tests",
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
    MIDDLEWARE=["curfew.django.CurfewMiddleware", "corsheaders.middleware.CorsMiddleware"],
    CORS_ALLOWED_ORIGINS=[common.FRIEND],
    CORS_ALLOW_CREDENTIALS=True,
    CURFEW=common.OPTIONS,
    REST_FRAMEWORK={
        "DEFAULT_AUTHENTICATION_CLASSES": ["curfew.rest_framework.CurfewAuthentication"],
        "UNAUTHENTICATED_USER": None,
    },
)
django.setup()


def handle(request: Any, name: str) -> Any:
    session, query = request.curfew, request.GET
    slowly: Any = common.aslowly if isinstance(request, ASGIRequest) else common.slowly
    time.sleep(common.seconds(query))
    match name:
        case "hello":
            return HttpResponse(session.user_id or "nobody", headers=common.BY_LANGUAGE)
        case "me":
            return JsonResponse(common.me(session))
        case "checked":
            session.require(acr="aal2")
        case "guard":
            return HttpResponse(common.try_guard(make_guard, query))
        case "login" | "callback":
            session.login(query["user"], **common.login_options(query))
            return HttpResponse(headers=common.LOGGED_IN)
        case "logout-everywhere":
            session.logout_everywhere(keep_this="keep" in query)
        case "rotation":
            common.rotation(session, query, request.body)
            return JsonResponse(common.tokens(session), headers=common.PUBLIC)
        case "factor":
            session.add_factor("otp")
        case "download":
            return StreamingHttpResponse(slowly(common.rows(query)), content_type="text/csv")
        case "events":
            return StreamingHttpResponse(slowly(common.events(session)), content_type="text/event-stream")
        case "client":
            return JsonResponse(common.call(request.body))
    return HttpResponse(name)


async def logout(request: Any) -> HttpResponse:
    await request.curfew.alogout()
    return HttpResponse()


@login_required(**common.STRONG)
class Strong(View):
    async def get(self, _: object, name: str) -> HttpResponse:
        return HttpResponse(name)


make_guard: Any = login_required
views: list[Any] = [login_required(handle), Strong.as_view(), handle]
if os.environ.get("REST_FRAMEWORK"):
    from rest_framework.views import APIView

    from curfew.rest_framework import require

    class Api(APIView):
        def get(self, request: Any, name: str) -> Any:
            return handle(request, name)

        post = get

    make_guard = require
    views = [Api.as_view(permission_classes=it) for it in ([require()], [require(**common.STRONG)], [])]

urlpatterns = [
    path("public", lambda _: HttpResponse("public", headers=common.PUBLIC)),
    path("devices", devices),
    path("logout", logout),
    *map(re_path, ("^(me|download|events)$", "^(strong)$", "^(.*)$"), views),
]
wsgi, asgi = WSGIHandler, ASGIHandler
