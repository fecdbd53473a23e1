"""Internal. Responses that this package generates."""

import json
import math
from dataclasses import dataclass, field
from urllib.parse import quote

from ..errors import CurfewError, LoginRequired, Refused, RequestRefused, StepUpRequired, Unavailable
from ._replaced_cookie import CookieReplaced
from .request import WebRequest
from .state import StepUpNeeded

LOGIN_PAGE_DELAY_SECONDS = 10
TITLES = {401: "Log in first", 403: "Not allowed here", 500: "The session cannot be stored", 503: "Try again soon"}
CONFLICT_TITLES = {
    "session_limit_reached": "End another session first",
    "logged_out_at_provider": "Log in again",
    "browser_logged_out": "Log in again",
    "request_superseded": "Try again",
}
SUPERSEDED_DETAIL = "Your access changed while this request was in progress. Try again."
USER_DATA_CODES = frozenset(
    {
        "attributes_too_large",
        "authentication_too_old",
        "body_too_large",
        "claims_too_large",
        "session_data_too_large",
        "user_id_invalid",
    }
)
"""The rejections that depend on one user's data."""


@dataclass
class PlainResponse:
    """A framework-independent response."""

    status: int
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)


def response_for_error(error: CurfewError, request: WebRequest, login_url: str | None = None) -> PlainResponse | None:
    """Returns the response for an error, or ``None`` if the application or its settings are at fault."""
    headers = {"Cache-Control": "no-store", "Content-Type": "application/problem+json"}
    if isinstance(error, LoginRequired) or (isinstance(error, Refused) and error.status == 401):
        status = 401
        is_page = request.method == "GET" and request.wants_html
        if login_url is not None and request.wants_html and isinstance(error, CookieReplaced):
            headers["Refresh"] = f"{LOGIN_PAGE_DELAY_SECONDS}; url={login_url}"
            headers |= {"Content-Type": "text/plain", "WWW-Authenticate": challenge_for(error)}
            return PlainResponse(status, str(error).encode(), headers)
        if login_url is not None and is_page and not isinstance(error, StepUpRequired):
            separator = "&" if "?" in login_url else "?"
            location = f"{login_url}{separator}next={quote(request.path, safe='')}"
            return PlainResponse(303, headers={"Cache-Control": "no-store", "Location": location})
        headers["WWW-Authenticate"] = challenge_for(error)
    elif isinstance(error, (Unavailable, Refused)):
        status = 503
        headers["Retry-After"] = str(max(math.ceil(error.retry_after or 1), 1))
    elif isinstance(error, RequestRefused) and error.status == 403:
        status = 403
    elif error.code in CONFLICT_TITLES:
        status = 409
    elif error.code in USER_DATA_CODES:
        status = 500
    else:
        return None
    title = CONFLICT_TITLES.get(error.code) or TITLES[status]
    if isinstance(error, StepUpRequired):
        title = "Verify another factor"
    detail = SUPERSEDED_DETAIL if error.code == "request_superseded" else str(error)
    problem = {"status": status, "code": error.code, "title": title, "detail": detail}
    return PlainResponse(status, json.dumps(problem).encode(), headers)


def challenge_for(error: CurfewError) -> str:
    """Returns the ``WWW-Authenticate`` value (RFC 6750, or RFC 9470 for step-up)."""
    if error.code == "token_missing":
        return "Bearer"
    if not isinstance(error, StepUpRequired):
        return 'Bearer error="invalid_token"'
    challenge = 'Bearer error="insufficient_user_authentication"'
    if isinstance(error, StepUpNeeded) and error.acr is not None:
        challenge += f', acr_values="{error.acr}"'
    if isinstance(error, StepUpNeeded) and error.max_age_seconds is not None:
        challenge += f', max_age="{error.max_age_seconds}"'
    return challenge
