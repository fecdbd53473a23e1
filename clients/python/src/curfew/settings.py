"""The settings that :class:`~curfew.Client`, :class:`~curfew.AsyncClient` and :class:`~curfew.Verifier` share.

Internal, except for :class:`SettingsOptions`.
"""

import codecs
import os
import re
import ssl
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal, TypedDict, Unpack
from urllib.parse import urlsplit

from . import _process
from .errors import ApiKeyRefused, settings_error

DEFAULT_NODE = "http://127.0.0.1:7400"
LEEWAY_MAX_SECONDS = 10
ACCEPT_MAX_SECONDS = 86_400
STAND_IN_KEY = "key-of-the-stand-in"
"""The placeholder API key used with the fake cluster. It is never sent to a node."""
_CREATE_KEY_HINT = (
    "run `curfew applications add NAME`, then set the variables that it prints "
    "(instead of CURFEW_API_KEY, you can set CURFEW_KEY_FILE to a file that contains the key)"
)


class SettingsOptions(TypedDict, total=False):
    """The available settings. A setting that is omitted or ``None`` comes from the environment or a default."""

    nodes: str | Iterable[str] | None
    """The node URLs. Default: ``CURFEW_URL``, or ``http://127.0.0.1:7400`` if it is unset."""
    api_key: str | None
    """The API key. Default: ``CURFEW_API_KEY``, or the contents of the file in ``CURFEW_KEY_FILE``."""
    issuer: str | Sequence[str] | None
    """The accepted issuers, as a list or a comma-separated string.
    Default: ``CURFEW_ISSUER``, or the issuer that a node reports.
    """
    audience: str | None
    """The name that a JWT's ``aud`` claim must contain. Default: ``CURFEW_AUDIENCE``, or ``curfew`` if it is unset."""
    leeway_seconds: int
    """How long after its ``exp`` a JWT is accepted: 0 to 10, by default 5."""
    timeout: float
    """The timeout for an entire call across all nodes, in seconds. Default: 10."""
    ca: str | None
    """CA certificates (PEM) to trust for ``https`` nodes instead of the system's CAs.
    Default: the contents of the file in ``CURFEW_CA_FILE``.
    """
    stale: Literal["fail_closed", "accept"] | None
    """What a stale verifier does. With ``accept``, it keeps accepting unexpired JWTs for ``accept_seconds``, and may
    therefore accept a revoked one. Default: ``CURFEW_STALE``, or ``fail_closed`` if it is unset.
    """
    accept_seconds: int | None
    """How long the ``accept`` mode lasts: 1 to 86,400 seconds. Default: ``CURFEW_ACCEPT_SECONDS``."""


@dataclass(frozen=True)
class Settings:
    """Internal. Resolved settings, created by :meth:`load`."""

    nodes: tuple[str, ...]
    api_key: str = field(repr=False)
    issuer: str | None
    audience: str
    leeway_seconds: int
    timeout: float
    ca: str | None = field(repr=False)
    other_issuers: tuple[str, ...] = ()
    accept_seconds: int = 0
    """0 if the verifier fails closed."""
    key_file: str = field(default="", compare=False)
    """The file that the API key came from, if any."""
    ca_file: str = field(default="", compare=False)

    @classmethod
    def load(cls, **options: Unpack[SettingsOptions]) -> Settings:
        """Completes the options from the environment, and checks all of it.

        Raises:
            SettingsError: A setting is malformed.
            ApiKeyRefused: There is no API key.
        """
        check_options(options)
        is_real = _process.fake_cluster is None
        issuers = _parse_issuers(options.get("issuer")) or _parse_issuers(os.environ.get("CURFEW_ISSUER"))
        api_key = _clean(options.get("api_key")) or _clean(os.environ.get("CURFEW_API_KEY"))
        key_file = _path_from_env("CURFEW_KEY_FILE") if is_real and not _clean(options.get("api_key")) else ""
        file_key = read_file("CURFEW_KEY_FILE", key_file)
        if api_key and file_key and api_key != file_key:
            raise settings_error("CURFEW_API_KEY and CURFEW_KEY_FILE specify different keys; unset one of them")
        ca_file = _path_from_env("CURFEW_CA_FILE") if is_real and not options.get("ca") else ""
        settings = cls(
            nodes=_parse_nodes(options.get("nodes") or os.environ.get("CURFEW_URL") or DEFAULT_NODE),
            api_key=check_api_key(api_key or (file_key if is_real else STAND_IN_KEY)),
            issuer=issuers[0] if issuers else None,
            other_issuers=issuers[1:],
            audience=_clean(options.get("audience")) or _clean(os.environ.get("CURFEW_AUDIENCE")) or "curfew",
            leeway_seconds=options.get("leeway_seconds", 5),
            timeout=float(options.get("timeout", 10.0)),
            ca=options.get("ca") or read_file("CURFEW_CA_FILE", ca_file) or None,
            accept_seconds=_accept_seconds(options.get("stale"), options.get("accept_seconds")),
            key_file=key_file,
            ca_file=ca_file,
        )
        settings.ssl_context()
        return settings

    def ssl_context(self) -> ssl.SSLContext:
        """Creates the TLS context for node connections. It loads no CAs unless a node uses ``https``."""
        if not any(node.startswith("https:") for node in self.nodes):
            return ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        try:
            return ssl.create_default_context(cadata=self.ca)
        except (ssl.SSLError, ValueError, TypeError) as error:
            raise settings_error(
                "ca has no readable certificate; pass the contents of a PEM file, or set CURFEW_CA_FILE to its path"
            ) from error


def check_options(options: Mapping[str, Any]) -> None:
    """Validates explicit options without reading the environment."""
    if unknown := set(options) - SettingsOptions.__annotations__.keys():
        raise settings_error(f"there is no setting {min(unknown)}; correct its name, or remove it")
    leeway_seconds = options.get("leeway_seconds", 0)
    timeout = options.get("timeout", 1)
    if not isinstance(leeway_seconds, int) or not 0 <= leeway_seconds <= LEEWAY_MAX_SECONDS:
        raise settings_error(f"leeway_seconds must be a whole number from 0 to {LEEWAY_MAX_SECONDS}")
    if not isinstance(timeout, (int, float)) or not 0 < timeout < float("inf"):
        raise settings_error("timeout must be more than 0 seconds")
    _parse_issuers(options.get("issuer"))
    for name in ("api_key", "audience", "ca"):
        if not isinstance(options.get(name), (str, type(None))):
            raise settings_error(f"{name} must be a string")
    if (nodes := options.get("nodes")) and not isinstance(nodes, Iterator):  # An iterator can be read only once.
        _parse_nodes(nodes)


def _clean(value: str | None) -> str:
    """Strips what editors and shells add: a byte order mark, whitespace, and quotes."""
    text = (value or "").strip().removeprefix("\ufeff").strip()
    quoted = len(text) >= 2 and text[0] == text[-1] and text[0] in "\"'"
    return _clean(text[1:-1]) if quoted else text


def _accept_seconds(stale: str | None, seconds: int | None) -> int:
    mode = stale or _clean(os.environ.get("CURFEW_STALE")) or "fail_closed"
    text = _clean(os.environ.get("CURFEW_ACCEPT_SECONDS")) if seconds is None else str(seconds)
    name = "accept_seconds (CURFEW_ACCEPT_SECONDS)"
    if mode == "fail_closed":
        if seconds is None and (stale or not text):
            return 0
        raise settings_error(f'{name} has no effect unless stale (CURFEW_STALE) is "accept"')
    if mode != "accept":
        raise settings_error('stale (CURFEW_STALE) must be "fail_closed" or "accept"')
    if not re.fullmatch("[0-9]{1,5}", text) or not 1 <= int(text) <= ACCEPT_MAX_SECONDS:
        raise settings_error(f"{name} must be a whole number from 1 to {ACCEPT_MAX_SECONDS}")
    return int(text)


def _parse_issuers(setting: object) -> tuple[str, ...]:
    """Returns an empty tuple if the setting is unset or blank."""
    if setting is None or (isinstance(setting, str) and not _clean(setting)):
        return ()
    entries = _clean(setting).replace(",", " ").split() if isinstance(setting, str) else setting
    if not isinstance(entries, Sequence) or not all(isinstance(entry, str) for entry in entries):
        raise settings_error("issuer must be a string or a list of strings")
    issuers = tuple(filter(None, (_clean(entry).strip("\"'") for entry in entries)))
    if not issuers:
        raise settings_error("the list of issuers is empty; specify at least one, or remove the setting")
    return issuers


def key_is_missing() -> ApiKeyRefused:
    """Creates the error for a missing API key."""
    test_hint = "; tests need no key with curfew.testing: use the fixture `curfew`, or call install() in conftest.py"
    hint = test_hint if "pytest" in sys.modules else ""
    return ApiKeyRefused(f"there is no API key; {_CREATE_KEY_HINT}{hint}", code="api_key_missing")


def check_api_key(key: str) -> str:
    """Returns the key, or raises if it is missing or malformed."""
    if not key:
        raise key_is_missing()
    if not re.fullmatch("[!-~]+", key):
        raise settings_error(f"the API key contains invalid characters; {_CREATE_KEY_HINT}")
    return key


def _path_from_env(variable: str) -> str:
    """Returns an absolute path, because the working directory may change before the file is read again."""
    path = _clean(os.environ.get(variable))
    return path and str(Path(path).absolute())


def read_file(variable: str, path: str) -> str:
    """Returns the contents of the file that a variable specifies, or an empty string if ``path`` is empty."""
    if not path:
        return ""
    try:
        content = Path(path).read_bytes()
        utf16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
        text = _clean(content.decode("utf-16" if utf16 else "utf-8"))
    except (OSError, ValueError) as error:
        reason = error.strerror if isinstance(error, OSError) else "it is not a text file"
        raise settings_error(f"the file in {variable} cannot be read: {path}: {reason}") from None
    if not text:
        raise settings_error(f"the file in {variable} is empty: {path}; specify another file")
    return text


def _parse_nodes(option: str | Iterable[str]) -> tuple[str, ...]:
    text = " ".join(map(_clean, [option] if isinstance(option, str) else option))
    urls = [_parse_node_url(url) for part in re.split(r"[\s,]+", text) if (url := _clean(part))]
    if not urls:
        raise settings_error(f"nodes has no URL; pass the addresses of the nodes, such as {DEFAULT_NODE}")
    return tuple(dict.fromkeys(urls))


def _parse_node_url(url: str) -> str:
    """Errors never include the full URL, because it may contain a password."""
    try:
        parts = urlsplit(url)
        host, port = parts.hostname, parts.port
    except ValueError:
        parts, host, port = urlsplit(""), None, None
    if parts.scheme not in ("http", "https") or not host:
        raise settings_error(f"the URL of a node must be http:// or https:// and a host, such as {DEFAULT_NODE}")
    origin = f"{parts.scheme}://{f'[{host}]' if ':' in host else host}{'' if port is None else f':{port}'}"
    if parts.username is not None or parts.password is not None:
        raise settings_error(f"the URL of the node {origin} has a username or password; remove it, and use an API key")
    if parts.path not in ("", "/") or parts.query or parts.fragment:
        raise settings_error(f"the URL of the node {origin} has a path; remove what follows the host and port")
    return origin
