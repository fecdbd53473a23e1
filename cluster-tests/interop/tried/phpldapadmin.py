"""phpLDAPadmin with OpenLDAP. It encrypts the user ID differently in each session."""

import secrets

from tried import defaults, install, php
from tried.journey import Application, Browser
from tried.site import Site, Store
from wire import until

PASSWORD = secrets.token_hex(8)
DIRECTORY = """\
include {root}/etc/ldap/schema/core.schema
modulepath {root}/usr/lib/ldap
moduleload back_mdb
database mdb
directory {folder}
suffix dc=shop
rootdn cn=ada,dc=shop
rootpw {password}
"""
SETTINGS = """<?php
$config->custom->session['blowfish'] = '{secret}';
$servers = new Datastore();
$servers->newServer('ldap_pla');
$servers->setValue('server', 'host', '127.0.0.1');
$servers->setValue('server', 'port', {port});
$servers->setValue('login', 'auth_type', 'session');
"""


class LdapAdmin(Application):
    keeps_session_id = True
    has_user_id = can_log_out = False

    def __init__(self, site: Site, store: Store) -> None:
        root = install.mend_links(install.from_debian("phpldapadmin", "slapd"))
        folder, port = site.new_folder(), next(site.ports)
        (folder / "slapd.conf").write_text(DIRECTORY.format(root=root, folder=folder, password=PASSWORD))
        command = [f"{root}/usr/sbin/slapd", "-dnone", f"-f{folder}/slapd.conf", f"-hldap://127.0.0.1:{port}"]
        directory = site.launch([*install.with_libraries(root), *command], {}, port)
        until("OpenLDAP has started", lambda: "slapd starting" in directory.log)
        pages = root / "usr/share/phpldapadmin"
        (pages / "config/config.php").write_text(SETTINGS.format(secret=secrets.token_hex(16), port=port))
        self.server = php.serve(site, root, f"{pages}/htdocs", php.session_options(store))

    def submit_login(self, browser: Browser, user: str) -> None:
        browser.open("/index.php").expect(200)
        form = {"cmd": "login", "server_id": "1", "login": f"cn={user},dc=shop", "login_pass": PASSWORD}
        browser.submit("/cmd.php", form).expect(302)

    def log_out(self, browser: Browser) -> None:
        browser.open("/cmd.php?cmd=logout&server_id=1").expect(200)

    def user(self, browser: Browser) -> str | None:
        return self.account if "Logged in as" in browser.open("/index.php").expect(200).text else None

    def user_id(self, user: str) -> str:
        return f"cn={user},dc=shop"


def try_out(site: Site) -> None:
    admin = defaults.check_logouts(site, LdapAdmin)
    with site.check("a slow request undoes a logout, because the logout only removes the encrypted user"):
        assert defaults.overlap(site, admin, admin.log_out)[0]
        assert "logout_safe" not in site.findings()
    defaults.check_failover(site, LdapAdmin)
