"""Key and CA files that change while a process runs."""

import asyncio
from pathlib import Path

import pytest
from cluster import Cluster, create_certificate

from curfew import ApiKeyRefused, AsyncClient, Client, SettingsOptions, Unavailable
from curfew.verifier import LazyVerifier


def assert_all_work(client: Client, async_client: AsyncClient, verifier: LazyVerifier) -> None:
    verifier.ready()
    for response in (client.start("ada"), asyncio.run(async_client.start("ada"))):
        assert verifier.verify(response["session_jwt"]).user_id == "ada"


def test_rejected_key_is_read_again(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    file = tmp_path / "api.key"
    file.write_text(cluster.key[::-1])
    monkeypatch.delenv("CURFEW_API_KEY", raising=False)
    monkeypatch.setenv("CURFEW_KEY_FILE", str(file))
    with Client(nodes=cluster.urls) as client, LazyVerifier(nodes=cluster.urls) as verifier:
        async_client = AsyncClient(nodes=cluster.urls)
        for content in (file.read_text(), "half a key", ""):
            file.write_text(content)
            with pytest.raises(ApiKeyRefused):
                client.start("ada")
        assert caplog.text.count("cannot reload") == 1
        file.write_text(f"{cluster.key}\r\n")
        assert_all_work(client, async_client, verifier)


def test_ca_is_read_again_for_an_untrusted_certificate(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / "ca.pem"
    Path(create_certificate(tmp_path)[0]).rename(file)
    monkeypatch.setenv("CURFEW_CA_FILE", str(file))
    chain, key = create_certificate(tmp_path)
    with Cluster(CURFEW__API__CERTIFICATE_FILE=chain, CURFEW__API__PRIVATE_KEY_FILE=key) as cluster:
        url = cluster.urls[0].replace("http:", "https:")
        settings: SettingsOptions = {"nodes": url, "api_key": cluster.key, "timeout": 2}
        with Client(**settings) as client, LazyVerifier(**settings) as verifier:
            async_client = AsyncClient(**settings)
            file.write_text("half a certificate")
            with pytest.raises(Unavailable, match="certificate"):
                client.start("ada")
            file.write_text(Path(chain).read_text())
            assert_all_work(client, async_client, verifier)
