"""Internal, except for :func:`return_path`. Errors, the responses for them, and the headers that control caches."""

import functools
import json
import math
import re
import string
from collections.abc import Mapping
from typing import Any, NamedTuple
from urllib.parse import quote

from ..errors import CurfewError, LoginRequired, Refused, RequestRefused, StepUpRequired, Unavailable
from .request import WebRequest

LOGIN_PAGE_DELAY_SECONDS = 10
TITLES = {401: "Log in first", 403: "Not allowed here", 500: "The session cannot be stored", 503: "Try again soon"}
CONFLICT_TITLES = {
    "session_limit_reached": "End another session first",
    **dict.fromkeys(("logged_out_at_provider", "browser_logged_out"), "Log in again"),
    **dict.fromkeys(("request_superseded", "session_changed"), "Try again"),
}
SUPERSEDED_DETAIL = "Your access changed while this request was in progress. Try again."
USER_DATA_CODES = re.compile("(attributes|body|claims|session_data)_too_large|authentication_too_old|user_id_invalid")
"""The rejections that depend on one user's data."""
NO_STORE = {"Cache-Control": "no-store"}
NEVER_STORED = NO_STORE | dict.fromkeys(("Expires", "CDN-Cache-Control", "Surrogate-Control", "X-Accel-Expires"))
"""Also removes the headers that some proxies obey in place of ``Cache-Control``."""


class PlainResponse(NamedTuple):
    """A framework-independent response, in the order of the arguments of Flask's and Starlette's."""

    body: bytes
    status: int
    headers: dict[str, str]


class CookieReplaced(LoginRequired):
    """Never results in a redirect, because the login page would make a rejected logout look successful."""


class StepUpNeeded(StepUpRequired):
    """The user must verify a factor. The response states the requirement (RFC 9470)."""

    def __init__(self, acr: str | None, max_age_seconds: int | None, claims: dict[str, Any]) -> None:
        current = f"the session has level {claims.get('acr')} (methods: {', '.join(claims.get('amr', ())) or 'none'})"
        age = "" if max_age_seconds is None else f" within the last {max_age_seconds} seconds"
        message = f"{current}, but {acr or 'a factor'} is required{age}; verify another factor first"
        super().__init__(message, code="reauthentication_required", status=401)
        self.acr = acr
        self.max_age_seconds = max_age_seconds


def cross_site_error() -> RequestRefused:
    """Creates the error for a request from an untrusted site."""
    message = "another site sent this request; if you trust that site, add its origin to trusted_origins"
    return RequestRefused(message, code="cross_site_request", status=403)


def explain_rejection(rejection: LoginRequired, request: WebRequest) -> LoginRequired:
    """Rewords a cookie's rejection if a step-up caused it, or if a newer login did and the request may be a logout."""
    is_step_up = rejection.code == "session_not_found"
    signs = ("sec-fetch-user",) if request.is_safe else ("origin", "sec-fetch-dest")
    if not (rejection.is_replaced and (is_step_up or any(map(request.header, signs)))):
        return rejection
    step_up = "Your session is active, but its cookie was replaced. Try again, or log in again to end that session."
    cause = step_up if is_step_up else "A newer login replaced this session. Try again."
    error = CookieReplaced(f"This request failed, and you are not logged out. {cause}", code=rejection.code, status=401)
    error.is_replaced, error.end_reason = True, rejection.end_reason
    return error


def response_for_error(error: object, request: WebRequest, login_url: str | None = None) -> PlainResponse | None:
    """Returns the response for an error, or ``None`` if the application or its settings are at fault."""
    if not isinstance(error, CurfewError):
        return None
    headers = {**NO_STORE, "Content-Type": "application/problem+json"}
    if isinstance(error, LoginRequired) or (isinstance(error, Refused) and error.status == 401):
        status, headers["WWW-Authenticate"] = 401, challenge_for(error)
        is_page = request.method == "GET" and request.wants_html
        if login_url is not None and request.wants_html and isinstance(error, CookieReplaced):
            headers |= {"Content-Type": "text/plain", "Refresh": f"{LOGIN_PAGE_DELAY_SECONDS}; url={login_url}"}
            return PlainResponse(str(error).encode(), status, headers)
        if login_url is not None and is_page and not isinstance(error, StepUpRequired):
            page = quote(request.path) + (request.query and f"?{request.query}")
            location = f"{login_url}{'&' if '?' in login_url else '?'}next={quote(page, safe='')}"
            return PlainResponse(b"", 303, {**NO_STORE, "Location": location})
    elif isinstance(error, (Unavailable, Refused)):
        status = 503
        headers["Retry-After"] = str(max(math.ceil(error.retry_after or 1), 1))
    elif isinstance(error, RequestRefused) and error.status == 403:
        status = 403
    elif error.code in CONFLICT_TITLES:
        status = 409
    elif USER_DATA_CODES.fullmatch(error.code):
        status = 500
    else:
        return None
    title = "Verify another factor" if isinstance(error, StepUpRequired) else TITLES.get(status)
    detail = SUPERSEDED_DETAIL if error.code == "request_superseded" else str(error)
    problem = {"status": status, "code": error.code, "title": title or CONFLICT_TITLES[error.code], "detail": detail}
    return PlainResponse(json.dumps(problem).encode(), status, headers)


def challenge_for(error: CurfewError) -> str:
    """Returns the ``WWW-Authenticate`` value (RFC 6750, or RFC 9470 for step-up)."""
    if error.code == "token_missing":
        return "Bearer"
    kind = "insufficient_user_authentication" if isinstance(error, StepUpRequired) else "invalid_token"
    needs = {"acr_values": error.acr, "max_age": error.max_age_seconds} if isinstance(error, StepUpNeeded) else {}
    return f'Bearer error="{kind}"' + "".join(f', {name}="{need}"' for name, need in needs.items() if need is not None)


@functools.lru_cache(maxsize=512)
def cache_headers(
    content_type: str, control: str, vary: str, was_read: bool, is_private: bool, has_user: bool
) -> Mapping[str, str | None]:
    """Returns the header changes that keep caches from serving one user's page to another."""
    changes = {}
    if was_read and "*" not in _names(vary):
        missing = [name for name in ("Cookie", "Authorization") if name.lower() not in _names(vary)]
        changes["Vary"] = ", ".join(filter(None, (vary, *missing)))
    if is_private and _names(control).isdisjoint({"s-maxage", "no-store", "private"}):
        # Frameworks add `public` automatically when they send a file.
        kept = [entry for entry in map(str.strip, control.split(",")) if entry.lower() not in ("", "public")]
        changes["Cache-Control"] = ", ".join((*kept, "private"))
    is_page = content_type.partition(";")[0].strip().lower() in ("text/html", "application/xhtml+xml")
    if has_user and is_page and not control:
        changes["Cache-Control"] = "private, no-store"  # The Back button would show the page after a logout.
    return changes


def is_public(cache_control: str) -> bool:
    """Whether the application has allowed shared caches to store the response."""
    return bool(cache_control) and not _names(cache_control).isdisjoint({"public", "s-maxage"})


def return_path(value: object) -> str:
    """Returns ``value`` if it is a path on your own site, and ``/`` otherwise."""
    if not isinstance(value, str) or not value.startswith("/") or not value.isprintable():
        return "/"
    # Browsers treat a backslash as a slash, and a proxy can normalize `/.//host` to `//host`.
    return "/" if re.match(r"[^?#]*(//|\\)", value) else quote(value, safe=string.punctuation)


def _names(value: str) -> set[str]:
    return {entry.partition("=")[0].strip().lower() for entry in value.split(",")}
