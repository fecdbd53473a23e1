"""A relay between an application and its store, which records their traffic and can make one request slow."""

import itertools
import re
import select
import socket
import ssl
from contextlib import suppress
from socketserver import BaseRequestHandler
from urllib.parse import urlsplit

from tried.site import Site, Store
from wire import until

READ = re.compile(rb"\r\n(GET|MGET|HGETALL)\r\n", re.IGNORECASE)
MISS = re.compile(rb"(\*1\r\n)?(\$-1|_|\*0|%0)\r\n")


def start(site: Site, store: Store) -> Store:
    """Returns a store without TLS or failover that leads to the first address of `store`."""
    url, numbers = urlsplit(store["REDIS_URL"]), itertools.count(1)

    def connect() -> socket.socket:
        connection = socket.create_connection((url.hostname, url.port or 0))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if url.scheme == "redis":
            return connection
        trust = ssl.create_default_context(cafile=site.folder / store["CURFEW_CA_FILE"])
        connection = trust.wrap_socket(connection, server_hostname=url.hostname)
        # A session ticket makes the socket readable without data. The first reply comes after the tickets.
        connection.sendall(b"PING\r\n")
        connection.recv(256)
        return connection

    class Relay(BaseRequestHandler):
        def handle(self) -> None:
            number, is_read = next(numbers), False
            with suppress(OSError), connect() as server:
                while data := (source := select.select([self.request, server], [], [])[0][0]).recv(1 << 20):
                    is_reply = source is server
                    words = re.sub(rb"(?m)^[*$]\d+\r\n", b"", data).replace(b"\r\n", b" ")
                    site.trace(f"c{number} {'<' if is_reply else '>'} {repr(words)[2:-1]}")
                    if is_reply and is_read and not MISS.match(data):
                        pause(site, "relay")
                    is_read = not is_reply and bool(READ.search(data))
                    (self.request if is_reply else server).sendall(data)

    credentials = f":{url.password}@" if url.password else ""
    return {"REDIS_URL": f"redis://{credentials}127.0.0.1:{site.listen(Relay)}"}


def pause(site: Site, place: str) -> None:
    """If a check has created the file `pause-PLACE`, renames it to `paused` and waits until the check deletes that.

    Pausing in the relay would block a connection that all requests share, so node/store.mjs has the same function.
    """
    with suppress(FileNotFoundError):
        paused = (site.folder / f"pause-{place}").rename(site.folder / "paused")
        until("the request may continue", lambda: not paused.exists())
