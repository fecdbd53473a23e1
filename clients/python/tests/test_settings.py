from pathlib import Path
from typing import Any

import pytest

from curfew import ApiKeyRefused, Settings, SettingsError

BOM = "\ufeff"


def test_defaults_point_to_the_local_node(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CURFEW_API_KEY", "cfk_1")
    settings = Settings.load()
    assert settings.nodes == ("http://127.0.0.1:7400",)
    assert (settings.issuer, settings.audience, settings.leeway_seconds) == (None, "curfew", 5)


def test_options_override_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CURFEW_URL", "http://10.0.0.1:7400, http://10.0.0.2:7400/\nhttp://10.0.0.1:7400")
    monkeypatch.setenv("CURFEW_API_KEY", "cfk_1")
    monkeypatch.setenv("CURFEW_ISSUER", "https://id.example.com/")
    monkeypatch.setenv("CURFEW_AUDIENCE", "billing")
    settings = Settings.load()
    assert settings.nodes == ("http://10.0.0.1:7400", "http://10.0.0.2:7400")
    assert (settings.issuer, settings.audience) == ("https://id.example.com/", "billing")
    assert Settings.load(nodes=["http://[::1]:7400"], api_key="cfk_2", audience="shop") == Settings(
        ("http://[::1]:7400",), "cfk_2", "https://id.example.com/", "shop", 5, 10.0, None
    )


@pytest.mark.parametrize("raw_key", ["cfk_1", "cfk_1\r\n", f"{BOM}cfk_1\n", "'cfk_1'", f'{BOM}"cfk_1"\n'])
def test_key_is_stripped_of_bom_quotes_and_whitespace(
    raw_key: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    for encoding in ("utf-8", "utf-16"):
        (tmp_path / "key").write_bytes(raw_key.encode(encoding))
        monkeypatch.setenv("CURFEW_KEY_FILE", str(tmp_path / "key"))
        assert Settings.load().api_key == "cfk_1"
    assert Settings.load(nodes=f'{BOM}"http://a:1"\n', api_key=raw_key).nodes == ("http://a:1",)


def test_missing_key_error_explains_how_to_create_one(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    with pytest.raises(ApiKeyRefused, match="curfew applications add"):
        Settings.load()
    monkeypatch.setenv("CURFEW_KEY_FILE", str(tmp_path / "absent"))
    with pytest.raises(SettingsError, match="No such file"):
        Settings.load()


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"nodes": "http://ada:secret@a:1"}, "password"),
        ({"nodes": "http://a:1/path"}, "path"),
        ({"nodes": "http://a:1?x=secret"}, "path"),
        ({"nodes": "redis://a:1"}, "http"),
        ({"nodes": "a:7400"}, "http"),
        ({"nodes": "http://a:port"}, "http"),
        ({"nodes": " , "}, "no URL"),
        ({"leeway_seconds": 11}, "leeway_seconds"),
        ({"timeout": 0}, "timeout"),
        ({"nodes": "https://a:1", "ca": "no certificate"}, "ca has no"),
        ({"api_key": "sec ret"}, "API key"),
        ({"LOGIN_URL": "secret"}, "no setting LOGIN_URL"),
    ],
)
def test_invalid_setting_is_reported_without_leaking_secrets(options: dict[str, Any], message: str) -> None:
    with pytest.raises(SettingsError, match=message) as error:
        Settings.load(**{"api_key": "cfk_1", **options})
    assert "secret" not in str(error.value)
    assert "sec ret" not in str(error.value)


def test_repr_omits_api_key() -> None:
    assert "cfk_1" not in repr(Settings.load(api_key="cfk_1"))


def test_environment_must_not_specify_two_keys(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    (tmp_path / "key").write_text("cfk_1\n")
    monkeypatch.setenv("CURFEW_KEY_FILE", str(tmp_path / "key"))
    monkeypatch.setenv("CURFEW_API_KEY", "cfk_1")
    assert Settings.load().api_key == "cfk_1"
    monkeypatch.setenv("CURFEW_API_KEY", "cfk_2")
    with pytest.raises(SettingsError, match="CURFEW_API_KEY and CURFEW_KEY_FILE") as error:
        Settings.load()
    assert "cfk_" not in str(error.value)
    assert Settings.load(api_key="cfk_3").api_key == "cfk_3"
