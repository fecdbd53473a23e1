from __future__ import annotations

import os
from typing import TYPE_CHECKING

import cluster as clusters
import pytest
from servers import Server, serve_shop

if TYPE_CHECKING:
    from collections.abc import Iterator


def pytest_sessionfinish(session: pytest.Session) -> None:
    """With ``CURFEW_FORBID_SKIPS=1``, as in CI, a skipped test fails the run."""
    reporter = session.config.pluginmanager.get_plugin("terminalreporter")
    assert reporter is not None
    if os.environ.get("CURFEW_FORBID_SKIPS") and reporter.stats.get("skipped"):
        reporter.write_line("\nFAILED: CURFEW_FORBID_SKIPS forbids the skips below", red=True)
        session.exitstatus = pytest.ExitCode.TESTS_FAILED


@pytest.fixture(scope="session")
def cluster() -> Iterator[clusters.Cluster]:
    """One node, for the tests that stop none."""
    with clusters.Cluster() as started:
        yield started


@pytest.fixture(scope="session")
def shop(cluster: clusters.Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """The application web/apps/shop.py, for the tests that need no server of their own."""
    with serve_shop(tmp_path_factory.mktemp("shop"), cluster) as server:
        yield server


@pytest.fixture(autouse=True)
def _clear_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    """The settings of whoever runs the tests do not count."""
    for name in ("URL", "API_KEY", "KEY_FILE", "ISSUER", "AUDIENCE", "CA_FILE"):
        monkeypatch.delenv(f"CURFEW_{name}", raising=False)
