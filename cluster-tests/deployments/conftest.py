"""Fixtures for the tests that run containers."""

import os
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from commands import run
from container import BINARY
from host import Host


@pytest.fixture
def host(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Host]:
    assert os.getpid() == 1, "these tests change the network and /etc/hosts: run them with scripts/test deployments"
    os.umask(0o022)
    with ExitStack() as cleanup:
        yield Host(tmp_path, cleanup, is_ipv6=getattr(request, "param", "") == "ipv6")


@pytest.fixture
def keys() -> dict[str, str]:
    names = ("cluster.secret", "root.key", "shop.key", "blog.key", "prometheus.key")
    return {name: run(BINARY, "secret", "new") for name in names}
