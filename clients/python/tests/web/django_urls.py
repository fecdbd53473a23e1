"""The routes of django_project.py."""

from typing import Any

from django.contrib import admin
from django.urls import include, path
from django_project import views
from rest_framework.authentication import SessionAuthentication
from rest_framework.permissions import IsAuthenticated
from rest_framework.response import Response
from rest_framework.views import APIView

from curfew.django import devices
from curfew.rest_framework import DjangoUserAuthentication


class Me(APIView):
    permission_classes = (IsAuthenticated,)

    def get(self, request: Any) -> Response:
        return Response(request.user.pk)

    post = get


async def async_step(request: Any) -> Any:
    return await views.pop()(request)


urlpatterns = [
    path("step/sync", lambda request: views.pop()(request)),
    path("step/async", async_step),
    path("admin/", admin.site.urls),
    path("accounts/", include("allauth.urls")),
    path("headless/", include("allauth.headless.urls")),
    path("auth/", include("django.contrib.auth.urls")),
    path("hijack/", include("hijack.urls")),
    path("devices", devices),
    path("api/session", Me.as_view(authentication_classes=[SessionAuthentication])),
    path("api/curfew", Me.as_view(authentication_classes=[DjangoUserAuthentication])),
]
