"""Runs the test vectors of verifier/docs/feed-protocol.md: ``python -m curfew.vectors DIR``.

Each scenario runs twice: once with the stream's chunks intact, and once byte by byte.

Only the command is public. The names in this module are internal.
"""

import json
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from ._verifier.clock import Clocks
from ._verifier.core import Core
from ._verifier.keys import KeysError
from ._verifier.messages import FeedError
from ._verifier.tracker import StreamUpdate, Tracker
from ._verifier.watches import Watches
from .errors import Refused

WHOLE = 1 << 30


class Scenario:
    """A verifier that runs through one scenario. The current step sets its clocks."""

    def __init__(self, scenario: dict[str, Any], piece: int) -> None:
        settings = scenario["settings"]
        self.scenario = scenario
        self.piece = piece
        self.boot_us = self.wall_ms = 0
        self.clocks = Clocks(lambda: self.boot_us * 1000, lambda: self.wall_ms * 1_000_000)
        self.core = Core(settings["issuer"], settings["audience"], settings["leeway_seconds"], self.clocks)
        self.tracker = Tracker(self.core, Watches(self.core))
        self.has_left = False

    def failed_steps(self) -> Iterator[int]:
        """Yields the indexes of the steps that fail."""
        for number, step in enumerate(self.scenario["steps"]):
            self.boot_us = step["boot_us"]
            self.wall_ms = step["wall_ms"]
            [action] = step.keys() - {"boot_us", "wall_ms"}
            if not self._run_step(action, step[action]):
                yield number

    def _run_step(self, action: str, value: Any) -> bool:
        now = self.clocks.read()
        if action == "stream":
            return self._stream(value["text"].encode(), value.get("due"))
        if action == "verify":
            return self._verdict(self.scenario["jwts"][value["jwt"]]) == str(value["verdict"])
        if action == "position":
            return str(self.tracker.position) == str(value)
        if action == "remembered":
            return self.core.retained_count(now) == int(value)
        if action == "ask":
            self.tracker.register_nonce(value, now)
        elif action == "opened":
            self.tracker.open()
            self.has_left = False
        else:
            self._apply_response(action, value)
        return True

    def _apply_response(self, action: str, value: str) -> None:
        """Ignores invalid responses. Later steps verify that they had no effect."""
        now = self.clocks.read()
        try:
            if action == "list":
                self.tracker.read_list(value.encode(), now)
            elif action == "ack":
                self.tracker.read_ack(value.encode(), None, now)
            elif action == "jwks":
                self.core.set_keys(self.scenario["jwks"][value].encode(), self.core.key_fetches_requested)
            else:
                raise SystemExit(f"this release does not know the step `{action}`; upgrade the package")
        except FeedError, KeysError:
            pass

    def _stream(self, data: bytes, expected: list[str] | None) -> bool:
        due: set[str] = set()
        for offset in range(0, len(data), self.piece):
            if self.has_left:
                break
            try:
                due |= _due_actions(self.tracker.receive(data[offset : offset + self.piece], self.clocks.read()))
            except FeedError:
                self.has_left = True
                due.add("reconnect")
        return "reconnect" not in due if expected is None else due == set(expected)

    def _verdict(self, jwt: str) -> str:
        try:
            self.core.verify(jwt, self.clocks.read())
        except Refused as rejection:
            return rejection.code
        return "accepted"


def _due_actions(due: StreamUpdate) -> set[str]:
    actions = {"keys": due.keys, "resync": due.resync, f"confirm {due.confirm}": due.confirm is not None}
    return {action for action, is_due in actions.items() if is_due}


def main(arguments: Sequence[str]) -> int:
    """Runs all scenarios in a directory. Returns 1 if any of them fails."""
    if len(arguments) != 1:
        print("usage: python -m curfew.vectors DIR", file=sys.stderr)
        return 2
    files = sorted(Path(arguments[0]).glob("*.json"))
    if not files:
        print(f"there are no test vectors in {arguments[0]}", file=sys.stderr)
        return 2
    failed = 0
    for file in files:
        scenario = json.loads(file.read_text(encoding="utf-8"))
        steps = [step for chunk_size in (WHOLE, 1) for step in Scenario(scenario, chunk_size).failed_steps()]
        print(f"FAILED {scenario['name']} step {min(steps)}" if steps else f"passed {scenario['name']}")
        failed += bool(steps)
    return min(failed, 1)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
