"""The machine that runs the containers: a bridge, host names, and forwarded ports."""

import select
import socket
from collections.abc import Callable
from contextlib import ExitStack, suppress
from itertools import count
from pathlib import Path
from socketserver import BaseRequestHandler, ThreadingTCPServer
from threading import Thread

from commands import run

Address = tuple[str, int]

# The kernel deletes a namespace's interfaces asynchronously, so later tests can't reuse their names.
interface_numbers = count(2)


class Host:
    def __init__(self, directory: Path, cleanup: ExitStack, is_ipv6: bool) -> None:
        self.directory = directory
        self.cleanup = cleanup
        self.network, self.address_options = ("fd74::", "/64 nodad") if is_ipv6 else ("10.0.0.", "/24")
        self.address = f"{self.network}1"
        self.names = {"127.0.0.1": ["localhost"]}
        run("mount", "-t", "tmpfs", "tmpfs", directory)
        cleanup.callback(run, "umount", "--lazy", directory)
        for name, text in {"hosts": "127.0.0.1 localhost\n", "nsswitch.conf": "hosts: files\n"}.items():
            (directory / name).write_text(text)
            run("mount", "--bind", directory / name, f"/etc/{name}")
            cleanup.callback(run, "umount", "--lazy", f"/etc/{name}")
        configure_network(f"link add hub up type bridge\naddress add {self.address}{self.address_options} dev hub")
        cleanup.callback(configure_network, "link delete hub")

    def create_network_namespace(self, file: Path) -> str:
        """Connects a new namespace to the bridge, and returns its IP address."""
        number = next(interface_numbers)
        address = f"{self.network}{number}"
        file.touch()
        run("unshare", f"--net={file}", "true")
        configure_network(f"link add veth{number} up master hub type veth peer name eth0 netns {file}")
        configure_network(
            f"link set eth0 up\naddress add {address}{self.address_options} dev eth0", "nsenter", f"--net={file}"
        )
        return address

    def set_names(self, address: str, names: list[str]) -> None:
        self.names[address] = names
        with (self.directory / "hosts").open("r+") as hosts:
            hosts.writelines(f"{address} {' '.join(names)}\n" for address, names in self.names.items() if names)
            hosts.truncate()

    def forward(self, address: Address, choose_target: Callable[[], Address]) -> None:
        class Handler(BaseRequestHandler):
            def handle(self) -> None:
                # The client observes a failure as a closed connection.
                with suppress(OSError), socket.create_connection(choose_target()) as target:
                    relay(self.request, target)

        server = self.cleanup.enter_context(ForwardingServer(address, Handler))
        Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        self.cleanup.callback(server.shutdown)


class ForwardingServer(ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True

    def __init__(self, address: Address, handler: type[BaseRequestHandler]) -> None:
        self.address_family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
        super().__init__(address, handler)


def configure_network(commands: str, *prefix: str) -> None:
    run(*prefix, "ip", "-batch", "-", stdin=f"link set lo up\n{commands}\n")


def relay(client: socket.socket, target: socket.socket) -> None:
    while True:
        for source in select.select([client, target], [], [])[0]:
            if not (data := source.recv(65536)):
                return
            (target if source is client else client).sendall(data)
