import asyncio
from pathlib import Path

import pytest
from cluster import Cluster, create_certificate

from curfew import AsyncClient, Client, SettingsOptions, Unavailable, Verifier


def test_private_ca_is_trusted_only_if_configured(tmp_path: Path) -> None:
    chain, key = create_certificate(tmp_path)
    ca = (tmp_path / "cert.pem").read_text()
    with Cluster(CURFEW__API__CERTIFICATE_FILE=chain, CURFEW__API__PRIVATE_KEY_FILE=key) as cluster:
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
        with Client(**settings) as default_client, pytest.raises(Unavailable, match="certificate"):
            default_client.start("ada")
