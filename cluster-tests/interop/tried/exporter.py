"""redis_exporter, at a node and at its Sentinel."""

import re
from urllib.parse import urlsplit

from servers import Server
from tried import install
from tried.site import Site
from wire import until

FIGURES = [
    "uptime_in_seconds",
    "connected_clients",
    "memory_used_bytes",
    "commands_processed_total",
    "commands_total",
    "net_input_bytes_total",
]


def start(site: Site, url: str, password: str = "") -> Server:
    program = install.from_debian("prometheus-redis-exporter") / "usr/bin/prometheus-redis-exporter"
    port = next(site.ports)
    settings = {
        "REDIS_ADDR": url,
        "REDIS_PASSWORD": password,
        "REDIS_EXPORTER_WEB_LISTEN_ADDRESS": f"127.0.0.1:{port}",
        "REDIS_EXPORTER_TLS_CA_CERT_FILE": site.variables["CURFEW_CA_FILE"],
    }
    exporter = site.launch([program], settings, port)
    exporter.wait_for("/health", 200)
    return exporter


def scrape(exporter: Server) -> dict[str, float]:
    """The highest value of each metric, by its name without `redis_`."""
    lines = re.findall(r"^redis_(\w+)(?:\{.*\})? (\S+)$", exporter.send("GET /metrics", {}).text, re.MULTILINE)
    return dict(sorted((name, float(value)) for name, value in lines))


def wait_for_figures(exporter: Server) -> None:
    until(f"each of {FIGURES} is above 0", lambda: all(map(scrape(exporter).get, FIGURES)))


def try_out(site: Site) -> None:
    address = urlsplit(site.variables["REDIS_URL"]).netloc.rpartition("@")[2]
    node = start(site, f"rediss://{address}", site.variables["CURFEW_API_KEY"])
    watcher = start(site, f"rediss://{site.variables['REDIS_SENTINELS'].split(',')[0]}")

    def wait_for(exporter: Server, **expected: float) -> None:
        try:
            until(f"the exporter shows {expected}", lambda: expected.items() <= scrape(exporter).items())
        finally:
            page = exporter.send("GET /metrics", {}).text
            site.show("metrics", "\n".join(re.findall(r"^redis_(?:up |sentinel|instance_info).*", page, re.M)))

    with site.check("a node has the usual figures, as Redis has"):
        for exporter in (node, start(site, site.redis["REDIS_URL"])):
            wait_for(exporter, up=1, exporter_last_scrape_error=0)
            wait_for_figures(exporter)
    with site.check("the Sentinel of a healthy cluster has a quorum"):
        wait_for(watcher, up=1, sentinel_master_ckquorum_status=1, sentinel_master_ok_sentinels=3)
    with site.check("doctor reports no refusal"):
        assert "refused" not in site.doctor()
    with site.check("with one node down, it has a quorum and two Sentinels"):
        site.nodes[2].kill()
        wait_for(watcher, sentinel_master_ckquorum_status=1, sentinel_master_status=1, sentinel_master_ok_sentinels=2)
    with site.check("with two nodes down, it has no quorum, and its master is down"):
        site.nodes[1].kill()
        wait_for(watcher, up=1, sentinel_master_ckquorum_status=0, sentinel_master_status=0)
    with site.check("a node without a leader is down"):
        site.nodes[1].kill()
        site.nodes[2].kill()
        wait_for(node, up=0)
    with site.check("a killed node is down, and all is well after the restart"):
        site.repair()
        wait_for(node, up=1)
        site.nodes[0].kill()
        wait_for(node, up=0)
        site.repair()
        wait_for(node, up=1)
        wait_for(watcher, sentinel_master_ckquorum_status=1, sentinel_master_ok_sentinels=3)
    site.show("the exporter's log", node.log[-1500:] + watcher.log[-1500:])
