"""How soon 100 Python processes refuse a session after its revocation was acknowledged.

CURFEW_BIN=.../curfew python bench/revocations.py
"""

from __future__ import annotations

import os
import sys
import time
from pathlib import Path
from queue import Queue
from statistics import median

sys.path.insert(0, str(Path(__file__).parents[1] / "tests"))

from cluster import PROGRAM, Cluster

from curfew import Client, SettingsOptions, Verifier
from curfew.verify import verdict

PROCESSES = 100
ROUNDS = 20
NUMBER = 8
"""The bytes of a time in a pipe: nanoseconds of the monotonic clock, which all processes share."""


def serve(verifier: Verifier, jwts: int, refusals: int) -> None:
    """Reads a JWT, says when it is accepted, and then when it is refused."""
    with os.fdopen(jwts, "r") as lines:
        for line in lines:
            jwt, heard = line.strip(), Queue[str]()
            while verdict(verifier, jwt) != "accepted":
                verifier.ready(60)  # a busy machine
            verifier.watch(verifier.verify(jwt), heard.put)
            os.write(refusals, bytes(NUMBER))
            heard.get()
            assert verdict(verifier, jwt) != "accepted"
            os.write(refusals, time.monotonic_ns().to_bytes(NUMBER, "big"))


def start(verifier: Verifier, refusals: int) -> int:
    """Forks a process; returns the pipe to it."""
    jwts, to_child = os.pipe()
    if os.fork() == 0:
        try:
            os.close(to_child)
            verifier.ready(60)
            os.write(refusals, bytes(NUMBER))
            serve(verifier, jwts, refusals)
        finally:
            os._exit(0)
    os.close(jwts)
    return to_child


def main() -> None:
    """Prints the medians over all rounds."""
    if not PROGRAM.exists():
        sys.exit("there is no program curfew; set CURFEW_BIN to it")
    with Cluster() as cluster:
        settings: SettingsOptions = {"nodes": cluster.urls, "api_key": cluster.key}
        answers, refusals = os.pipe()

        def times() -> list[int]:
            return sorted(int.from_bytes(os.read(answers, NUMBER), "big") for _ in range(PROCESSES))

        with Verifier(**settings) as verifier, Client(**settings) as client:
            pipes = [start(verifier, refusals) for _ in range(PROCESSES)]
            times()
            middles, lasts = [], []
            for _ in range(ROUNDS):
                session = client.start("ada")
                for pipe in pipes:
                    os.write(pipe, f"{session['session_jwt']}\n".encode())
                times()
                client.revoke(session_token=session["session_token"])
                acknowledged = time.monotonic_ns()
                refused = [max(it - acknowledged, 0) / 1_000_000 for it in times()]  # most are sooner
                middles.append(median(refused))
                lasts.append(refused[-1])
            for pipe in pipes:
                os.close(pipe)
        print(f"{PROCESSES} processes refuse a revoked session, after the acknowledgement (medians of {ROUNDS}):")
        print(f"half of them within {median(middles):.1f} ms, the last one after {median(lasts):.1f} ms")


if __name__ == "__main__":
    main()
