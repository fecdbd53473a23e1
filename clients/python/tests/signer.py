"""A signing key, and a verifier that is fresh without a node."""

import json
from typing import Any

import jwt as pyjwt
from cryptography.hazmat.primitives.asymmetric import ec
from jwt.algorithms import ECAlgorithm

from curfew._verifier.clock import Clocks, Reading
from curfew._verifier.core import Core
from curfew._verifier.lease import Lease

ISSUER = "http://127.0.0.1:7400"
NOW_SECONDS = 1_767_261_600
NOW = Reading(1_000_000_000, NOW_SECONDS * 1000, 0)
SESSION = "ses_HsTA2AI3JSeru_YkMBu4qw"
_KEY = ec.generate_private_key(ec.SECP256R1())
_SIGNING_KEY = pyjwt.PyJWK(ECAlgorithm.to_jwk(_KEY, as_dict=True))
PUBLIC_KEY = _KEY.public_key()
JWKS = json.dumps({"keys": [{**json.loads(ECAlgorithm.to_jwk(PUBLIC_KEY)), "alg": "ES256", "kid": "k1"}]})


def sign(issued: int = NOW_SECONDS, **claims: Any) -> str:
    """Signs a JWT as a node would."""
    payload = {
        "iss": ISSUER,
        "sub": "ada",
        "aud": "curfew",
        "client_id": "shop",
        "exp": issued + 300,
        "iat": issued,
        "jti": "vjSQwDicYjlmAIewID7mbg",
        "sid": SESSION,
        "rev": 10,
        **claims,
    }
    return pyjwt.encode(payload, _SIGNING_KEY, algorithm="ES256", headers={"kid": "k1", "typ": "at+jwt"})


def fresh_core(until_us: int = 1 << 62, jumps: int = 0) -> Core:
    """Creates a core that trusts the test key and has a lease."""
    core = Core(ISSUER, "curfew", 5, Clocks())
    core.set_keys(JWKS.encode(), core.key_fetches_requested)
    core.lease = Lease(jumps, until_us, 0, 2000)
    return core
