"""The Python SDK for Curfew: a session client and an in-process JWT verifier."""

from .client import AsyncClient, Client
from .errors import (
    ApiKeyRefused,
    CurfewError,
    EndReason,
    LoginRequired,
    Refused,
    RequestRefused,
    SettingsError,
    StepUpRequired,
    Unavailable,
)
from .settings import Settings, SettingsOptions
from .verified import VerifiedSession
from .verifier import Verifier, VerifierStatus

__version__ = "0.8.0"
__all__ = [
    "ApiKeyRefused",
    "AsyncClient",
    "Client",
    "CurfewError",
    "EndReason",
    "LoginRequired",
    "Refused",
    "RequestRefused",
    "Settings",
    "SettingsError",
    "SettingsOptions",
    "StepUpRequired",
    "Unavailable",
    "VerifiedSession",
    "Verifier",
    "VerifierStatus",
]
