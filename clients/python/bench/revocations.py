"""Measures how soon 100 Python processes reject a session after its revocation is acknowledged.

CURFEW_BIN=.../curfew python bench/revocations.py
"""

import os
import sys
import time
from pathlib import Path
from queue import Queue
from statistics import median

sys.path.insert(0, str(Path(__file__).parents[1] / "tests"))

from cluster import BINARY, Cluster

from curfew import Client, SettingsOptions, Verifier
from curfew.verify import verdict

PROCESSES = 100
ROUNDS = 20
TIMESTAMP_BYTES = 8
"""Timestamps are nanoseconds on the monotonic clock, which all processes share."""


def serve(verifier: Verifier, jwt_pipe: int, report_pipe: int) -> None:
    """Reports when each JWT is accepted, and then when it is rejected."""
    with os.fdopen(jwt_pipe, "r") as lines:
        for line in lines:
            jwt = line.strip()
            codes = Queue[str]()
            while verdict(verifier, jwt) != "accepted":
                verifier.ready(60)  # A busy machine can make the verifier stale.
            verifier.watch(verifier.verify(jwt), codes.put)
            os.write(report_pipe, bytes(TIMESTAMP_BYTES))
            codes.get()
            assert verdict(verifier, jwt) != "accepted"
            os.write(report_pipe, time.monotonic_ns().to_bytes(TIMESTAMP_BYTES, "big"))


def start(verifier: Verifier, report_pipe: int) -> int:
    """Forks a process; returns the pipe to it."""
    jwt_pipe, to_child = os.pipe()
    if os.fork() == 0:
        try:
            os.close(to_child)
            verifier.ready(60)
            os.write(report_pipe, bytes(TIMESTAMP_BYTES))
            serve(verifier, jwt_pipe, report_pipe)
        finally:
            os._exit(0)
    os.close(jwt_pipe)
    return to_child


def main() -> None:
    """Prints the medians over all rounds."""
    if not BINARY.exists():
        sys.exit("there is no program curfew; set CURFEW_BIN to it")
    with Cluster() as cluster:
        settings: SettingsOptions = {"nodes": cluster.urls, "api_key": cluster.key}
        reports, report_pipe = os.pipe()

        def read_timestamps() -> list[int]:
            return sorted(int.from_bytes(os.read(reports, TIMESTAMP_BYTES), "big") for _ in range(PROCESSES))

        with Verifier(**settings) as verifier, Client(**settings) as client:
            pipes = [start(verifier, report_pipe) for _ in range(PROCESSES)]
            read_timestamps()
            medians = []
            maximums = []
            for _ in range(ROUNDS):
                session = client.start("ada")
                for pipe in pipes:
                    os.write(pipe, f"{session['session_jwt']}\n".encode())
                read_timestamps()
                client.revoke(session_token=session["session_token"])
                acknowledged = time.monotonic_ns()
                delays_ms = [
                    max(rejected_at - acknowledged, 0) / 1_000_000 for rejected_at in read_timestamps()
                ]  # Most processes reject the session before the acknowledgement.
                medians.append(median(delays_ms))
                maximums.append(delays_ms[-1])
            for pipe in pipes:
                os.close(pipe)
        print(f"{PROCESSES} processes refuse a revoked session, after the acknowledgement (medians of {ROUNDS}):")
        print(f"half of them within {median(medians):.1f} ms, the last one after {median(maximums):.1f} ms")


if __name__ == "__main__":
    main()
