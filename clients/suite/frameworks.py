"""Compares three Curfew nodes with Redis as the session store of real frameworks. `scripts/test frameworks` runs this.

It fails if ordinary behavior has a worse result with Curfew, or if a slow page undoes a logout or a revocation outside
of the documented races. CURFEW_TEST_SEED selects each request's node, and the cases of `--sample`.
"""

import argparse
import math
import os
import random
import re
import signal
import sys
import tempfile
import threading
import traceback
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from itertools import product
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "cluster-tests/interop"))

from differential import behaviors, endings
from differential.behaviors import BEHAVIORS, SLOW_LOGINS, SLOW_PAGES, Behavior
from differential.deployment import CONFIGURATIONS, Configuration, Deployment, Store
from differential.endings import Overlap
from differential.scenario import Scenario

from servers import Nodes, Server, run
from wire import until

SEED = os.environ.get("CURFEW_TEST_SEED", "0")
CONFIGURATIONS_AT_ONCE = 3
SCENARIOS_AT_ONCE = 4
ATTEMPTS_MAX = 3
REINDEX_SECONDS = 300
# These keep a busy machine from starting elections.
RELAXED_TIMERS = {
    "CURFEW__RAFT__HEARTBEAT_MS": "250",
    "CURFEW__RAFT__REFRESH_INTERVAL_MS": "250",
    "CURFEW__RAFT__ELECTION_MIN_MS": "1200",
    "CURFEW__RAFT__ELECTION_MAX_MS": "1450",
    "CURFEW__POLICY__MAX_STALENESS_MS": "4000",
}
REDIS_PASSWORD = "password"


@dataclass
class Result:
    """`kind` is `behavior`, `logout`, or `revocation`."""

    kind: str
    name: str
    failure: str = ""
    is_undone: bool = False
    is_undone_with_redis: bool = False
    accepted_race: str | None = None
    scenarios: dict[str, Scenario] = field(default_factory=dict)


class Ports:
    """Lets threads share an iterator of ports."""

    def __init__(self, nodes: Nodes) -> None:
        self._ports, self._lock = nodes.ports, threading.Lock()

    def __iter__(self) -> Ports:
        return self

    def __next__(self) -> int:
        with self._lock:
            return next(self._ports)


class Comparison:
    """One configuration, deployed once with Redis and once as its own application in Curfew."""

    def __init__(self, nodes: Nodes, redis: Deployment, curfew: Deployment, options: argparse.Namespace) -> None:
        self._nodes, self._redis, self._curfew, self._options = nodes, redis, curfew, options
        self._name = curfew.configuration.name

    def run(self) -> list[Result]:
        ordinary = [
            Case("behavior", f"{behavior.__name__} during '{steps}'", partial(self._compare, behavior, steps))
            for behavior, steps in product(BEHAVIORS, ["", *SLOW_PAGES, *SLOW_LOGINS])
        ]
        results = self._run_cases(ordinary + self._overlaps("logout", "nothing", "reload", "another login"))
        self._nodes.curfew("applications", "fields", self._name, "--tag", "org=org")
        results += self._run_cases(self._overlaps("user", "nothing", "reload") + self._overlaps("tag", "nothing"))
        return results + self._run_cases(self._overlaps("application", "nothing"), at_once=1)

    def _overlaps(self, ending: str, *meanwhile: str) -> list[Case]:
        kind = ending if ending == "logout" else "revocation"
        overlaps = [Overlap(ending, *pair) for pair in product(SLOW_PAGES, meanwhile)]
        return [Case(kind, str(overlap), partial(self._end, overlap)) for overlap in overlaps]

    def _run_cases(self, cases: list[Case], at_once: int = SCENARIOS_AT_ONCE) -> list[Result]:
        cases = [case for case in cases if re.search(self._options.only, case.name)]
        count = math.ceil(len(cases) * self._options.sample / 100)
        cases = random.Random(f"{SEED} {self._name}").sample(cases, count)
        with ThreadPoolExecutor(at_once) as pool:
            return list(pool.map(self._run_case, cases))

    def _run_case(self, case: Case) -> Result:
        """Repeats a case if the machine was too busy for the nodes to reply, or for a page to finish in time."""
        for _ in range(ATTEMPTS_MAX):
            result = Result(case.kind, f"{self._name}: {case.name}")
            try:
                case.play(result)
            except Exception:
                result.failure = traceback.format_exc(-2)
            had_outage = result.failure and any(scenario.had_outage for scenario in result.scenarios.values())
            if not had_outage and result.accepted_race != endings.OUTLASTS_QUARANTINE:
                break
            report(f"{'outage' if had_outage else 'slow':7} {result.name}")
        if result.failure or self._options.verbose:
            traces = [f"  With {store}:\n{scenario.trace()}" for store, scenario in result.scenarios.items()]
            heading = f"FAILED  {result.name}: {result.failure}" if result.failure else f"ok      {result.name}"
            report(heading, *traces)
        result.scenarios.clear()
        return result

    def _start(self, result: Result, store: str) -> Scenario:
        result.scenarios[store] = Scenario(self._redis if store == "Redis" else self._curfew, f"{SEED} {result.name}")
        return result.scenarios[store]

    def _compare(self, behavior: Behavior, slow_steps: str, result: Result) -> None:
        behaviors.play(redis := self._start(result, "Redis"), behavior, slow_steps)
        assert redis.pages[1].user == "ada", "the application doesn't work with Redis"
        behaviors.play(curfew := self._start(result, "Curfew"), behavior, slow_steps)
        for ours, theirs in zip(curfew.pages, redis.pages, strict=True):
            if behaviors.is_worse(ours, theirs):
                outcome = "an error" if ours.is_error else ours.user or "nobody"
                result.failure = f"'{ours.request}' shows {outcome} instead of {theirs.user or 'nobody'}"
                return

    def _end(self, overlap: Overlap, result: Result) -> None:
        if overlap.ending == "logout":
            redis = self._start(result, "Redis")
            result.is_undone_with_redis, _ = endings.play(redis, overlap, lambda: redis.open(redis.laptop, "logout"))
        curfew = self._start(result, "Curfew")

        def end() -> object:
            if overlap.ending == "logout":
                return curfew.open(curfew.laptop, "logout")
            user = curfew.user_ids["ada"]
            selectors = {"user": ["--user", user], "tag": ["--tag", f"org:{user}"], "application": ["--yes"]}
            return until("the reindex ends", lambda: self._revoke(selectors[overlap.ending]), REINDEX_SECONDS)

        result.is_undone, seconds = endings.play(curfew, overlap, end)
        if result.is_undone:
            result.accepted_race = overlap.accepted_race(self._curfew.configuration, seconds)
            if not result.accepted_race or (overlap.ending == "logout" and not result.is_undone_with_redis):
                result.failure, result.accepted_race = "the slow page undid it", None

    def _revoke(self, selector: list[str]) -> bool:
        """Returns false if Curfew is still applying a new tag field."""
        try:
            self._nodes.curfew("session", "revoke", *selector, "--application", self._name, "--confirm", "everywhere")
        except AssertionError as error:
            if "reindexing" not in str(error):
                raise
            return False
        return True


@dataclass(frozen=True)
class Case:
    kind: str
    name: str
    play: Callable[[Result], None]


def report(*lines: str) -> None:
    """Uses one write, so that the output of threads doesn't interleave."""
    print("".join(f"{line}\n" for line in lines), end="", flush=True)


def start_redis(nodes: Nodes) -> Store:
    """Starts a cluster of one server, because PHP's `rediscluster` handler needs one."""
    port = next(nodes.ports)
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--requirepass", REDIS_PASSWORD]
    command += ["--save", "", "--cluster-enabled", "yes", "--cluster-announce-ip", "127.0.0.1"]
    server = Server([*command, "--cluster-port", str(next(nodes.ports))], {}, port, nodes.folder / "redis.log")
    nodes.cleanup.callback(server.kill)
    until("Redis has started", lambda: "Ready to accept connections" in server.log)
    assign_slots = ["redis-cli", "-p", str(port), "cluster", "addslotsrange", "0", "16383"]
    run(assign_slots, nodes.folder, {"REDISCLI_AUTH": REDIS_PASSWORD})
    until("Redis serves all slots", lambda: "Cluster state changed: ok" in server.log)
    return Store({"redis": port}, REDIS_PASSWORD)


def compare(
    nodes: Nodes, redis: Store, ports: Ports, options: argparse.Namespace, configuration: Configuration
) -> list[Result]:
    name = configuration.name
    members = random.Random(f"{SEED} {name}").sample(list(nodes.members.items()), 2)
    key = nodes.add_application(name)["CURFEW_API_KEY"]
    curfew = Store({f"node{number}": listeners["redis"] for number, listeners in members}, key)
    with ExitStack() as cleanup:
        with_redis = Deployment(configuration, redis, nodes.folder / f"{name}-redis", cleanup, ports)
        with_curfew = Deployment(configuration, curfew, nodes.folder / f"{name}-curfew", cleanup, ports)
        results = Comparison(nodes, with_redis, with_curfew, options).run()
    report(f"{name}: {sum(bool(result.failure) for result in results)} of {len(results)} failed")
    return results


def print_counts(results: list[Result]) -> None:
    ordinary, logouts, revocations = (
        [result for result in results if result.kind == kind] for kind in ("behavior", "logout", "revocation")
    )
    races = Counter((result.kind, result.accepted_race) for result in results if result.accepted_race)
    for (kind, race), count in sorted(races.items()):
        print(f"Accepted: {count} undone {kind}s in which {race}")
    with_redis = sum(result.is_undone_with_redis for result in logouts)
    print(f"Combinations worse than with Redis: {sum(bool(result.failure) for result in ordinary)} of {len(ordinary)}")
    print(f"Undone logouts: {sum(result.is_undone for result in logouts)} of {len(logouts)} ({with_redis} with Redis)")
    print(f"Undone revocations: {sum(result.is_undone for result in revocations)} of {len(revocations)}")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", default=[""], help="parts of the names of configurations")
    parser.add_argument("--only", default="", metavar="PATTERN", help="run only the cases whose name matches")
    parser.add_argument("--sample", type=int, default=100, metavar="PERCENT", help="run this share of the cases")
    parser.add_argument("--verbose", action="store_true", help="also show the commands of the cases that pass")
    options = parser.parse_args()
    configurations = [entry for entry in CONFIGURATIONS if any(part in entry.name for part in options.names)]
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with ExitStack() as cleanup:
        folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="curfew-frameworks-")))
        nodes = Nodes(folder, cleanup, ["redis"], RELAXED_TIMERS, has_tls=False)
        redis = start_redis(nodes)
        with ThreadPoolExecutor(CONFIGURATIONS_AT_ONCE) as pool:
            groups = pool.map(partial(compare, nodes, redis, Ports(nodes), options), configurations)
            results = [result for group in groups for result in group]
    if not results:
        parser.error("no configuration or case has such a name")
    print_counts(results)
    failures = sum(bool(result.failure) for result in results)
    print(f"{len(results) - failures} passed, {failures} failed")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
