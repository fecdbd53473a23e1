"""The documented Django example plus a standalone verifier, for servers that load it before forking."""

import importlib
import os

if os.environ.get("PATCH_FIRST"):
    importlib.import_module("gevent.monkey").patch_all()

from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

from curfew import Verifier
from curfew.django import Request

verifier = Verifier()
verifier.ready()


def worker(request: Request) -> HttpResponse:
    sum(range(500_000))  # Stay busy, so that the other worker gets a request.
    return HttpResponse(f"{os.getpid()} {verifier.status.fresh} {request.curfew.coroutines.web.verifier.status.fresh}")


app = get_wsgi_application()
importlib.import_module("urls").urlpatterns.append(path("worker", worker))
