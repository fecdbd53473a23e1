from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from cluster import Cluster, binary, certificate

from curfew import AsyncClient, Client, SettingsOptions, Unavailable, Verifier

if TYPE_CHECKING:
    from pathlib import Path


def test_private_ca_is_trusted_only_if_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    if binary() is None:
        pytest.skip("there is no program curfew; set CURFEW_BIN to it, or run `cargo build`")
    chain, key = certificate(tmp_path)
    monkeypatch.setenv("CURFEW__API__CERTIFICATE_FILE", chain)
    monkeypatch.setenv("CURFEW__API__PRIVATE_KEY_FILE", key)
    ca = (tmp_path / "cert.pem").read_text()
    with Cluster(tmp_path / "nodes", 1) as cluster:
        settings: SettingsOptions = {
            "nodes": cluster.urls[0].replace("http:", "https:"),
            "api_key": cluster.key,
            "timeout": 2,
        }
        trusting: SettingsOptions = {**settings, "ca": ca}
        with Client(**trusting) as client, Verifier(**trusting) as verifier:
            verifier.ready()
            assert verifier.verify(client.start("ada")["session_jwt"]).user_id == "ada"

        async def start() -> str | None:
            async with AsyncClient(**trusting) as client:
                return (await client.start("ada"))["session"]["user_id"]

        assert asyncio.run(start()) == "ada"
        with Client(**settings) as stranger, pytest.raises(Unavailable, match="certificate"):
            stranger.start("ada")
