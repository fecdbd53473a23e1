"""Turns a scenario, which yields what it observes, into a test."""

import contextlib
import functools
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from curfew import SettingsError
from curfew.testing import StandIn

from .sites import Site

Scenario = Callable[..., Iterator[object]]


def same(scenario: Scenario) -> Any:
    """Curfew must give the original's results."""

    def check(original: list[object], on_curfew: Callable[[], list[object]]) -> None:
        assert original
        observed = on_curfew()
        assert observed == original, f"Curfew: {observed}\noriginal: {original}"

    return _test(scenario, check)


def stricter(*, original: list[object], curfew: list[object]) -> Callable[[Scenario], Any]:
    """Curfew differs on purpose."""

    def check(observed: list[object], on_curfew: Callable[[], list[object]]) -> None:
        results = observed, on_curfew()
        assert results == (original, curfew), results

    return functools.partial(_test, check=check)


def refused(scenario: Scenario) -> Any:
    """Curfew must not start, and must name the setting that the scenario yields first."""

    def check(original: list[object], on_curfew: Callable[[], list[object]]) -> None:
        with pytest.raises(SettingsError, match=str(original[0])):
            on_curfew()

    return _test(scenario, check)


def cases(*values: object) -> pytest.MarkDecorator:
    """Runs a scenario once for each value, which becomes its second argument."""
    return pytest.mark.parametrize("case", values, ids=lambda value: str(value)[:40] if not callable(value) else None)


def _test(scenario: Scenario, check: Callable[..., None]) -> Any:
    def observe(curfew: dict[str, Any] | None, *case: object) -> list[object]:
        with contextlib.ExitStack() as cleanup:
            if curfew == {}:
                cleanup.enter_context(StandIn())
            return list(scenario(Site(curfew, cleanup), *case))

    def compare(request: pytest.FixtureRequest, backend: str, *case: object) -> None:
        curfew = {}
        if backend == "node":
            cluster = request.getfixturevalue("cluster")
            curfew = {"nodes": cluster.urls, "api_key": cluster.key, "feed": False}
        check(observe(None, *case), lambda: observe(curfew, *case))

    def test(request: pytest.FixtureRequest, backend: str) -> None:
        compare(request, backend)

    def test_case(request: pytest.FixtureRequest, backend: str, case: object) -> None:
        compare(request, backend, case)

    return pytest.mark.parametrize("backend", ["fake", "node"])(
        test if scenario.__code__.co_argcount == 1 else test_case
    )
