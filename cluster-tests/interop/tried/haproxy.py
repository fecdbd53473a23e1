"""Checks that the HAProxy configurations in configs/ keep using healthy nodes whose TLS handshakes are slow."""

import re
import select
import socket
import time
from collections.abc import Sequence
from contextlib import suppress
from socketserver import BaseRequestHandler

from servers import ROOT, Server
from tried.site import Site
from wire import PATIENCE_SECONDS, until

DELAY_SECONDS = 0.55
# Long enough for several consecutive health checks.
OBSERVED_SECONDS = 6


def start_slow_relay(site: Site, address: str) -> str:
    """Returns an address that forwards to `address`, but delays the start of each connection."""
    host, node_port = address.removeprefix("https://").split(":")

    class Relay(BaseRequestHandler):
        def handle(self) -> None:
            time.sleep(DELAY_SECONDS)
            with suppress(OSError), socket.create_connection((host, int(node_port))) as node:
                peers = {self.request: node, node: self.request}
                while True:
                    for source in select.select(list(peers), [], [])[0]:
                        if not (data := source.recv(65536)):
                            return
                        peers[source].sendall(data)

    return f"127.0.0.1:{site.listen(Relay)}"


def start_proxy(site: Site, name: str, nodes: Sequence[str]) -> Server:
    """Changes only the file's addresses and TLS settings, and returns after several health checks."""
    port, file = next(site.ports), site.folder / "haproxy.cfg"
    listen, *relays = [f"127.0.0.1:{port}", *(start_slow_relay(site, node) for node in nodes)]
    addresses = iter([listen, *relays])
    text = re.sub(r"(?m)^( +\w.* )\S+:7\d{3}$", lambda line: line[1] + next(addresses), (ROOT / name).read_text())
    tls = 'default-server ssl verify required ca-file "$CURFEW_CA_FILE" check '
    file.write_text(text.replace("default-server check ", tls))
    proxy = site.launch(["haproxy", "-f", file], site.variables, port)
    time.sleep(OBSERVED_SECONDS)
    return proxy


def try_out(site: Site) -> None:
    with site.check("the Redis proxy keeps a connection open"):
        proxy = start_proxy(site, "configs/haproxy-redis.cfg", re.findall(r"Redis at (\S+) responds", site.doctor()))

        def stays_open() -> bool:
            with suppress(OSError), socket.create_connection(("127.0.0.1", proxy.port), PATIENCE_SECONDS) as client:
                client.sendall(f"AUTH {site.variables['CURFEW_API_KEY']}\r\n".encode())
                client.recv(64)
                time.sleep(OBSERVED_SECONDS)
                client.sendall(b"PING\r\n")
                return client.recv(64) == b"+PONG\r\n"
            return False

        until("a connection outlasts several health checks", stays_open)
        proxy.kill()
    with site.check("the load balancer reaches a node"):
        start_proxy(site, "configs/proxies/balancer-haproxy.cfg", site.urls).wait_for("/livez", 200)
    with site.check("the logout proxy reaches a node"):
        proxy = start_proxy(site, "configs/proxies/logouts-haproxy.cfg", site.urls)
        proxy.wait_for("/livez", 403)
        form = {"content-type": "application/x-www-form-urlencoded"}
        proxy.send("POST /v1/providers/unknown/logout", form, b"logout_token=unused").expect(404)
