"""The API key and the CA in use. Their files are read again when they are rejected, so a rotation needs no restart."""

import dataclasses
import logging
import ssl
from collections.abc import Callable

from ._process import PerProcess
from ._process.forks import enter_openssl, leave_openssl
from .errors import SettingsError
from .settings import Settings, check_api_key, read_file

_log = logging.getLogger("curfew")


class Reloadable[T]:
    """A setting that may come from a file."""

    def __init__(self, value: T, read: Callable[[], T] | None = None) -> None:
        self.value = value
        self._read = read
        self._has_warned = False

    def reload(self, rejected: T) -> bool:
        """Returns whether there is now a different value to try. If the file is invalid, the old value stays in use."""
        if self._read is not None:
            try:
                self.value = self._read()
                self._has_warned = False
            except SettingsError as error:
                if not self._has_warned:
                    _log.warning("cannot reload a setting: %s", error)
                self._has_warned = True
        return self.value != rejected


class Credentials:
    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._contexts: PerProcess[dict[str | None, ssl.SSLContext]] = PerProcess(dict)
        self.api_key = Reloadable(settings.api_key, self._read_api_key if settings.key_file else None)
        self.ca = Reloadable(settings.ca, self._read_ca if settings.ca_file else None)

    def ssl_context(self) -> ssl.SSLContext:
        """Returns this process's TLS context for the current CA."""
        return self._context_for(self.ca.value)

    def _context_for(self, ca: str | None) -> ssl.SSLContext:
        contexts = self._contexts.get()
        if ca not in contexts:
            contexts[ca] = dataclasses.replace(self._settings, ca=ca).ssl_context()
        return contexts[ca]

    def _read_api_key(self) -> str:
        return check_api_key(read_file("CURFEW_KEY_FILE", self._settings.key_file))

    def _read_ca(self) -> str | None:
        ca = read_file("CURFEW_CA_FILE", self._settings.ca_file)
        enter_openssl()
        try:
            self._context_for(ca)  # Rejects a file without a valid certificate.
        finally:
            leave_openssl()
        return ca
