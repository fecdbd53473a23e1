"""A stalled DNS server, and threads that inherit their context, as they do on free-threaded Python."""

import socket
import subprocess
import sys
import threading
from typing import Any

import pytest
from cluster import Cluster
from fake_node import FakeNode

from curfew import Client, Unavailable

INHERITING_POOL = """
import gc, sys, threading, weakref
from concurrent.futures import ThreadPoolExecutor

import flask
from curfew._request_scope import current_scope, trace_headers
from curfew.flask import Curfew

class Marker:
    pass

app, pool, markers = flask.Flask("shop"), ThreadPoolExecutor(1), []
Curfew(app, nodes=sys.argv[1], api_key=input())

@app.get("/")
def page():
    if "pool" in flask.request.args:
        assert pool.submit(trace_headers).result() == {"x-request-id": "first"}
    else:
        flask.request.environ["marker"] = marker = Marker()
        markers.append(weakref.ref(marker))
    return ""

for path in ("/", "/?pool"):
    assert app.test_client().get(path, headers={"X-Request-Id": "first"}).status_code == 200
gc.collect()
names = {thread.name for thread in threading.enumerate()}
later = pool.submit(lambda: (current_scope(), trace_headers())).result()
print({"curfew-feed", "curfew-renewal"} <= names, markers[0](), later)
"""


def test_stalled_dns_server_holds_one_thread_and_no_call(monkeypatch: pytest.MonkeyPatch) -> None:
    resolve, recovered, lookups = socket.getaddrinfo, threading.Event(), list[str]()

    def stall(host: str, *arguments: Any, **options: Any) -> Any:
        if host == "stalled.invalid":
            lookups.append(host)
            assert recovered.wait(60)
        return resolve("127.0.0.1", *arguments, **options)

    monkeypatch.setattr(socket, "getaddrinfo", stall)
    with FakeNode((200, {})) as node:
        stalled = node.url.replace("127.0.0.1", "stalled.invalid")
        with Client(nodes=stalled, api_key="k", timeout=0.1) as client:
            for _ in range(3):
                with pytest.raises(Unavailable, match="did not respond in time"):
                    client.get("ses_1")
        with Client(nodes=[stalled, node.url], api_key="k", timeout=60) as client:
            assert client.request("GET", "/") == {}
        assert len(lookups) == 1
        recovered.set()
        with Client(nodes=stalled, api_key="k", timeout=60) as client:
            assert client.request("GET", "/") == {}


def test_threads_do_not_keep_the_request_that_started_them(cluster: Cluster) -> None:
    command = [sys.executable, "-X", "thread_inherit_context=1", "-c", INHERITING_POOL, cluster.urls[0]]
    assert subprocess.check_output(command, input=cluster.key, text=True, timeout=60) == "True None (None, {})\n"
