"""This package's errors. The class of an error indicates how to handle it."""

from typing import NamedTuple


class EndReason(NamedTuple):
    """Why a credential was rejected. It is meant for your log, so don't show it to the user.

    Only ``code`` is set unless a node reported the session's end.
    """

    code: str
    cause: str | None = None
    """``revoked``, ``limit_eviction``, ``idle``, or ``absolute``."""
    reason: str | None = None
    """The reason that was given for the revocation."""
    session_id: str | None = None
    user_id: str | None = None
    at: str | None = None


class CurfewError(Exception):
    """The base class of all errors in this package.

    Attributes:
        code: The stable error code, such as ``session_revoked``. See docs/reference/http-api.md for the list.
        status: The HTTP status of the response, or an equivalent one. ``None`` if no node responded.
        request_id: The request ID, which also appears in the node's log.
        retry_after: The number of seconds to wait before retrying, if known.
    """

    is_replaced: bool | None = None
    """Whether a newer login or a step-up replaced the rejected token. ``None`` if the node didn't say."""
    end_reason: EndReason | None = None
    """How the session ended, if a node reported it."""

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


def settings_error(message: str) -> SettingsError:
    """Internal. Creates the error for an invalid setting."""
    return SettingsError(message, code="invalid_settings")


class LoginRequired(CurfewError):
    """The session has ended, or the credential is not valid: the user must log in again."""


class StepUpRequired(LoginRequired):
    """The session is active, but the user must first verify a factor (``reauthentication_required``)."""


class Unavailable(CurfewError):
    """No node responded in time. Retry later, and do not log out the user."""


class ApiKeyRefused(CurfewError):
    """The API key is missing, is not valid, or lacks a scope."""


class RequestRefused(CurfewError):
    """The request is invalid or conflicts with the current state. ``code`` and the message explain why."""


class Refused(CurfewError):
    """The verifier rejected a JWT.

    ``code`` is ``token_invalid``, ``token_expired``, ``session_revoked``, or ``session_changed`` with status 401, or
    ``verifier_stale`` with status 503. Do not log out the user after ``verifier_stale``, because the verifier cannot
    decide until it has caught up with a node.
    """
