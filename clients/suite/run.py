"""Runs the rows on the applications. README.md says how."""

import argparse
import importlib
import os
import shutil
import signal
import sys
import tempfile
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from application import Application, Entry, prepare, read_entries
from cluster import Cluster
from proxy import Fault
from shop import ROWS, Row, Shop, bearer
from wire import until

REPOSITORY = Path(__file__).resolve().parents[2]
ROWS_AT_ONCE = 6
LOG_CHARACTERS_SHOWN = 3000


class Run:
    def __init__(self, cluster: Cluster, folder: Path, rows: list[Row]) -> None:
        self._cluster, self._folder, self._rows = cluster, folder, rows
        self._preparing = threading.Lock()
        self._prepared: set[tuple[object, ...]] = set()
        self.started: list[Application] = []

    def passes(self, entry: Entry) -> bool:
        """Runs the rows on one application, and prints the result."""
        if missing := [program for program in entry.requires if not shutil.which(program)]:
            is_forbidden = bool(os.environ.get("CURFEW_FORBID_SKIPS"))
            verdict = "FAILED (CURFEW_FORBID_SKIPS forbids skipping)" if is_forbidden else "SKIPPED"
            print(f"{entry.name}: {verdict}: install {' and '.join(missing)}", flush=True)
            return not is_forbidden
        began = time.monotonic()
        rows = [row for row in self._rows if not row.needs & entry.lacks.keys()]
        log = self._folder / f"{entry.name.replace('/', '-')}.log"
        try:
            failures = self._failures(entry, rows, log)
        except (AssertionError, OSError) as error:
            failures = [f"it did not start: {error}"]
        verdict = f"FAILED {len(failures)} of" if failures else "passed"
        lines = [f"{entry.name}: {verdict} {len(rows)} rows in {time.monotonic() - began:.0f} s"]
        for ability, reason in entry.lacks.items():
            lines.append(f"  left out {sum(ability in row.needs for row in self._rows)} with {ability}: {reason}")
        if failures and log.exists():
            failures.append(f"the end of its log:\n{log.read_text(errors='replace')[-LOG_CHARACTERS_SHOWN:]}")
        print("\n".join(lines + failures), flush=True)
        return not failures

    def _failures(self, entry: Entry, rows: list[Row], log: Path) -> list[str]:
        with self._preparing:
            if entry.prepare and (entry.folder, *entry.prepare) not in self._prepared:
                prepare(entry)
                self._prepared.add((entry.folder, *entry.prepare))
        application = Application(entry, self._cluster, log)
        self.started.append(application)
        try:
            application.wait_until_it_answers()
            _recover(application)
            with ThreadPoolExecutor(ROWS_AT_ONCE) as pool:
                results = list(pool.map(lambda row: _failure(row, application), [r for r in rows if not r.is_alone]))
            results += [_failure(row, application) for row in rows if row.is_alone]
            results.append(None if application.is_running else "the application has ended")
        finally:
            application.stop()
        return [failure for failure in results if failure]


def _failure(row: Row, application: Application) -> str | None:
    try:
        if row.is_alone:
            _recover(application)
        row.check(Shop(application))
    except Exception as error:
        frames = [it for it in traceback.extract_tb(error.__traceback__) if Path(it.filename).parent.name == "rows"]
        places = "".join(f"\n    {Path(it.filename).name}:{it.lineno}: {it.line}" for it in frames)
        return f"  {row.name}{places}\n    {type(error).__name__}: {error}"
    return None


def _recover(application: Application) -> None:
    """Ends the faults of the row before, and waits until the application accepts a new session."""
    for proxy in application.proxies:
        proxy.set(Fault.NONE)
    shop = Shop(application)
    credential = bearer(shop.start().jwt)
    until("GET /me accepts a new JWT", lambda: shop.ask("GET /me", credential).status == 200)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", help="only applications whose name has one of these in it")
    parser.add_argument("--rows", default="", help="only rows whose name has this in it")
    parser.add_argument("--file", type=Path, action="append", help="a suite.json; by default those of this repository")
    parser.add_argument("--jobs", type=int, default=3, help="how many applications run at once")
    arguments = parser.parse_args()
    for file in sorted(Path(__file__).parent.glob("rows/[a-z]*.py")):
        importlib.import_module(f"rows.{file.stem}")
    files = arguments.file or [*sorted(REPOSITORY.glob("clients/*/suite.json")), *REPOSITORY.glob("*/suite.json")]
    entries = [entry for file in files for entry in read_entries(file)]
    entries = [entry for entry in entries if any(name in entry.name for name in arguments.names or [""])]
    rows = [row for row in ROWS if arguments.rows in row.name]
    if not entries or not rows:
        parser.error("no application or no row has such a name")
    program = Path(os.environ.get("CURFEW_BIN") or REPOSITORY / "target/debug/curfew")
    if not os.access(program, os.X_OK):
        parser.error(f"{program} is no program; run `cargo build`, or set CURFEW_BIN")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory(prefix="curfew-suite-") as folder:
        cluster = Cluster(program, Path(folder))
        run, pool = Run(cluster, Path(folder), rows), ThreadPoolExecutor(arguments.jobs)
        try:
            cluster.start()
            return 0 if all(list(pool.map(run.passes, entries))) else 1
        finally:
            pool.shutdown(wait=False, cancel_futures=True)
            for application in run.started:
                application.stop()
            cluster.stop()


if __name__ == "__main__":
    sys.exit(main())
