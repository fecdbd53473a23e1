"""Verifies JWTs from the command line: ``python -m curfew.verify < jwts.txt``.

It reads a JWT from each line of the standard input, and prints ``accepted`` or the error code, such as
``session_revoked``. The settings come from the environment: ``CURFEW_URL``, ``CURFEW_API_KEY`` and so on.

Only the command is public. The names in this module are internal.
"""

import sys

from .errors import CurfewError, Refused, Unavailable
from .verifier import Verifier


def main() -> int:
    """Returns 2 if the settings are invalid or the nodes reject the API key."""
    try:
        with Verifier() as verifier:
            try:
                verifier.ready()
            except Unavailable as error:
                print(error, file=sys.stderr)
            for line in sys.stdin:
                print(verdict(verifier, line.strip()), flush=True)
    except CurfewError as error:
        print(f"error: {error}", file=sys.stderr)
        return 2
    return 0


def verdict(verifier: Verifier, jwt: str) -> str:
    """Returns ``accepted`` or the error code."""
    try:
        verifier.verify(jwt)
    except Refused as rejection:
        return rejection.code
    return "accepted"


if __name__ == "__main__":
    sys.exit(main())
