"""A MariaDB server that accepts every password."""

from pathlib import Path

from tried import install
from tried.site import Site
from wire import until


def start(site: Site, root: Path, *more_options: str) -> Path:
    """Runs the server that is unpacked in `root`, and returns its socket."""
    folder = site.new_folder()
    options = [f"--basedir={root}/usr", f"--datadir={folder}", f"--socket={folder}/socket", "--user=root"]
    options += ["--skip-networking", "--skip-grant-tables", "--skip-innodb", "--default-storage-engine=Aria"]
    command = [*install.with_libraries(root), f"{root}/usr/sbin/mariadbd", "--no-defaults", *options, *more_options]
    server = site.launch(command, {}, next(site.ports))
    until("MariaDB has started", lambda: "ready for connections" in server.log)
    return folder / "socket"
