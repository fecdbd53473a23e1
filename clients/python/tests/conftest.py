import inspect
import os
from collections.abc import Iterator
from unittest.mock import patch

import cluster as clusters
import pytest
from servers import Server, serve_shop

from curfew.web.state import LoginState


def pytest_sessionfinish(session: pytest.Session) -> None:
    """With ``CURFEW_FORBID_SKIPS=1``, as in CI, a skipped test fails the run."""
    reporter = session.config.pluginmanager.get_plugin("terminalreporter")
    assert reporter is not None
    if os.environ.get("CURFEW_FORBID_SKIPS") and reporter.stats.get("skipped"):
        reporter.write_line("\nFAILED: CURFEW_FORBID_SKIPS forbids the skips below", red=True)
        session.exitstatus = pytest.ExitCode.TESTS_FAILED


@pytest.fixture(scope="session")
def cluster() -> Iterator[clusters.Cluster]:
    """A shared single-node cluster. Tests must not stop it."""
    with clusters.Cluster() as started:
        yield started


@pytest.fixture(scope="session")
def shop(cluster: clusters.Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """A shared server that runs web/apps/shop.py."""
    with serve_shop(tmp_path_factory.mktemp("shop"), cluster) as server:
        yield server


@pytest.fixture
def missing_await() -> Iterator[None]:
    """Closes the calls that a test never awaits. Python would otherwise warn in whichever test collects them."""
    with patch.object(LoginState, "track_call", autospec=True, side_effect=LoginState.track_call) as track_call:
        yield
    for _, call in (noted.args for noted in track_call.call_args_list):
        if inspect.getcoroutinestate(call) == inspect.CORO_CREATED:
            call.close()


@pytest.fixture(autouse=True)
def _clear_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    """Isolates the tests from the developer's settings."""
    for name in ("URL", "API_KEY", "KEY_FILE", "ISSUER", "AUDIENCE", "CA_FILE", "STALE", "ACCEPT_SECONDS"):
        monkeypatch.delenv(f"CURFEW_{name}", raising=False)
