"""hackathon-starter, ported from express-session and MongoDB's session store to the Node.js SDK."""

import json
import os
import re
import shutil
from pathlib import Path

from servers import ROOT, run
from tried import install, journey
from tried.journey import Application, Browser, find
from tried.site import Site
from wire import until

REPOSITORY = "https://github.com/sahat/hackathon-starter.git"
COMMIT = "dbcac7a7b159bf6b8e93eb071a6f066c0b0ab6c8"
PASSWORD = "correct horse battery"
ROUNDS = 3
# Each entry is a file, a pattern in it, and the replacement.
PORT = [
    ("app.js", r"require\('express-session'\)", "require('curfew/express').curfew"),
    ("app.js", r"secret: process.env.SESSION_SECRET,", "session: true,"),
    ("app.js", r" +store: MongoStore.*\n", ""),
    ("controllers/user.js", r"Session.removeSessionByUserId\(userId\)", "req.curfew.logoutEverywhere()"),
]
ONLY_LOOPBACK = ("app.js", r"app.listen\(app.get\('port'\),", "app.listen(app.get('port'), '127.0.0.1',")
ADD_USERS = f"""
const mongoose = require("mongoose"), User = require("./models/User");
mongoose.connect(process.env.MONGODB_URI).then(async () => {{
  for (const name of ["ada", "bob"])
    console.log(name, (await User.create({{ email: `${{name}}@example.com`, password: "{PASSWORD}" }})).id);
  await mongoose.disconnect();
}});
"""


def check_out(node: Path) -> Path:
    def fill(folder: Path) -> None:
        settings = {"PATH": f"{node.parent}{os.pathsep}{os.environ['PATH']}"}
        run(["git", "init", "--quiet"], folder)
        run(["git", "fetch", "--quiet", "--depth", "1", REPOSITORY, COMMIT], folder)
        run(["git", "checkout", "--quiet", COMMIT], folder)
        # The registry's packages replace two forks on GitHub, and the pages need no styles.
        run(["npm", "pkg", "delete", "overrides", "dependencies.bootstrap-social"], folder, settings)
        lock = json.loads((folder / "package-lock.json").read_text())
        lock["packages"] = {name: it for name, it in lock["packages"].items() if "git+" not in it.get("resolved", "")}
        (folder / "package-lock.json").write_text(json.dumps(lock))
        run(["npm", "install", "--omit=dev", "--no-audit", "--no-fund", "--ignore-scripts"], folder, settings)
        (folder / "public/css/main.css").touch()

    return install.once("hackathon-starter", [COMMIT], fill)


class HackathonStarter(Application):
    def __init__(self, site: Site) -> None:
        node, mongod = install.from_conda("nodejs", "24").with_name("node"), install.from_conda("mongodb", "8")
        source, folder = check_out(node), site.new_folder() / "starter"
        shutil.copytree(source, folder, ignore=shutil.ignore_patterns("node_modules", ".git"))
        (folder / "node_modules").symlink_to(source / "node_modules")
        run(["npm", "run", "build"], ROOT / "clients/node")
        (folder.parent / "node_modules").mkdir()
        (folder.parent / "node_modules/curfew").symlink_to(ROOT / "clients/node")
        for name, pattern, replacement in [*PORT, ONLY_LOOPBACK]:
            text, count = re.subn(pattern, replacement, (folder / name).read_text())
            assert count == 1, pattern
            (folder / name).write_text(text)

        port, database_port = next(site.ports), next(site.ports)
        options = ["--bind_ip", "127.0.0.1", "--port", str(database_port), "--nounixsocket"]
        database = site.launch([mongod.with_name("mongod"), *options, "--dbpath", site.new_folder()], {}, database_port)
        until("MongoDB has started", lambda: "Waiting for connections" in database.log)
        settings = {
            **site.variables,
            "CURFEW_CA_FILE": str(site.folder / site.variables["CURFEW_CA_FILE"]),
            **dict.fromkeys(["RATE_LIMIT_GLOBAL", "RATE_LIMIT_LOGIN"], "1000000"),
            "MONGODB_URI": f"mongodb://127.0.0.1:{database_port}/starter",
            "BASE_URL": f"http://127.0.0.1:{port}",
            "PORT": str(port),
        }
        self._ids = dict(line.split() for line in run([node, "-e", ADD_USERS], folder, settings).splitlines())
        self.server = site.launch(["env", "--chdir", folder, node, "app.js"], settings, port)
        self.server.wait_for("/login", 200)

    def submit_login(self, browser: Browser, user: str) -> None:
        fields = {"email": f"{user}@example.com", "password": PASSWORD, **browser.hidden_field("/login", "_csrf")}
        browser.submit("/login", fields).expect(302)

    def log_out(self, browser: Browser) -> None:
        browser.send("GET /logout").expect(302)

    def user(self, browser: Browser) -> str | None:
        page = browser.send("GET /account")
        return None if page.status in (302, 401) else find(r"(\w+)@example\.com", page)

    def user_id(self, user: str) -> str:
        return self._ids[user]


def try_out(site: Site) -> None:
    starter = HackathonStarter(site)
    journey.see_user(site, starter, "ada")
    with site.check("the cookie keeps its name and its 14 days, and a user's page isn't stored"):
        page = starter.log_in("ada").send("GET /account")
        assert (page.cookies[-1].name, page.cookies[-1].attributes["max-age"]) == ("startercookie", "1209600"), page
        assert "no-store" in page.words("cache-control"), page
    with site.check('"log out everywhere" ends the other device\'s login'):
        phone, laptop = starter.log_in("ada"), starter.log_in("ada")
        laptop.submit("/account/logout-everywhere", laptop.hidden_field("/account", "_csrf")).expect(302)
        assert "logged out of all sessions" in laptop.open("/").text
        assert (starter.user(phone), starter.user(laptop)) == (None, None)
    journey.log_out_during_requests(site, starter, "ada", ROUNDS)
    journey.revoke_during_requests(site, starter, "ada", "bob", ROUNDS)
    journey.kill_each_node(site, starter, "ada")
