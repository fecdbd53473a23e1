"""PHP's own web server, and HAProxy, by which phpredis changes nodes."""

import re
import socket
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

from servers import ROOT, Server
from tried import install
from tried.site import Site, Store
from wire import PATIENCE_SECONDS, until

PACKAGE_PATH = re.compile(rb"""(?<=['"])/(?:usr/share|var/lib|var/cache|etc)/[\w-]+""")


def behind_haproxy(site: Site) -> Store:
    """Starts HAProxy with the configuration of the manual. It speaks TLS to the nodes, and none to the application."""
    port, key, file = next(site.ports), site.variables["CURFEW_API_KEY"], site.folder / "haproxy.cfg"
    tls = f"default-server ssl verify required ca-file {site.variables['CURFEW_CA_FILE']} check "
    text = (ROOT / "configs/haproxy-redis.cfg").read_text().replace("default-server check ", tls)
    file.write_text(text)
    nodes = {f"NODE_{number}": address for number, address in enumerate(site.redis_addresses, 1)}
    site.launch(["haproxy", "-f", file], {**nodes, "LISTEN": f"127.0.0.1:{port}", "CURFEW_API_KEY": key}, port)

    def reaches_a_node() -> bool:
        with suppress(OSError), socket.create_connection(("127.0.0.1", port), PATIENCE_SECONDS) as connection:
            connection.sendall(f"AUTH {key}\r\n".encode())
            return connection.recv(16).startswith(b"+OK")
        return False

    until("HAProxy reaches a node", reaches_a_node)
    return {"REDIS_URL": f"redis://:{key}@127.0.0.1:{port}"}


def port_and_password(store: Store) -> tuple[int | None, str | None]:
    url = urlsplit(store["REDIS_URL"])
    return url.port, url.password


def session_options(store: Store) -> dict[str, str]:
    """Returns the php.ini options for the phpredis session handler."""
    port, password = port_and_password(store)
    address = f"tcp://127.0.0.1:{port}" + (f"?auth={password}" if password else "")
    return {"session.save_handler": "redis", "session.save_path": f'"{address}"'}


def link_installed_libraries(root: Path) -> None:
    """Links the machine's PHP libraries into `root`, because unpacked libraries load them by relative paths."""
    for file in Path("/usr/share/php").glob("**/autoload.php"):
        link = root / file.relative_to("/")
        if not link.exists():
            link.parent.mkdir(parents=True, exist_ok=True)
            link.symlink_to(file)


def relocate(root: Path) -> Path:
    """Rewrites the absolute paths in unpacked PHP packages so that they run from `root`, which it returns."""

    def move(path: re.Match[bytes]) -> bytes:
        return bytes(root) + path[0] if (root / path[0].decode()[1:]).exists() else path[0]

    def rewrite(_: Path) -> None:
        for file in root.rglob("*.php"):
            if file.is_file() and not file.is_symlink():
                file.write_bytes(PACKAGE_PATH.sub(move, file.read_bytes()))
        link_installed_libraries(root)

    install.once(f"{root.name}/relocated", [], rewrite)
    return install.mend_links(root)


def interpreter(root: Path) -> list[str]:
    """Returns a `php` command that loads the unpacked extensions. The MySQL drivers must come after mysqlnd."""
    files = sorted(root.glob("usr/lib/php/*/*.so"), key=lambda file: (file.stem != "mysqlnd", file))
    return [*install.with_libraries(root), "php", *(f"-dextension={file}" for file in files)]


def serve(
    site: Site,
    root: Path,
    pages: str,
    options: Mapping[str, str],
    settings: Mapping[str, str] | None = None,
    first_page: str = "/index.php",
) -> Server:
    """`root` has unpacked packages, which bring those extensions and libraries that the machine lacks."""
    port = next(site.ports)
    options = {"include_path": f".:{root}/usr/share/php:/usr/share/php", "opcache.enable_cli": "1", **options}
    # Every page saves its session, even if nothing changed.
    options["session.lazy_write"] = "0"
    flags = [f"-d{name}={value}" for name, value in options.items()]
    command: list[str | Path] = [*interpreter(root), *flags, "-S", f"127.0.0.1:{port}", "-t", root / pages]
    server = site.launch_with_workers(command, {"PHP_CLI_SERVER_WORKERS": "4", **(settings or {})}, port)
    server.wait_for(first_page, 200)
    return server
