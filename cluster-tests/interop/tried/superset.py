"""Apache Superset with SQLite and server-side sessions. Its logout removes the user but keeps the session."""

import secrets

from tried import defaults, install, manual
from tried.journey import Application, Browser, find
from tried.site import Site, Store

PASSWORD = secrets.token_hex(8)
SETTINGS = """
SESSION_SERVER_SIDE = True
SESSION_TYPE = "redis"
PERMANENT_SESSION_LIFETIME = 86400
RATELIMIT_ENABLED = False
FAB_PASSWORD_HASH_METHOD = "pbkdf2:sha256:1000"
"""
# One process creates the database and serves the pages, because importing Superset is slow.
START = """
import os
from flask_appbuilder import Model
from superset import db, security_manager
from superset.app import create_app

app = create_app()
with app.app_context():
    Model.metadata.create_all(db.engine)
    role = security_manager.add_role("Admin")
    app.appbuilder.add_permissions(update_perms=True)
    security_manager.add_user("ada", "ada", "ada", "ada@shop.example", role, os.environ["PASSWORD"])
app.run("127.0.0.1", int(os.environ["PORT"]))
"""


class Superset(Application):
    keeps_session_id = parallel_tabs_undo_logout = True

    def __init__(self, site: Site, store: Store) -> None:
        # Superset pins a version of NumPy that has no build for a later Python.
        python = install.from_conda("python", "3.12")
        packages = ("apache-superset==6.1.0", "flask-caching==2.3.1", "cachetools")
        programs = install.python_application(*packages, python=python)
        folder, port = site.new_folder(), next(site.ports)
        client = "import os, redis\nSESSION_REDIS = redis.from_url(os.environ['REDIS_URL'])"
        if "REDIS_SENTINELS" in store:
            client = manual.block_with("class FailoverConnection")
            client += "SESSION_REDIS = sentinels.master_for(service, **options)"
        (folder / "settings.py").write_text(client + SETTINGS)
        settings = {
            "SUPERSET_HOME": str(folder),
            "SUPERSET_CONFIG_PATH": str(folder / "settings.py"),
            "SUPERSET_SECRET_KEY": secrets.token_hex(32),
            "SCARF_ANALYTICS": "false",
            "PASSWORD": PASSWORD,
            "PORT": str(port),
        }
        self.server = site.launch([programs / "python", "-c", START], {**store, **settings}, port)
        self.server.wait_for("/health", 200)

    def submit_login(self, browser: Browser, user: str) -> None:
        form = {"username": user, "password": PASSWORD, **browser.hidden_field("/login/", "csrf_token")}
        browser.submit("/login/", form).expect(302)

    def log_out(self, browser: Browser) -> None:
        browser.open("/logout/").expect(200)

    def user(self, browser: Browser) -> str | None:
        page = browser.send("GET /api/v1/me/")
        return None if page.status == 401 else find(r'"username":\s*"(\w+)"', page)

    def user_id(self, user: str) -> str:
        return "1"


def try_out(site: Site) -> None:
    defaults.try_out(site, Superset, site.variables)
