"""The pytest fixture. It has no effect on tests that don't request it."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from . import StandIn

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture
def curfew() -> Iterator[StandIn]:
    """A Curfew cluster in memory, without sessions: ``curfew.login("ada", client)``."""
    with StandIn() as fake_cluster:
        yield fake_cluster
