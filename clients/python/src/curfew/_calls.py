"""The client's logic: node selection, retries, and response handling.

It is written once, as coroutines. :class:`~curfew.Client` sends and waits without suspending, and drives them with
:func:`run`.
"""

import asyncio
import contextlib
import json
import math
import random
import re
import secrets
import time
from collections.abc import Coroutine, Mapping
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote, urlencode

from . import _process
from ._credentials import Credentials
from ._http import AsyncSender, NodeError, Request, Response, Sender
from ._request_scope import current_scope, trace_headers
from .errors import ApiKeyRefused, CurfewError, EndReason, LoginRequired, RequestRefused, StepUpRequired, Unavailable
from .settings import STAND_IN_KEY, Settings, key_is_missing
from .types import SessionAnswer

type Steps[T] = Coroutine[Any, Any, T]

ATTEMPT_SECONDS_MAX = 3.0
PAGE_LIMIT = "1000"
PAUSE_MIN_SECONDS = 0.05
PAUSE_MAX_SECONDS = 1.0
RETRYABLE_STATUSES = frozenset({408, 502, 503, 504})
API_KEY_ERROR_CODES = frozenset({"api_key_missing", "api_key_invalid", "insufficient_scope"})
OVERLAP_RETRIES_MAX = 4
"""Limits how often a write is resent to find out whether an operation came before its request."""
SESSION_CRITERIA = ("session_id", "session_token", "session_jwt", "browser_id")
CRITERIA = (*SESSION_CRITERIA, "user_id", "tag", "provider", "application", "issued_before", "except_session_id")
LOGIN_CRITERIA = ("sessions_per_user_tag",)
OMITTED = sentinel("OMITTED")
"""The default for a criterion, which must not be ``None``."""
is_probing = ContextVar("is_probing", default=False)
"""While this is set, a call tries each node only once."""
timeout_max = ContextVar("timeout_max", default=math.inf)
"""Lowers the timeout of calls, in seconds."""
_encode_json = json.JSONEncoder(ensure_ascii=False, allow_nan=False).encode


@dataclass(slots=True)
class Call[T = Any]:
    """A request to the API, whose response body has the type ``T``."""

    method: str
    path: str
    body: Mapping[str, Any] | None = field(default=None, repr=False)
    bearer: str | None = field(default=None, repr=False)
    """A session token to send instead of the API key."""
    is_write: bool = False
    """Writes carry an ``Idempotency-Key``, so a retried write is applied only once."""
    may_wait: bool = False
    """The node may delay its response deliberately, so an attempt may use half of the remaining time."""


def run[T](steps: Steps[T]) -> T:
    """Runs a coroutine that only makes blocking calls and therefore never suspends."""
    try:
        steps.send(None)
    except StopIteration as done:
        return done.value  # type: ignore[no-any-return]
    steps.close()
    raise RuntimeError("this operation requires an event loop")


def start(user_id: str | None, options: Mapping[str, Any]) -> Call[SessionAnswer]:
    check_id_token(options)
    check_selector(options, LOGIN_CRITERIA)
    body = dict(options) if user_id is None else {"user_id": user_id, **options}
    return Call("POST", "/v1/sessions", body, is_write=True)


def check_id_token(options: Mapping[str, Any]) -> None:
    """Raises unless the ID token is omitted or a non-empty string. Given ``None``, a node would not link the login."""
    if "id_token" not in options:
        return
    advice = "pass the ID token as the string that the identity provider sent, or omit it"
    if not isinstance(options["id_token"], str):
        raise TypeError(f"id_token is of type {type(options['id_token']).__name__}; {advice}")
    if not options["id_token"]:
        raise ValueError(f"id_token is empty; {advice}")


def authenticate(credential: Mapping[str, Any]) -> Call[SessionAnswer]:
    """Exchanges a credential for a JWT. This is a write only if it extends the session."""
    is_write = credential.get("extend_seconds") is not None
    return Call("POST", "/v1/sessions/authenticate", credential, is_write=is_write)


def refresh(refresh_token: str) -> Call[SessionAnswer]:
    """Exchanges a refresh token for a JWT. It is safe to retry without an idempotency key."""
    return Call("POST", "/v1/sessions/refresh", {"refresh_token": refresh_token})


def get(session_id: str) -> Call[SessionAnswer]:
    return Call("GET", f"/v1/sessions/{_path_segment(session_id)}")


def list_page(user_id: str | OMITTED, options: Mapping[str, Any], cursor: str | None) -> Call:
    query = {**options} if user_id is OMITTED else {"user_id": user_id, **options}
    status = query.pop("status", "active")
    check_selector(query)
    if query.keys() == {"user_id"}:
        path, query = f"/v1/users/{_path_segment(query['user_id'])}/sessions", {"status": status}
    elif status == "active":
        path = "/v1/sessions"
    else:
        raise TypeError("status requires a user ID and no other conditions")
    query |= {"limit": PAGE_LIMIT} if cursor is None else {"limit": PAGE_LIMIT, "cursor": cursor}
    return Call("GET", f"{path}?{urlencode(query)}")


def change(session_id: str, changes: Mapping[str, Any]) -> Call[SessionAnswer]:
    may_wait = changes.get("confirm") == "everywhere"
    return Call("PATCH", f"/v1/sessions/{_path_segment(session_id)}", changes, is_write=True, may_wait=may_wait)


def operation[T](action: str, body: Mapping[str, Any]) -> Call[T]:
    """Revokes or changes sessions."""
    check_selector(body)
    may_wait = body.get("confirm") == "everywhere" or "tag" in body or "provider" in body
    return Call("POST", f"/v1/sessions/{action}", body, is_write=True, may_wait=may_wait)


def check_selector(fields: Mapping[str, Any], criteria: tuple[str, ...] = CRITERIA) -> None:
    """Raises if a criterion has no value, as after a failed lookup. Ignoring it would select more sessions."""
    for name in filter(fields.__contains__, criteria):
        if fields[name] is None:
            raise TypeError(f"{name} is None; pass a value, or omit it to select sessions regardless of it")
        if fields[name] == "":
            raise ValueError(f"{name} is empty; pass a value, or omit it to select sessions regardless of it")


def _path_segment(text: str) -> str:
    """Escapes a path segment, including dots, so that ``..`` is not normalized away."""
    return quote(text, safe="").replace(".", "%2E")


def custom_call(method: str, path: str, body: Mapping[str, Any] | None, bearer: str | None) -> Call:
    """A call to a route that has no dedicated method."""
    if not path.startswith("/"):
        raise ValueError("path must begin with /")
    path = quote(path, safe="!$%&'()*+,/:;=?@[]")
    is_write = method.upper() not in ("GET", "HEAD") and path != "/v1/sessions/data/read"
    return Call(method.upper(), path, body, bearer, is_write=is_write)


class PreparedCall:
    """A call with everything that its attempts share, taken from the caller's context."""

    def __init__(self, call: Call, settings: Settings) -> None:
        if call.bearer is not None and not re.fullmatch("[!-~]+", call.bearer):
            raise LoginRequired("the session token contains invalid characters", code="token_invalid", status=401)
        self.call = call
        self.body = None if call.body is None else _encode_json(call.body).encode()
        self.scope = current_scope() if call.is_write else None
        self.headers = trace_headers()
        if call.is_write:
            self.headers["Idempotency-Key"] = secrets.token_hex(16)
        if self.scope is not None:
            self.headers["Curfew-Request"] = self.scope.id
            self.scope.write_count += 1
            self.scope.has_revoked |= call.method == "DELETE" or call.path.endswith(("/revoke", "/end"))
        self.seconds = min(settings.timeout, timeout_max.get())
        self.deadline = time.monotonic() + self.seconds
        self.is_probe = is_probing.get()

    def read(self, response: Response, nodes: Nodes) -> Any:
        """Returns the body of a successful response, or otherwise the corresponding error."""
        result, position = parse_response(response), response.headers.get("curfew-position")
        is_final = not (isinstance(result, CurfewError) and is_retryable(result))
        if is_final and position and position != nodes.position and _is_later(position, nodes.position):
            nodes.position = position
        return result


def _is_later(position: str, known: str | None) -> bool:
    """Whether a ``<cluster>.<index>`` position is later than ``known`` or from a different cluster."""
    cluster, _, index = position.partition(".")
    known_cluster, _, known_index = (known or "").partition(".")
    return cluster != known_cluster or (len(index), index) > (len(known_index), known_index)


def is_retryable(error: CurfewError) -> bool:
    return error.status in RETRYABLE_STATUSES or error.code == "position_ahead"


class Nodes:
    """Sends a client's calls, and keeps its failover order and its latest known log position."""

    def __init__(self, settings: Settings, sender_class: type[Sender | AsyncSender]) -> None:
        self.settings, self.order, credentials = settings, settings.nodes, Credentials(settings)
        self.sender: Any = sender_class(credentials.ssl_context, credentials.ca)
        self._api_key = credentials.api_key
        self.position: str | None = None
        """The position of the last write. Reads send it to get read-your-writes consistency on any node."""

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def _exchange(self, request: Request) -> Response:
        return await self.sender.send(request)  # type: ignore[no-any-return]

    async def send(self, prepared: PreparedCall) -> Any:
        """Tries a call on each node in turn until the timeout expires, and returns the response body."""
        call, seconds, deadline = prepared.call, prepared.seconds, prepared.deadline
        if _process.fake_cluster is not None:
            return _process.fake_cluster.answer(call, prepared.body, self.settings.audience)
        if self.settings.api_key == STAND_IN_KEY:
            raise key_is_missing()
        rounds, progress, first_reason = 0, -1, ""
        while True:
            errors: list[CurfewError] = []
            for index, node in enumerate(self.order):
                if (remaining := deadline - time.monotonic()) <= 0:
                    break
                untried = len(self.order) - index
                share = remaining / min(untried, 2) if call.may_wait else min(remaining / untried, ATTEMPT_SECONDS_MAX)
                try:
                    response = await self._send_in_order(prepared, node, share)
                except NodeError as error:
                    first_reason = first_reason or str(error)
                    # The deadline can cut the last attempt short, and that timeout must not hide a certificate error.
                    suffix = "" if str(error) == first_reason else f"; on the first attempt: {first_reason}"
                    self._try_last(node)
                    errors.append(_no_response_error(f"{error}{suffix}"))
                    continue
                if not isinstance(result := prepared.read(response, self), CurfewError):
                    return result
                if (handled := _problem_field(response, "in_progress").get("sessions", -1)) > progress:
                    rounds, progress, deadline = 0, handled, time.monotonic() + seconds
                    errors = [Unavailable(str(result), code=result.code, status=result.status)]
                    break
                if result.code == "position_ahead":
                    self.position = None  # The cluster was restored from a backup.
                elif is_retryable(result):
                    self._try_last(node)
                else:
                    raise result
                errors.append(result)
            pause = random.uniform(0.5, 1) * min(PAUSE_MIN_SECONDS * 2**rounds, PAUSE_MAX_SECONDS)
            pause = max(pause, min((error.retry_after or 0 for error in errors), default=0))
            if not errors or prepared.is_probe or time.monotonic() + pause >= deadline:
                raise errors[-1] if errors else _no_response_error(f"the timeout of {seconds:g} s expired")
            await self.sleep(pause)
            rounds += 1

    def _try_last(self, url: str) -> None:
        self.order = (*(node for node in self.order if node != url), url)

    async def _send_in_order(self, prepared: PreparedCall, node: str, seconds: float) -> Response:
        """Resends a write that overlapped an operation, unless a revocation followed the start of the request.

        The headers that it adds also apply to later attempts.
        """
        retries, headers, scope = 0, prepared.headers, prepared.scope
        while True:
            sent_ms = scope.age_ms() if scope else 0
            response = await self._authorize(prepared, node, seconds)
            if scope is None or not (operation := _problem_field(response, "superseded_by")):
                return response
            # The node measured the operation's age at some time between the two readings.
            age_ms, received_ms = operation["age_ms"], scope.age_ms()
            if age_ms > received_ms and headers.get("Curfew-After") != operation["position"]:
                headers["Curfew-After"] = operation["position"]
            elif age_ms > sent_ms and retries < OVERLAP_RETRIES_MAX:
                retries += 1
            elif operation.get("kind") == "change" and "Curfew-Started" not in headers:
                headers["Curfew-Started"] = str(math.floor(operation["at_ms"] + age_ms - received_ms))
            else:
                return response

    async def _authorize(self, prepared: PreparedCall, node: str, seconds: float) -> Response:
        """Sends a request, and repeats it if the API key was rejected and its file contains a new one."""
        call, key = prepared.call, self._api_key.value
        headers = {"Accept": "application/json", "Authorization": f"Bearer {call.bearer or key}", **prepared.headers}
        if prepared.body is not None:
            headers["Content-Type"] = "application/json"
        if self.position and not call.is_write:
            headers["Curfew-Position"] = self.position
        response = await self._exchange(Request(call.method, node, call.path, headers, prepared.body, seconds))
        may_be_rejected = call.bearer is None and response.status in (401, 403)
        if may_be_rejected and isinstance(parse_response(response), ApiKeyRefused) and self._api_key.reload(key):
            return await self._authorize(prepared, node, seconds)
        return response


def _problem_field(response: Response, name: str) -> dict[str, Any]:
    if response.status >= 400:
        with contextlib.suppress(ValueError, LookupError, TypeError):
            return dict(response.json()[name])
    return {}


def parse_response(response: Response) -> Any:
    """Returns the body of a successful response, or otherwise the corresponding error."""
    body = response.json()
    if 200 <= response.status < 300 and (body is not None or response.status == 204):
        return body
    return error_from_response(response, body if isinstance(body, dict) else {})


def _no_response_error(reason: str) -> Unavailable:
    return Unavailable(f"no node responded: {reason}", code="no_answer")


def error_from_response(response: Response, problem: dict[str, Any]) -> CurfewError:
    status, retry_after = response.status, response.headers.get("retry-after") or ""
    code = str(problem.get("code", "unexpected_response"))
    error_class: type[CurfewError]
    if status in RETRYABLE_STATUSES or status == 429 or status < 300:
        error_class = Unavailable
    elif code in API_KEY_ERROR_CODES:
        error_class = ApiKeyRefused
    elif code == "reauthentication_required":
        error_class = StepUpRequired
    elif status == 401 and code != "unexpected_response":
        error_class = LoginRequired
    else:
        error_class = RequestRefused
    error = error_class(
        str(problem.get("detail") or f"a node returned status {status} with a body that is not a Curfew response"),
        code=code,
        status=status,
        request_id=problem.get("request_id") or response.headers.get("x-request-id"),
        retry_after=float(retry_after) if re.fullmatch("[0-9]{1,6}", retry_after) else None,
    )
    error.is_replaced = problem.get("replaced")
    if isinstance(ended := problem.get("ended"), dict):
        error.end_reason = EndReason(code, *map(ended.get, EndReason._fields[1:]))
    return error
