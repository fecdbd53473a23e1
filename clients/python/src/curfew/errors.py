"""The errors of this package. Each class says what to do."""

from __future__ import annotations


class CurfewError(Exception):
    """The base class of all errors of this package.

    Attributes:
        code: The reason for programs, such as ``session_revoked``; docs/reference/http-api.md lists them.
        status: The HTTP status of the response, or the one that fits; ``None`` if no node has answered.
        request_id: The id under which the log of the node has the request.
        retry_after: After how many seconds a retry makes sense, if that is known.
    """

    def __init__(
        self,
        message: str = "",
        *,
        code: str = "error",
        status: int | None = None,
        request_id: str | None = None,
        retry_after: float | None = None,
    ) -> None:
        super().__init__(message)
        self.code = code
        self.status = status
        self.request_id = request_id
        self.retry_after = retry_after


class SettingsError(CurfewError, ValueError):
    """A setting is missing or malformed. Correct it; the message says how."""


class LoginRequired(CurfewError):
    """The session has ended, or the credential is not valid: the user must log in again."""


class StepUpRequired(LoginRequired):
    """The session goes on, but the user must first verify a factor (``reauthentication_required``)."""


class Unavailable(CurfewError):
    """No node could answer in time. Try later; do not log out the user."""


class ApiKeyRefused(CurfewError):
    """The API key is missing, is not valid, or lacks a scope."""


class RequestRefused(CurfewError):
    """The request is wrong, or does not fit the present state. ``code`` and the message say why."""


class Refused(CurfewError):
    """The verifier refuses a JWT.

    ``code`` is ``token_invalid``, ``token_expired``, ``session_revoked``, ``session_changed`` (all with the
    status 401) or ``verifier_stale`` (503). After ``verifier_stale``, do not log out the user: the verifier
    cannot decide until it hears from a node again.
    """
