"""Redmine with SQLite, and redis-actionpack in place of its store in cookies."""

import re
import shutil
from pathlib import Path

from servers import run
from tried import defaults, install, journey
from tried.journey import Application, Browser
from tried.site import Site, Store

PASSWORD = "only-for-this-test"
GEMS = "gem 'sqlite3'\ngem 'webrick'\ngem 'redis-actionpack'\n"
DATABASE = "production: {adapter: sqlite3, database: \"<%= ENV['DATABASE'] %>\", timeout: 20000}\n"
SESSIONS = """
url = ENV["REDIS_URL"] + "/0/session"
config.session_store :redis_store, servers: [url], key: "_redmine_session", expire_after: 86_400
"""
USERS = ["ada", "bea"]
PREPARE = f"""
Rails.application.load_tasks
Rake::Task["db:migrate"].invoke
User.reset_column_information
Setting.autologin = 7
{USERS}.each_with_index do |name, index|
  user = User.new(id: 10 + index, firstname: name, lastname: name, mail: name + "@shop.example")
  user.login, user.password = name, "{PASSWORD}"
  user.save!
end
"""


def environment(root: Path, database: Path) -> dict[str, str]:
    """Ruby finds the unpacked gems before those of the machine."""
    gems = ":".join(map(str, root.glob("usr/share/rubygems-integration/*")))
    gems += "".join(f":{it}" for it in root.glob("usr/lib/*/rubygems-integration/*"))
    libraries = [root / "usr/lib/ruby/vendor_ruby", *root.glob("usr/lib/*/ruby/vendor_ruby/*")]
    return {
        "GEM_PATH": f"{gems}:",
        "RUBYLIB": ":".join(map(str, libraries)),
        "RAILS_ENV": "production",
        "SECRET_KEY_BASE": PASSWORD,
        "DATABASE": str(database),
    }


def make_instance(root: Path) -> Path:
    def fill(folder: Path) -> None:
        shutil.copytree(root / "usr/share/redmine", folder, symlinks=True, dirs_exist_ok=True)
        for link in ("config/database.yml", "Gemfile.lock", "instances"):
            (folder / link).unlink()
        (folder / "instances/default/config").mkdir(parents=True)
        (folder / "instances/default/config/database.yml").write_text(DATABASE)
        (folder / "Gemfile.local").write_text(GEMS)
        run(["ruby", "bin/rails", "runner", PREPARE], folder, environment(root, folder / "empty.db"))
        (folder / "config/additional_environment.rb").write_text(SESSIONS)

    return install.once("redmine-instance", [(root / "installed").read_text(), GEMS, SESSIONS, PREPARE], fill)


class Redmine(Application):
    other_accounts = ("bea",)

    def __init__(self, site: Site, store: Store) -> None:
        root = install.from_debian("redmine", "redmine-sqlite", "ruby-redis-actionpack", "dbconfig-no-thanks")
        folder, port = make_instance(install.mend_links(root)), next(site.ports)
        database = shutil.copy(folder / "empty.db", site.folder / f"redmine-{port}.db")
        command: list[str | Path] = ["ruby", folder / "bin/rails", "server", "--using=webrick", "--log-to-stdout"]
        command += ["--binding=127.0.0.1", f"--port={port}", f"--pid={database}.pid", f"--config={folder}/config.ru"]
        self.server = site.launch(command, {**store, **environment(root, Path(database))}, port)
        self.server.wait_for("/robots.txt", 200)

    def submit_login(self, browser: Browser, user: str, remember: bool = False) -> None:
        form = {"username": user, "password": PASSWORD, **({"autologin": "1"} if remember else {})}
        browser.submit("/login", {**form, **browser.hidden_field("/login", "authenticity_token")}).expect(302)
        # The first page puts the token for forms into the session. Parallel first pages would each put their own.
        self.user(browser)

    def log_out(self, browser: Browser) -> None:
        browser.submit("/logout", browser.hidden_field("/logout", "authenticity_token")).expect(302)

    def user(self, browser: Browser) -> str | None:
        page = browser.send("GET /")
        if page.status == 302 and "/login" in page.headers["location"]:
            return None
        name = re.search(r'id="loggedas">[^<]*<a[^>]*>(\w+)', page.expect(200).text)
        return name[1] if name else None

    def user_id(self, user: str) -> str:
        return str(10 + USERS.index(user))


def try_out(site: Site) -> None:
    redmine = defaults.check_logouts(site, Redmine)
    browser = Browser(redmine.server)
    redmine.submit_login(browser, redmine.account, remember=True)
    journey.return_by_remember_me(site, redmine, browser, "autologin")
    site.expect_quiet_doctor()
    defaults.check_failover(site, Redmine)
