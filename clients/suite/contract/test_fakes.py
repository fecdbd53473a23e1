"""Compares the fakes with a real node, and checks that they ignore no route or field of the API."""

import contextlib
from collections.abc import Iterator
from typing import Any

import pytest

from . import scenarios as routes
from .api import OPERATIONS, Request, parameters, request_fields
from .scenarios import SCENARIOS, UNKNOWN_ID
from .transcript import REFUSED, Recorder, RefusedError, Step, Target

type Transcripts = dict[str, list[Step]]

# What each fake refuses, apart from the routes that no scenario calls: a route, a field, or a field of one route.
COMMON_GAPS = {"provider", "application", f"{routes.EXPLAIN} audience"}
GAPS = {
    "node.js": {*COMMON_GAPS, routes.METADATA, "issued_before"},
    "python": COMMON_GAPS,
    "rust": {
        *COMMON_GAPS,
        *(routes.METADATA, routes.REFRESH, routes.READ_KEYS, routes.DELETE, routes.LIST_OF_USER),
        *("actor", "data_changes", "provisional", "rotation", "required_acr", "max_factor_age_seconds"),
        *(f"{routes.AUTHENTICATE} cap_lifetimes", f"{routes.DEVICES} limit"),
        *(f"{routes.END_DEVICES} others", f"{routes.END_DEVICES} replace_token"),
    },
}
# The fields whose effect no scenario can show.
UNOBSERVABLE = {
    "consistency": "a fake is a single node",
    "all_applications": "a fake has a single application",
    "id_token": "the fakes accept any ID token, as the manual says, and refuse to select by provider",
    "touch": "a node records activity only once in a while, so each SDK tests this with a simulated clock",
}
# A test can't set these headers, apart from the idempotency key in Node.js, which that SDK's tests cover.
SDK_HEADERS = {"Idempotency-Key", "If-Match", "If-None-Match"}
SDK_HEADERS |= {"Curfew-Position", "Curfew-Request", "Curfew-After", "Curfew-Started"}


@pytest.fixture(scope="session")
def expected(real: Target) -> Transcripts:
    return {name: Recorder(real).run(scenario) for name, scenario in SCENARIOS.items()}


@pytest.fixture(scope="session")
def served(sdk: str, expected: Transcripts) -> list[str]:
    return sorted({step.route for steps in expected.values() for step in steps} - GAPS[sdk])


@pytest.mark.parametrize("name", SCENARIOS)
def test_fake_responds_like_the_node(sdk: str, fake: Target, expected: Transcripts, name: str) -> None:
    recorder = Recorder(fake, expected[name])
    try:
        recorder.run(SCENARIOS[name])
    except RefusedError:
        last = recorder.steps.pop()
        is_declared = last.route in GAPS[sdk] or any(is_gap(sdk, last.route, field) for field in last.fields)
        assert is_declared, f"the fake refuses {last.route} {last.fields}, which is not in GAPS"
    finally:
        differences = [
            f"{step.route} {step.fields!s:.150}\n    {difference}"
            for step, on_node in zip(recorder.steps, expected[name], strict=False)
            for difference in compare(on_node.result, step.result)
        ]
        assert not differences, "\n".join(differences)


def test_every_field_has_an_effect_or_is_refused(
    sdk: str, fake: Target, expected: Transcripts, served: list[str]
) -> None:
    problems = []
    for route in served:
        for field in sorted(request_fields(route) - UNOBSERVABLE.keys()):
            if is_gap(sdk, route, field.partition(".")[0]):
                if send_field(fake, route, field) != REFUSED:
                    problems.append(f"{route}: {field} is in GAPS, but the fake doesn't refuse it")
            elif not has_effect(fake, expected, route, field):
                problems.append(f"{route}: no scenario shows that the fake implements {field}")
    assert not problems, "\n".join(problems)


def test_fields_of_a_later_release_are_refused(sdk: str, fake: Target, served: list[str]) -> None:
    for route in set(served) - {routes.PUT_DATA}:
        objects = {field.partition(".")[0] for field in request_fields(route) if "." in field}
        for field in ("later", *(f"{name}.later" for name in objects)):
            assert send_field(fake, route, field) in (REFUSED, "unknown_field"), (route, field)


def test_other_routes_are_refused(fake: Target, served: list[str]) -> None:
    for route in OPERATIONS.keys() - served:
        request = Request.build(route, dict.fromkeys(parameters(route, "path"), UNKNOWN_ID))
        assert fake(request).get("error") == REFUSED, route


def test_only_the_sdks_set_headers(served: list[str]) -> None:
    assert {header for route in served for header in parameters(route, "header")} <= SDK_HEADERS


def compare(on_node: Any, on_fake: Any, path: str = "") -> Iterator[str]:
    if isinstance(on_node, dict) and isinstance(on_fake, dict) and ("error" in on_node) == ("error" in on_fake):
        for name in on_node | on_fake:
            yield from compare(on_node.get(name), on_fake.get(name), f"{path}/{name}")
    elif on_node != on_fake:
        yield f"{path}: the node has {on_node!s:.300}, but the fake has {on_fake!s:.300}"


def is_gap(sdk: str, route: str, field: str) -> bool:
    return not GAPS[sdk].isdisjoint({field, f"{route} {field}"})


def send_field(fake: Target, route: str, field: str) -> Any:
    """Returns the error's code."""
    name, _, nested = field.partition(".")
    value: Any = {nested: "x"} if nested else "x"
    fields = dict.fromkeys(parameters(route, "path"), UNKNOWN_ID) | {name: [value] if name == "factors" else value}
    if "user_id" in request_fields(route):
        fields["user_id"] = "nobody"
    return (fake(Request.build(route, fields)) or {}).get("error")


def has_effect(fake: Target, expected: Transcripts, route: str, field: str) -> bool:
    """Whether some scenario's results differ from the node's if the fake doesn't receive the field."""
    for name, steps in sorted(expected.items(), key=lambda item: len(item[1])):
        if any(step.uses(route, field) and not step.is_invalid for step in steps):
            recorder = Recorder(fake, steps, omit=(route, field))
            # A scenario can't continue without the results that it expects.
            with contextlib.suppress(RefusedError, KeyError):
                recorder.run(SCENARIOS[name])
            results = zip(recorder.steps, steps, strict=False)
            if any(step.result not in (on_node.result, {"error": REFUSED}) for step, on_node in results):
                return True
    return False
