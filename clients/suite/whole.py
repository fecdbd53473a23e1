"""Tests third-party applications, each against a new three-node cluster. `scripts/interop whole` runs this script.

It requires `micromamba`, `npm`, `apt-get`, `git`, `php` with phpredis, `ruby`, `haproxy`, `redis-server`, `openssl`,
`mvn`, `java`, and `go`, and installs the applications into target/whole. CURFEW_BIN is the path of the Curfew binary.
To run only some rows, pass parts of their names.
"""

import argparse
import signal
import sys
import tempfile
import traceback
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "cluster-tests/interop"))

from tried import (
    auth_openidc,
    authjs,
    better_auth,
    codeigniter,
    ctfd,
    exporter,
    express_gateway,
    gitea,
    hackathon_starter,
    haproxy,
    hydra,
    icinga,
    kanboard,
    keycloak,
    lemonldap,
    lemonldap_provider,
    libraries,
    mediawiki,
    nagvis,
    oauth2_proxy,
    phpldapadmin,
    phpliteadmin,
    phpmyadmin,
    phpredis,
    postfixadmin,
    readme,
    redisson,
    redmine,
    roundcube,
    sails,
    shaarli,
    simplesamlphp,
    spring_boot,
    superset,
    wagtail,
    zoph,
)
from tried.site import Site

APPLICATIONS: dict[str, Callable[[Site], None]] = {
    "oauth2-proxy": oauth2_proxy.try_out,
    "better-auth": better_auth.try_out,
    "authjs": authjs.try_out,
    "gitea": gitea.try_out,
    "roundcube": roundcube.try_out,
    "phpmyadmin": phpmyadmin.try_out,
    "mediawiki": mediawiki.try_out,
    "redmine": redmine.try_out,
    "lemonldap": lemonldap.try_out,
    "wagtail-cache": partial(wagtail.try_out, engine="cache"),
    "wagtail-db": partial(wagtail.try_out, engine="cached_db"),
    "mod_auth_openidc": auth_openidc.try_out,
    "icinga": icinga.try_out,
    "simplesamlphp": simplesamlphp.try_out,
    "kanboard": kanboard.try_out,
    "postfixadmin": postfixadmin.try_out,
    "shaarli": shaarli.try_out,
    "nagvis": nagvis.try_out,
    "sails": sails.try_out,
    "superset": superset.try_out,
    "zoph": zoph.try_out,
    "phpldapadmin": phpldapadmin.try_out,
    "phpliteadmin": phpliteadmin.try_out,
    "express-gateway": express_gateway.try_out,
    "codeigniter": codeigniter.try_out,
    "spring-boot": spring_boot.try_out,
}
ROWS = APPLICATIONS | {
    "redis-exporter": exporter.try_out,
    "redisson": redisson.try_out,
    "hackathon-starter": hackathon_starter.try_out,
    "ctfd": ctfd.try_out,
    "phpredis-tls": phpredis.try_out,
    "haproxy": haproxy.try_out,
    "libraries": libraries.try_out,
    "readme": readme.try_out,
    "provider-keycloak": keycloak.try_out,
    "provider-hydra": hydra.try_out,
    "provider-lemonldap": lemonldap_provider.try_out,
}


def passes(name: str, is_verbose: bool, is_quick: bool) -> bool:
    print(name, flush=True)
    with ExitStack() as cleanup:
        folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="curfew-whole-")))
        try:
            site = Site(folder, cleanup, is_verbose, is_quick)
            ROWS[name](site)
            if not site.failures:
                return True
        except Exception:
            print(f"  FAILED  the rest of the row\n{traceback.format_exc()}")
        for log in sorted(folder.glob("shop-*.log")):
            print(f"The end of {log.name}:\n{log.read_text(errors='replace')[-1000:]}")
        return False


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", default=[""])
    parser.add_argument("--verbose", action="store_true", help="show the operator's commands and their output")
    parser.add_argument("--quick", action="store_true", help="test only logins and logouts, against one node")
    arguments = parser.parse_args()
    rows = APPLICATIONS if arguments.quick else ROWS
    names = [name for name in rows if any(part in name for part in arguments.names)]
    if not names:
        parser.error(f"no row has such a name; the rows are {', '.join(rows)}")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    failed = [name for name in names if not passes(name, arguments.verbose, arguments.quick)]
    print(f"{len(names) - len(failed)} passed, {len(failed)} failed", *failed)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
