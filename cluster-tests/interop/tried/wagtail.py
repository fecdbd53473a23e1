"""The site that `wagtail start` makes, with SQLite, and Django's own cache for Redis as the store of its sessions."""

import re
import secrets
import shutil
from concurrent.futures import ThreadPoolExecutor, wait
from functools import partial
from pathlib import Path

from servers import run
from tried import defaults, install, manual
from tried.journey import Application, Browser
from tried.site import Site, Store

PASSWORD = secrets.token_hex(8)
USERS = ["ada", "bea"]
ADD_USERS = f"for name in {USERS}: User.objects.create_superuser(name, password='{PASSWORD}', first_name=name)"
SINGLE_NODE_CACHE = """
import os

import redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry

url, errors = os.environ["REDIS_URL"], (redis.ConnectionError, redis.TimeoutError)
tls = {"ssl_ca_certs": os.environ.get("CURFEW_CA_FILE")} if url.startswith("rediss:") else {}
retries = {"retry": Retry(ConstantBackoff(0.1), 300, errors), "retry_on_error": errors}
CACHES = {
    "default": {"BACKEND": "django.core.cache.backends.locmem.LocMemCache"},
    "sessions": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": url, "OPTIONS": tls | retries},
}
SESSION_CACHE_ALIAS = "sessions"
"""
SETTINGS = """
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
SESSION_ENGINE = "django.contrib.sessions.backends.{engine}"
SESSION_SAVE_EVERY_REQUEST = True
"""


def make_project(programs: Path) -> Path:
    def fill(folder: Path) -> None:
        run([programs / "wagtail", "start", "shop", "."], folder)
        run([programs / "python", "manage.py", "migrate"], folder)

    return install.once("wagtail-site", [(programs.parent / "installed").read_text()], fill)


class Wagtail(Application):
    other_accounts = ("bea",)

    def __init__(self, site: Site, store: Store, engine: str) -> None:
        programs, port = install.python_application("wagtail==8.1.1", "redis==8.2.1"), next(site.ports)
        folder = shutil.copytree(make_project(programs), site.folder / f"wagtail-{port}")
        local, manage = folder / "shop/settings/local.py", [programs / "python", folder / "manage.py"]
        sessions = SINGLE_NODE_CACHE
        if "REDIS_SENTINELS" in store:
            sessions = manual.block_with("class FailoverConnection") + manual.block_with("redis.RedisCache")
        local.write_text(sessions + SETTINGS.format(engine=engine))
        run([*manage, "shell", "--command", ADD_USERS], site.folder, store)
        self.server = site.launch([*manage, "runserver", "--noreload", f"127.0.0.1:{port}"], store, port)
        self.server.wait_for("/admin/login/", 200)

    def submit_login(self, browser: Browser, user: str, remember: bool = False) -> None:
        form = {"username": user, "password": PASSWORD, **({"remember": "on"} if remember else {})}
        token = browser.hidden_field("/admin/login/", "csrfmiddlewaretoken")
        browser.submit("/admin/login/", {**form, **token}).expect(302)

    def log_out(self, browser: Browser) -> None:
        browser.submit("/admin/logout/", {"csrfmiddlewaretoken": browser.cookies["csrftoken"]}).expect(302)

    def user(self, browser: Browser) -> str | None:
        page = browser.send("GET /admin/account/")
        if page.status == 302 and "/admin/login/" in page.headers["location"]:
            return None
        name = re.search(r'first_name" value="(\w+)"', page.expect(200).text)
        assert name, page
        return name[1]

    def user_id(self, user: str) -> str:
        return str(USERS.index(user) + 1)


def try_out(site: Site, engine: str) -> None:
    start = partial(Wagtail, engine=engine)
    wagtail = defaults.check_logouts(site, start)
    with site.check('a revocation also ends a login with "remember me"'):
        browser = Browser(wagtail.server)
        wagtail.submit_login(browser, "ada", remember=True)
        assert wagtail.user(browser) == "ada"
        defaults.revoke(site, wagtail)
        assert wagtail.user(browser) is None
    site.expect_quiet_doctor()
    with site.check("with a single address, a request waits for the node to restart"):
        direct = start(site, {name: site.variables[name] for name in ("REDIS_URL", "CURFEW_CA_FILE")})
        browser = direct.log_in("ada")
        for node in site.nodes:
            node.kill()
        with ThreadPoolExecutor(1) as pool:
            page = pool.submit(direct.user, browser)
            assert not wait([page], timeout=2).done, "the request didn't wait"
            site.repair()
            assert page.result() == "ada"
    defaults.check_failover(site, start, site.variables)
