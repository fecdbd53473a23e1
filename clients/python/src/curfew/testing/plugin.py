"""The pytest fixture. It has no effect on tests that don't request it."""

from collections.abc import Iterator

import pytest

from . import StandIn


@pytest.fixture
def curfew() -> Iterator[StandIn]:
    """A Curfew cluster in memory, without sessions: ``curfew.login("ada", client)``."""
    with StandIn() as fake_cluster:
        yield fake_cluster
