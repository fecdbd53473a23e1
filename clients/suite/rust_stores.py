"""Tests actix-identity and axum-login with the Redis-compatible endpoint, without any field settings."""

import sys
from contextlib import ExitStack
from pathlib import Path

from servers import ROOT, Nodes, Server, run, run_checks
from wire import Exchange

TARGET = ROOT / "target/applications/rust"


def build(_: Path) -> None:
    # The benchmark shares this build.
    run(["cargo", "build", "--release", "--target-dir", TARGET], ROOT / "cluster-tests/interop/applications/rust")


def start(folder: Path, cleanup: ExitStack) -> Nodes:
    # The applications are built without TLS for Redis.
    return Nodes(folder, cleanup, ["redis"], {"CURFEW__REDIS__BEHIND_TLS_PROXY": "true"})


def check_lifecycle(nodes: Nodes, name: str) -> None:
    url = nodes.add_application(name)["REDIS_URL"].replace("rediss:", "redis:").partition("?")[0]
    port, user = next(nodes.ports), f"ada-{name}"
    settings = {"REDIS_URL": url, "PORT": str(port)}
    shop = Server([TARGET / f"release/{name}-shop", "redis"], settings, port, nodes.folder / f"shop-{name}.log")
    nodes.cleanup.callback(shop.kill)
    shop.wait_for("/me", 401)
    cookie: dict[str, str] = {}
    for ending in ("revocation", "logout", "revocation"):
        cookie = shop.send(f"GET /login/{user}", cookie).expect(200).cookies[0].header
        assert shop.send("GET /me", cookie).text == f"Hello, {user}"
        assert len(nodes.sessions(user)) == 1
        late_save = Exchange(port, "GET /slow", cookie)
        shop.send("GET /step", {}).expect(200)
        if ending == "logout":
            shop.send("GET /logout", cookie).expect(200)
        else:
            nodes.curfew("session", "revoke", "--user", user, "--confirm", "everywhere")
        shop.send("GET /me", cookie).expect(401)
        shop.send("GET /step", {}).expect(200)
        for header in (cookie, *(new.header for new in late_save.response().cookies)):
            assert shop.send("GET /me", header).status == 401, f"a late save undid the {ending}"
        assert not nodes.sessions(user)


def actix_identity_sessions_stay_revoked(nodes: Nodes) -> None:
    check_lifecycle(nodes, "actix")


def axum_login_sessions_stay_revoked(nodes: Nodes) -> None:
    check_lifecycle(nodes, "axum")


CHECKS = [actix_identity_sessions_stay_revoked, axum_login_sessions_stay_revoked]

if __name__ == "__main__":
    sys.exit(run_checks(__doc__, CHECKS, build, start))
