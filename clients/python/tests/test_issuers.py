from typing import Any

import pytest
from cluster import Cluster, wait_until

from curfew import Refused, Settings, SettingsError, Verifier

OLD = "https://old.example"
NEW = "https://new.example"


@pytest.mark.parametrize("text", [f"{OLD},{NEW}", f"{OLD} {NEW}", f'\ufeff"{OLD} , {NEW},"\r\n', f'"{OLD}","{NEW}"'])
def test_issuers_can_be_comma_separated(text: str, monkeypatch: pytest.MonkeyPatch) -> None:
    expected = Settings.load(api_key="cfk_1", issuer=[OLD, NEW])
    assert Settings.load(api_key="cfk_1", issuer=text) == expected
    monkeypatch.setenv("CURFEW_ISSUER", text)
    assert Settings.load(api_key="cfk_1") == expected
    assert Settings.load(api_key="cfk_1", issuer=OLD).other_issuers == ()


@pytest.mark.parametrize("issuer", [[], [""], " , ", [1], 1])
def test_invalid_issuers_are_rejected(issuer: Any) -> None:
    with pytest.raises(SettingsError, match="issuer"):
        Settings.load(api_key="cfk_1", issuer=issuer)


def test_verifier_accepts_only_its_issuers_during_a_change() -> None:
    with Cluster() as cluster, Verifier(nodes=cluster.urls, api_key=cluster.key, issuer=[OLD, NEW]) as verifier:
        jwts = []
        for issuer in (OLD, NEW, "https://other.example"):
            cluster.call("PATCH", "/admin/v1/policy", {"issuer": issuer})
            jwts.append(cluster.start_session("ada")["session_jwt"])

        def verdict(jwt: str) -> object:
            try:
                return verifier.verify(jwt).claims["iss"]
            except Refused as rejection:
                return rejection.code

        wait_until("only the third JWT is rejected", lambda: list(map(verdict, jwts)) == [OLD, NEW, "token_invalid"])
