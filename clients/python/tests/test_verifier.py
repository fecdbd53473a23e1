"""Deterministic verifier tests, including the test vectors."""

import json
import pickle
from pathlib import Path
from typing import Any

import pytest
from signer import ISSUER, JWKS, NOW, NOW_SECONDS, SESSION, fresh_core, sign

from curfew import Refused, vectors
from curfew._verifier.clock import Clocks
from curfew._verifier.core import JWT_CACHE_MAX, Core
from curfew._verifier.feed import Feed
from curfew._verifier.follower import Follower, ResyncError
from curfew._verifier.messages import FeedError, Revocation
from curfew._verifier.nodes import Nodes
from curfew._verifier.revocations import FullError, Revocations
from curfew._verifier.tracker import Tracker
from curfew._verifier.watches import Watches
from curfew.settings import Settings

VECTORS = Path(__file__).parents[3] / "verifier" / "tests" / "vectors"


def code(core: Core, jwt: str, later_us: int = 0) -> str:
    now = NOW._replace(boot_us=NOW.boot_us + later_us, wall_ms=NOW.wall_ms + later_us // 1000)
    try:
        core.verify(jwt, now)
    except Refused as rejection:
        return rejection.code
    return "accepted"


@pytest.mark.skipif(not VECTORS.is_dir(), reason="the test vectors are in the repository only")
def test_all_vectors_pass(capsys: pytest.CaptureFixture[str]) -> None:
    failed = vectors.main([str(VECTORS)])
    printed = capsys.readouterr().out
    assert failed == 0, [line for line in printed.splitlines() if not line.startswith("passed ")]
    assert "passed start\n" in printed


def test_failed_vector_is_reported_by_name(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    settings = {"issuer": ISSUER, "audience": "curfew", "leeway_seconds": 5}
    wrong = {"boot_us": 1, "wall_ms": 1, "verify": {"jwt": "it", "verdict": "accepted"}}
    scenario = {"name": "wrong", "says": "", "settings": settings, "jwks": {}, "jwts": {"it": "x"}, "steps": [wrong]}
    (tmp_path / "wrong.json").write_text(json.dumps(scenario))
    assert vectors.main([str(tmp_path)]) == 1
    assert capsys.readouterr().out == "FAILED wrong step 0\n"


def test_cached_jwt_is_rechecked_on_every_use() -> None:
    core = fresh_core(until_us=NOW.boot_us + 400_000_000)
    jwt = sign()
    assert code(core, jwt) == "accepted"
    assert code(core, jwt, 304_999_999) == "accepted"
    assert code(core, jwt, 305_000_000) == "token_expired"
    assert code(core, jwt, 400_000_000) == "verifier_stale"
    core.revocations.add(Revocation("session", SESSION, 0, None, 1000), NOW.boot_us)
    assert code(core, jwt) == "session_revoked"

    core = fresh_core()
    assert code(core, jwt) == "accepted"
    core.revocations.add(Revocation("key", "k1", 0, None, 1000), NOW.boot_us)
    assert code(core, jwt) == "token_invalid"
    assert code(core, jwt, 305_000_000) == "token_invalid"

    core = fresh_core()
    assert code(core, jwt) == "accepted"
    core.set_keys(b'{"keys":[]}', core.key_fetches_requested)
    assert code(core, jwt) == "verifier_stale", "the key may come"


@pytest.mark.parametrize("absent", [None, "", b""])
def test_missing_jwt_is_rejected(absent: Any) -> None:
    assert code(fresh_core(), absent) == "token_invalid"


def test_rejection_has_a_status_and_omits_the_jwt() -> None:
    jwt = sign(iss="https://other.example.com")
    for core, status in ((fresh_core(), 401), (fresh_core(until_us=0), 503)):
        with pytest.raises(Refused) as rejection:
            core.verify(jwt, NOW)
        assert rejection.value.status == status
        assert (rejection.value.retry_after is None) == (status == 401)
        assert jwt not in str(rejection.value)


def test_jwt_cache_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    assert JWT_CACHE_MAX <= 10_000
    monkeypatch.setattr("curfew._verifier.core.JWT_CACHE_MAX", 8)
    core = fresh_core()
    jwts = [sign(jti=str(number)) for number in range(30)]
    for jwt in [*jwts, *reversed(jwts)]:
        assert code(core, jwt) == "accepted"
        assert len(core._jwt_cache) + len(core._previous_jwt_cache) <= 8


def test_modifying_claims_does_not_affect_the_cache() -> None:
    core = fresh_core()
    jwt = sign(roles=["admin"], nested={"a": [1]})
    one = core.verify(jwt, NOW)
    one.claims["roles"].append("root")
    one.claims["sub"] = "eve"
    two = core.verify(jwt, NOW)
    assert (two.claims["roles"], two.claims["sub"], two.user_id) == (["admin"], "ada", "ada")
    assert two.expires_at.timestamp() == NOW_SECONDS + 300
    assert pickle.loads(pickle.dumps(two)).claims == two.claims


def test_sweep_during_lookup_reports_stale() -> None:
    """Simulates a sweep while a verifying thread is suspended after reading the clocks."""
    core = fresh_core()
    jwt = sign()
    core.revocations.add(Revocation("session", SESSION, 0, None, 1000), NOW.boot_us)
    assert core.sweep(NOW._replace(boot_us=NOW.boot_us + 200_000_000))
    assert code(core, jwt) == "verifier_stale"


def test_list_stays_incomplete_while_revocation_store_is_full() -> None:
    core = fresh_core()
    core.revocations = Revocations(capacity=2)
    for name in ("a", "b"):
        core.revocations.add(Revocation("user", name, 5, None, 1000), NOW.boot_us)
    with pytest.raises(FullError):
        core.revocations.add(Revocation("user", "c", 5, None, 1000), NOW.boot_us)

    tracker = Tracker(core, Watches(core))
    revocation = {"index": 1, "scope": "key", "kid": "k", "at": "2026-01-01T10:00:00Z", "until": "2026-01-01T10:00:00Z"}
    page = {
        "revocations": [revocation],
        "position": "c.1",
        "nonce": "n",
        "next_cursor": None,
        "index": 1,
        "fresh": True,
        "staleness_ms": 0,
        "max_staleness_ms": 1,
        "boot": "b",
        "t_ms": 1,
        "now": "2026-01-01T10:00:00Z",
    }
    later = NOW._replace(boot_us=NOW.boot_us + 200_000_000)
    for now, is_full in ((NOW, True), (later, False)):
        tracker.begin_list(now)
        tracker.register_nonce("n", now)
        if is_full:
            with pytest.raises(FeedError):
                tracker.read_list(json.dumps(page).encode(), now)
        else:
            assert tracker.read_list(json.dumps(page).encode(), now)
        assert (tracker.is_full, tracker.has_complete_list) == (is_full, not is_full)


def test_discovered_issuer_changes_with_the_cluster() -> None:
    core = fresh_core()
    core.issuers = ("https://old.example.com",)
    core.discovers_issuer = True
    assert code(core, sign()) == "verifier_stale"
    assert core.keys_due
    core.set_issuer(ISSUER)
    assert code(core, sign()) == "accepted"
    assert code(core, sign(iss="https://old.example.com")) == "accepted"
    assert code(core, sign(iss="https://older.example.com")) == "verifier_stale"
    core.set_keys(JWKS.encode(), core.key_fetches_requested)
    assert code(core, sign(iss="https://older.example.com")) == "token_invalid"


@pytest.mark.parametrize("jwt", ["", ".", "..", "a.b.c", "é.é.é", "\ud800", "a" * 10_000, "x.y", "\0", "eyJ9.e30.AA"])
def test_malformed_jwt_is_rejected_as_invalid(jwt: str) -> None:
    with pytest.raises(Refused) as rejection:
        fresh_core().verify(jwt, NOW)
    assert rejection.value.code == "token_invalid"


def test_list_after_a_gap_comes_from_the_same_node(monkeypatch: pytest.MonkeyPatch) -> None:
    """After a recovery, another node may still run in the old cluster."""
    settings = Settings.load(nodes=["http://a.test", "http://b.test"], api_key="cfk_1")
    feed = Feed(settings, Clocks())
    followed = []

    def follow(_: Follower, node: str) -> None:
        followed.append(node)
        feed.should_stop = len(followed) == 3
        raise ResyncError if len(followed) == 1 else FeedError("it is unreadable")

    monkeypatch.setattr(Follower, "_follow", follow)
    Follower(feed, Nodes(settings.nodes)).run()
    assert followed[0] == followed[1] != followed[2]
