"""The site that `wagtail start` makes, with SQLite, and Django's own cache for Redis as the store of its sessions."""

from __future__ import annotations

import re
import secrets
import shutil
from pathlib import Path

from servers import run
from tried import install, journey, manual
from tried.journey import Application, Browser
from tried.site import Site, Store

PASSWORD = secrets.token_hex(8)
USERS = ["ada", "bea", "cai"]
ADD_USERS = f"for name in {USERS}: User.objects.create_superuser(name, password='{PASSWORD}', first_name=name)"
FAST_PASSWORDS = 'PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]\n'
WITH_REDIS = """
CACHES = {{
    "default": {{"BACKEND": "django.core.cache.backends.locmem.LocMemCache"}},
    "sessions": {{"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": "{REDIS_URL}"}},
}}
SESSION_CACHE_ALIAS = "sessions"
SESSION_ENGINE = "django.contrib.sessions.backends.cache"
"""


def make_project(programs: Path) -> Path:
    def fill(folder: Path) -> None:
        run([programs / "wagtail", "start", "shop", "."], folder)
        run([programs / "python", "manage.py", "migrate"], folder)

    return install.once("wagtail-site", [(programs.parent / "installed").read_text()], fill)


class Wagtail(Application):
    def __init__(self, site: Site, store: Store) -> None:
        programs, port = install.python_application("wagtail==8.0.1", "redis==8.2.1"), next(site.ports)
        folder = shutil.copytree(make_project(programs), site.folder / f"wagtail-{port}")
        local, manage = folder / "shop/settings/local.py", [programs / "python", folder / "manage.py"]
        sessions = WITH_REDIS.format_map(store)
        if "REDIS_SENTINELS" in store:
            sessions = manual.block_with("class FailoverConnection") + manual.block_with("redis.RedisCache")
        local.write_text(sessions + FAST_PASSWORDS)
        run([*manage, "shell", "--command", ADD_USERS], site.folder, store)
        self.server = site.launch([*manage, "runserver", "--noreload", f"127.0.0.1:{port}"], store, port)
        self.server.wait_for("/admin/login/", 200)

    def log_in(self, user: str, remember: bool = False) -> Browser:
        browser = Browser(self.server)
        form = {"username": user, "password": PASSWORD, **({"remember": "on"} if remember else {})}
        token = browser.hidden_field("/admin/login/", "csrfmiddlewaretoken")
        browser.submit("/admin/login/", {**form, **token}).expect(302)
        return browser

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


def try_out(site: Site) -> None:
    wagtail = Wagtail(site, site.variables)
    journey.see_user(site, wagtail, "ada")
    site.doctor()
    site.fields()
    journey.kill_each_node(site, wagtail, "bea")
    journey.log_out_during_requests(site, wagtail, "cai", 5)
    journey.revoke_during_requests(site, wagtail, "ada", "bea", 5)
    with site.check('a revocation also ends a login with "remember me"'):
        browser = wagtail.log_in("ada", remember=True)
        assert wagtail.user(browser) == "ada"
        site.operate("session", "revoke", "--user", wagtail.user_id("ada"))
        assert wagtail.user(browser) is None
    site.expect_quiet_doctor()
    journey.compare_with_redis(site, Wagtail(site, site.redis), "ada", 5)
