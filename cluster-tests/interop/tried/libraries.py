"""The libraries for locks and rate limits get the same answers from Curfew as from Redis."""

import json
import sys

from servers import run
from tried import install
from tried.site import Site, Store

NAMES = ["redlock", "rate-limit-redis", "rate-limiter-flexible", "redis-py", "limits"]


def answers(site: Site, store: Store) -> dict[str, object]:
    packages = {"PYTHONPATH": str(install.from_pypi("redis==8.2.1", "limits==5.8.0"))}
    # With -m, the modules of this folder hide none of Python's own.
    python = [sys.executable, "-m", "tried.python_libraries"]
    trust = {"CURFEW_CA_FILE": str(site.folder / site.variables["CURFEW_CA_FILE"])}
    return {
        **json.loads(run(["node", install.node_script("libraries.mjs")], site.folder, store)),
        **json.loads(run(python, install.HERE.parent, {**store, **packages, **trust})),
    }


def try_out(site: Site) -> None:
    site.fields("--plain", "lock:*", "--plain", "rate:*", "--plain", "LIMITS:*")
    curfew, redis = answers(site, site.variables), answers(site, site.redis)
    for name in NAMES:
        site.show(name, str(curfew[name]))
        with site.check(f"{name} gets the answers of Redis"):
            assert isinstance(redis[name], list), redis[name]
            assert curfew[name] == redis[name], f"Curfew: {curfew[name]}\nRedis:  {redis[name]}"
    site.doctor()
