"""Django under WSGI or ASGI. Set `REST_FRAMEWORK` to use Django REST framework views."""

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
    CORS_ALLOWED_ORIGINS=[common.TRUSTED_ORIGIN],
    CORS_ALLOW_CREDENTIALS=True,
    CURFEW=common.OPTIONS,
    REST_FRAMEWORK={
        "DEFAULT_AUTHENTICATION_CLASSES": ["curfew.rest_framework.CurfewAuthentication"],
        "UNAUTHENTICATED_USER": None,
    },
)
django.setup()


def handle(request: Any, name: str) -> Any:
    session = request.curfew
    query = request.GET
    throttle: Any = common.athrottle if isinstance(request, ASGIRequest) else common.throttle
    time.sleep(common.seconds(query))
    match name:
        case "hello":
            return HttpResponse(session.user_id or "nobody", headers=common.VARY_HEADERS)
        case "poll":
            return HttpResponse(f"{session.user_id} {session.data.get('cart')}")
        case "jwt":
            return HttpResponse(session.jwt or "")
        case "me":
            return JsonResponse(common.me(session))
        case "checked":
            session.require(acr="aal2")
        case "guard":
            return HttpResponse(common.try_guard(make_guard, query))
        case "login" | "callback":
            session.login(query["user"], **common.login_options(query))
            return HttpResponse(headers=common.LOGIN_HEADERS)
        case "logout-everywhere":
            session.logout_everywhere(keep_this="keep" in query)
        case "rotation":
            common.rotation(session, query, request.body)
            return JsonResponse(common.tokens(session), headers=common.PUBLIC_HEADERS)
        case "data":
            return JsonResponse(common.data(session, query))
        case "role":
            return JsonResponse(common.change_role(query))
        case "extend":
            session.extend(int(query["seconds"]))
        case "factor":
            session.add_factor("otp")
        case "download":
            return StreamingHttpResponse(throttle(common.rows(query)), content_type="text/csv")
        case "events":
            return StreamingHttpResponse(throttle(common.events(session)), content_type="text/event-stream")
        case "client":
            return JsonResponse(common.call(request.body))
    return HttpResponse(name)


async def logout(request: Any) -> HttpResponse:
    await request.curfew.alogout()
    return HttpResponse()


@login_required(**common.STEP_UP_OPTIONS)
class StepUpView(View):
    async def get(self, _: object, name: str) -> HttpResponse:
        return HttpResponse(name)


make_guard: Any = login_required
views: list[Any] = [login_required(handle), StepUpView.as_view(), handle]
if os.environ.get("REST_FRAMEWORK"):
    from rest_framework.views import APIView

    from curfew.rest_framework import require

    class Api(APIView):
        def get(self, request: Any, name: str) -> Any:
            return handle(request, name)

        post = get

    make_guard = require
    views = [
        Api.as_view(permission_classes=permissions)
        for permissions in ([require()], [require(**common.STEP_UP_OPTIONS)], [])
    ]

urlpatterns = [
    path("public", lambda _: HttpResponse("public", headers=common.PUBLIC_HEADERS)),
    path("devices", devices),
    path("logout", logout),
    *map(re_path, ("^(me|download|events)$", "^(strong)$", "^(.*)$"), views, strict=False),
]
wsgi = WSGIHandler
asgi = ASGIHandler
