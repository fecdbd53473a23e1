"""Each test gets its own node. CURFEW_BIN names the program."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from curfew.testing.node import start_node

pytest.register_assert_rewrite("support")

from support import Curfew  # noqa: E402


@pytest.fixture
def curfew(tmp_path: Path) -> Iterator[Curfew]:
    settings = {"CURFEW__OUTBOUND__ALLOW_NETWORKS": '["127.0.0.1"]'}
    with start_node(redis=True, program=os.environ["CURFEW_BIN"], settings=settings) as node:
        yield Curfew(node, tmp_path)
