"""Clients inside Kubernetes, which know only what the chart gives them."""

import json
import re
import secrets
import ssl
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import cycle
from threading import Event
from urllib.error import HTTPError
from urllib.request import HTTPSHandler, ProxyHandler, Request, build_opener

import pytest
import yaml

from chart import CHART, Document
from commands import eventually
from kubernetes import Kubernetes
from pods import project


class ApplicationPod:
    """Uses the pod fields that values.yaml documents, and reads its files only at startup."""

    def __init__(self, cluster: Kubernetes, name: str, ca_secret: str) -> None:
        (text,) = re.findall(r"#   containers:\n(?:#.*\n)+", (CHART / "values.yaml").read_text())
        names = {"NAME-generated-tls": ca_secret, "NAME": "curfew", "curfew-keys": "curfew-cluster", "shop": name}
        for example, actual in names.items():
            text = text.replace(example, actual)
        spec = yaml.safe_load(re.sub("(?m)^#", "", text))
        (container,), (volume,) = spec["containers"], spec["volumes"]
        self.variables = cluster.files[container["envFrom"][0]["configMapRef"]["name"]]
        directory = container["volumeMounts"][0]["mountPath"]
        files = {f"{directory}/{path}": text for path, text in project(volume["projected"], cluster.files).items()}
        self.key, self.ca = files[self.variables["CURFEW_KEY_FILE"]], files[self.variables["CURFEW_CA_FILE"]]
        self.urls = cycle(self.variables["CURFEW_URL"].split(","))

    def post(self, path: str, body: Document) -> Document:
        """Fails over like an SDK, but never retries a rejection."""
        return dict(json.loads(eventually(lambda: send(next(self.urls) + path, self.key, self.ca, body))))

    def log_in(self) -> Document:
        return self.post("/v1/sessions", {"user_id": secrets.token_hex(8)})

    @contextmanager
    def under_load(self) -> Iterator[None]:
        """Logs users in while the block runs, and then checks that no session was lost."""
        stop, tokens = Event(), [self.log_in()["session_token"]]

        def load() -> None:
            while not stop.wait(0.1):
                tokens.append(self.log_in()["session_token"])

        with ThreadPoolExecutor() as executor:
            result = executor.submit(load)
            try:
                yield
            finally:
                stop.set()
            result.result()
        for token in tokens:
            self.post("/v1/sessions/authenticate", {"session_token": token, "consistency": "strict"})


def scrape(cluster: Kubernetes, monitor: Document) -> None:
    (endpoint,) = monitor["spec"]["endpoints"]
    tls, pod = endpoint["tlsConfig"], cluster.pods[0]
    references = (endpoint["authorization"]["credentials"], tls["ca"]["secret"])
    key, ca = (cluster.files[reference["name"]][reference["key"]] for reference in references)
    port = pod.ports[endpoint["port"]]
    # Prometheus connects to the pod's address, but verifies the Service's name.
    cluster.host.forward((cluster.host.address, port), lambda: (pod.address, port))
    assert "curfew_" in eventually(send, f"{endpoint['scheme']}://{tls['serverName']}:{port}/metrics", key, ca)


def send(url: str, key: str, ca: str, body: Document | None = None) -> str:
    context = ssl.create_default_context(cadata=ca)
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    headers = {"Authorization": "Bearer " + key.strip("\ufeff\r\n"), "Content-Type": "application/json"}
    request = Request(url, None if body is None else json.dumps(body).encode(), headers)
    try:
        with build_opener(ProxyHandler({}), HTTPSHandler(context=context)).open(request, timeout=10) as response:
            return str(response.read(), "utf-8")
    except HTTPError as error:
        if error.code < 500:
            pytest.fail(f"{url} rejected the request: {error.read().decode()}")
        raise
