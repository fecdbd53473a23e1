"""CTFd with SQLite, ported from its own session interface to the Python SDK."""

import secrets
import shutil
import sys
from pathlib import Path

from servers import ROOT, run
from tried import install, journey
from tried.journey import Application, Browser, find
from tried.site import Site
from wire import until

REPOSITORY = "https://github.com/CTFd/CTFd.git"
COMMIT = "ba53a21e53d1580f75e5186221563e030b839434"
"""Version 3.8.7."""
PASSWORD = secrets.token_hex(8)
ROUNDS = 3
JSON = {"content-type": "application/json"}
HOOKS = "utils/initialization/__init__.py"
# Each entry is a file, a string in it, and the replacement.
PORT = [
    ("__init__.py", "import jinja2\n", "import jinja2\nfrom curfew.flask import Curfew\n"),
    ("__init__.py", "from_object(config)\n", 'from_object(config)\n        Curfew(app, session=True, user_key="id")\n'),
    ("auth.py", "session.regenerate()", ""),
    (HOOKS, "from flask import abort,", "from flask import abort, after_this_request,"),
    (
        HOOKS,
        "login_user(user)\n",
        "login_user(user)\n                after_this_request(lambda it: session.clear() or it)\n",
    ),
]


def check_out() -> Path:
    def fill(folder: Path) -> None:
        run(["git", "init", "--quiet"], folder)
        run(["git", "fetch", "--quiet", "--depth", "1", REPOSITORY, COMMIT], folder)
        run(["git", "checkout", "--quiet", COMMIT], folder)
        run([sys.executable, "-m", "venv", "--without-pip", "venv"], folder)
        pip = [sys.executable, "-m", "pip", "--python", "venv/bin/python"]
        run([*pip, "install", "--quiet", "--no-compile", "--requirement", "requirements.txt", "aiohttp"], folder)

    return install.once("ctfd", [COMMIT, "aiohttp"], fill)


class Ctfd(Application):
    def __init__(self, site: Site) -> None:
        source, folder, port = check_out(), site.new_folder(), next(site.ports)
        for name in ("CTFd", "migrations"):
            shutil.copytree(source / name, folder / name)
        for name, old, new in PORT:
            text = (folder / "CTFd" / name).read_text()
            assert text.count(old) == 1, old
            (folder / "CTFd" / name).write_text(text.replace(old, new))
        settings = {"PYTHONPATH": str(ROOT / "clients/python/src"), "SECRET_KEY": PASSWORD, "UPDATE_CHECK": "false"}
        settings["REDIS_URL"] = ""  # CTFd would keep its cache there.
        options = [f"--pythonpath={folder}", f"--bind=127.0.0.1:{port}", "--worker-class=gevent", "--timeout=120"]
        command: list[str | Path] = [source / "venv/bin/gunicorn", *options, "CTFd:create_app()"]
        self.server = site.launch_with_workers(command, {**site.variables, **settings}, port)
        self.server.wait_for("/setup", 200)
        for path, user in (("/setup", "ada"), ("/register", "bob")):
            browser = Browser(self.server)
            form = {"ctf_name": "CTF", "user_mode": "users", "name": user, "email": f"{user}@example.com"}
            browser.submit(path, {**form, "password": PASSWORD, **browser.hidden_field(path, "nonce")}).expect(302)
            self.log_out(browser)

    def submit_login(self, browser: Browser, user: str) -> None:
        form = {"name": user, "password": PASSWORD, **browser.hidden_field("/login", "nonce")}
        # CTFd accepts 10 logins from an address in 5 seconds.
        until("the login is accepted", lambda: browser.submit("/login", form).status == 302)

    def log_out(self, browser: Browser) -> None:
        browser.send("GET /logout").expect(302)

    def user(self, browser: Browser) -> str | None:
        page = browser.send("GET /api/v1/users/me")
        return None if page.status in (302, 401) else find(r"(\w+)@example\.com", page)

    def user_id(self, user: str) -> str:
        return {"ada": "1", "bob": "2"}[user]


def try_out(site: Site) -> None:
    ctfd = Ctfd(site)
    journey.see_user(site, ctfd, "ada")
    with site.check("calls with an API token create no sessions"):
        browser = ctfd.log_in("bob")
        csrf = {"csrf-token": find(r"'csrfNonce': \"(\w+)", browser.open("/settings"))}
        token = find(r'"value": "(\w+)"', browser.send("POST /api/v1/tokens", b"{}", JSON | csrf))
        for _ in range(ROUNDS):
            Browser(ctfd.server).send("GET /api/v1/users/me", None, JSON | {"authorization": f"Token {token}"}).expect(
                200
            )
        assert len(site.sessions("2")) == 1
    journey.log_out_during_requests(site, ctfd, "ada", ROUNDS)
    journey.revoke_during_requests(site, ctfd, "ada", "bob", ROUNDS)
    journey.kill_each_node(site, ctfd, "ada")
