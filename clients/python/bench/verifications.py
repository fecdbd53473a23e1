"""Compares single-core verification throughput with PyJWT.

python bench/verifications.py
"""

import sys
import time
from pathlib import Path
from statistics import median
from typing import Any

import jwt as pyjwt

sys.path.insert(0, str(Path(__file__).parents[1] / "tests"))

from collections.abc import Callable

from signer import ISSUER, PUBLIC_KEY, fresh_core, sign

from curfew import Verifier
from curfew._process import PerProcess
from curfew._verifier.subscription import Subscription
from curfew.settings import Settings

ROUNDS = 15
JWTS = 1_000
REPEATS = 20
"""Cached JWTs are so cheap to verify that each round repeats them."""


def rate(verify: Callable[[str], dict[str, Any]], jwts: list[bytes]) -> float:
    """Returns verifications per CPU second. Each JWT is a new string, as in a real request."""
    started_at = time.process_time()
    for jwt in jwts:
        assert verify(jwt.decode())["sub"] == "ada"
    return len(jwts) / (time.process_time() - started_at)


def main() -> None:
    """Prints the medians of alternating rounds."""
    jwts = [sign(int(time.time()), jti=f"{number:022}").encode() for number in range(JWTS)]
    verifier = Verifier.__new__(Verifier)  # Avoids starting the background threads.
    verifier._subscription = PerProcess(lambda: Subscription(Settings.load(api_key="none")))
    verifier._subscription.get().has_started = True

    def verify_with_curfew(jwt: str) -> dict[str, Any]:
        return verifier.verify(jwt).claims

    def verify_with_pyjwt(jwt: str) -> dict[str, Any]:
        claims: dict[str, Any] = pyjwt.decode(
            jwt, PUBLIC_KEY, algorithms=["ES256"], issuer=ISSUER, audience="curfew", leeway=5
        )
        return claims

    rates: dict[str, list[float]] = {"PyJWT": [], "curfew, new JWT": [], "curfew, JWT seen before": []}
    for _ in range(ROUNDS):
        verifier._feed.core = fresh_core()
        rates["PyJWT"].append(rate(verify_with_pyjwt, jwts))
        rates["curfew, new JWT"].append(rate(verify_with_curfew, jwts))
        rates["curfew, JWT seen before"].append(rate(verify_with_curfew, jwts * REPEATS))
    for name, samples in rates.items():
        speedup = median(sample / baseline for sample, baseline in zip(samples, rates["PyJWT"], strict=True))
        print(f"{name:<24}{median(samples):>10,.0f} /s {speedup:>8.2f} x PyJWT")


if __name__ == "__main__":
    main()
