"""Runs commands and waits for conditions."""

import os
import subprocess
import time
from collections.abc import Callable
from http.client import HTTPException
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
HANG_TIMEOUT_SECONDS = int(os.environ.get("CURFEW_HANG_TIMEOUT_SECONDS", "120"))


def run(*command: str | Path, stdin: str = "", env: dict[str, str] | None = None, cwd: Path | None = None) -> str:
    """Returns the output of a command that must succeed."""
    result = subprocess.run(
        command, input=stdin, env=env, cwd=cwd, capture_output=True, text=True, timeout=HANG_TIMEOUT_SECONDS
    )
    assert result.returncode == 0, f"{' '.join(map(str, command))} failed:\n{result.stdout}{result.stderr}"
    return result.stdout


def eventually[T](action: Callable[..., T], *arguments: object) -> T:
    """Retries until the action succeeds. The nodes use production timers, so a busy machine causes elections."""
    deadline = time.monotonic() + HANG_TIMEOUT_SECONDS
    while True:
        try:
            return action(*arguments)
        except AssertionError, OSError, HTTPException:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)
