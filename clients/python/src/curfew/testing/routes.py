"""Internal. The HTTP API routes that the fake cluster implements."""

import base64
import contextlib
import json
import math
import re
import secrets
import time
from typing import Any, NamedTuple
from urllib.parse import parse_qsl, unquote

from .._calls import LOGIN_CRITERIA, Call, check_id_token, check_selector, error_from_response
from .._http import Response
from .._verifier.feed import Feed
from .._verifier.messages import SESSION_ID
from ..errors import CurfewError, Unavailable
from ..settings import Settings
from ..web.cookie import is_refresh_token
from ..web.data import encode_value
from ..web.guard import Guard
from ..web.identity import REPLACED
from ..web.memory import parse_time
from ..web.responses import StepUpNeeded
from ._browsers import Browsers
from ._operations import Operations, matches
from .feeds import ISSUER, confirmation
from .rotation import TokenReused
from .store import EVICTED, SESSION_TTL_SECONDS, Record, Store, default_audience, timestamp

RESERVED_CLAIMS = re.compile(
    "acr|act|amr|aud|auth_time|azp|client_id|cnf|curfew_acr_times|curfew_change|curfew_tags|events|exp|iat|iss|jti|"
    "may_act|nbf|rev|sid|status|sub|sub_id"
)
UNSUPPORTED_FIELDS = frozenset({"application", "audience", "provider"})
"""Fields that nodes accept. This list only tells them apart from misspellings."""
IMPERSONATION_TTL_SECONDS = 3600
_LIMITS = frozenset({"idle_timeout_seconds", "max_age_seconds"})
TAGS_MAX = 16
TAG_MAX_BYTES = 128
ANONYMOUS_TTL_SECONDS = 14 * 86400
DATA_MAX_BYTES = 65_536
OBJECT_MAX_BYTES = 4096
TEXT_MAX_BYTES = 255
TOKEN_MIN_LENGTH = 20
PAGE_SIZE = 100


class RouteRequest(NamedTuple):
    """A request to a route."""

    name: str
    """The session or user in the path."""
    members: dict[str, Any]
    """The body fields and query parameters."""
    bearer: str | None
    audience: str
    body: bytes = b""


class Routes:
    """Handles calls from all clients."""

    def __init__(self) -> None:
        self.store = Store()
        self._browsers = Browsers(self.store)
        self._operations = Operations()

    def answer(self, call: Call, body: bytes | None, audience: str) -> Any:
        """Returns the response body, or raises the error that a client would."""
        if not self.store.feeds.is_available:
            raise Unavailable("no node responded: the fake cluster is unavailable", code="no_answer")
        path, _, query = call.path.partition("?")
        sent = None if call.method == "PUT" else body  # The body of a PUT is the session's data.
        raw_fields = dict(parse_qsl(query, keep_blank_values=True)) | json.loads(sent or b"{}")
        fields = {name: value for name, value in raw_fields.items() if value is not None or name in LOGIN_CRITERIA}
        for pattern, (route, implemented) in _ROUTES.items():
            if match := re.fullmatch(pattern, f"{call.method} {path}"):
                name = unquote("".join(match.groups()))
                if route in (Routes._revoke, Routes._change_sessions, Routes._list):
                    _check_selector({"session_id": name} if call.method == "DELETE" else raw_fields)
                _validate_fields(fields, implemented)
                with self.store.lock:
                    response = route(self, RouteRequest(name, fields, call.bearer, audience, body or b""))
                return {**response, "confirmed": confirmation()} if fields.get("confirm") == "everywhere" else response
        raise _unsupported_error(f"{call.method} {path}")

    def open_feed(self, settings: Settings) -> Feed:
        """Returns the feed for a new verifier."""
        return self.store.feeds.open(settings)

    def start_session(self, members: dict[str, Any], audience: str | None) -> Record:
        """Validates the fields and stores the session."""
        _validate_fields(members, _LOGIN_FIELDS)
        check_id_token(members)
        check_selector(members, LOGIN_CRITERIA)
        if "id_token" in members and "user_id" not in members:
            raise _invalid_field("id_token is for a login; send it with user_id")
        ttl_seconds = _lifetime(members, "ttl_seconds") or SESSION_TTL_SECONDS
        if not isinstance(members.get("user_id", "a visitor"), str):
            raise _invalid_field("user_id must be a string")
        if not _is_text(members.get("user_id", "a visitor"), TEXT_MAX_BYTES):
            raise _problem(400, "user_id_invalid", "user_id is empty, is too long, or contains control characters")
        if members.get("provisional") and members.keys() & {"factors", "claims", "rotation", "actor"}:
            raise _invalid_field("provisional excludes factors, claims, rotation, and actor")
        _check_objects(members)
        if members.get("rotation") and ("user_id" not in members or members.keys() & {"actor", "session_token"}):
            raise _invalid_field("rotation requires user_id and excludes actor and session_token")
        if (inherits := members.get("inherit_data")) and "replaces_token" not in members:
            raise _invalid_field("inherit_data requires replaces_token")
        browser_id = members.get("browser_id")
        may_combine = inherits or browser_id or "replaces_token" not in members
        if "visitor_token" in members and not ("user_id" in members and may_combine):
            raise _invalid_field("visitor_token requires user_id, and inherit_data with replaces_token")
        limit = members.get("sessions_per_user_max")
        if limit is not None and ("user_id" not in members or "actor" in members):
            raise _invalid_field("sessions_per_user_max requires user_id and excludes actor")
        limit_tag = members.get("sessions_per_user_tag")
        if limit_tag is not None and limit_tag not in members.get("tags", ()):
            raise _invalid_field("sessions_per_user_tag must be in tags")
        if not re.fullmatch("[A-Za-z0-9+/_=-]*", members.get("data", "")):
            raise _invalid_field("data must be Base64")
        data = base64.b64decode(members.get("data", "") + "==")  # Nodes don't require padding.
        if len(data) > DATA_MAX_BYTES:
            raise _problem(400, "session_data_too_large", "data exceeds session_data_max_bytes")
        if "user_id" not in members and not browser_id:
            ttl_seconds = min(ttl_seconds, ANONYMOUS_TTL_SECONDS)
        if "actor" in members:
            ttl_seconds = min(ttl_seconds, IMPERSONATION_TTL_SECONDS)
        self._release_token(members.get("session_token"))
        now = timestamp()
        session = {
            "session_id": f"ses_{secrets.token_urlsafe(16)}",
            "user_id": members.get("user_id"),
            "started_at": now,
            "expires_at": timestamp(ttl_seconds, now),
            "attributes": members.get("attributes", {}),
            "factors": [_factor(factor) for factor in members.get("factors", ())],
            "claims": members.get("claims", {}),
            "audience": members.get("audience", [audience or default_audience()]),
            "version": 1,
            "rotation": bool(members.get("rotation")),
        }
        if members.get("provisional"):
            session["provisional_user_id"] = members["user_id"]
        if actor := members.get("actor"):
            staff = self._find_active_session(actor).session
            if not actor.get("reason") or session["factors"]:
                raise _invalid_field("actor requires a reason and excludes factors")
            session["actor"] = {"reason": actor["reason"], **{name: staff[name] for name in ("user_id", "session_id")}}
        if "user_id" not in members and (members.get("tags") or "max_age_seconds" in members):
            raise _invalid_field("tags and max_age_seconds require user_id")
        _set_tags(session, members)
        if "user_id" in members:
            members = self._include_changes(session, members)
            session["claims"] = members["claims"]
        record = Record(session, self.store.index, "audience" in members, members.get("idle_timeout_seconds"))
        record.browser_id = browser_id
        self._replace_sessions(members, record, data)
        record.rev = self.store.index
        record.issue_token(members.get("session_token"))
        record.touch()
        record.ttl_ends_at = session["expires_at"]
        record.apply_limits(members)
        self.store.records[session["session_id"]] = record
        if limit is not None:
            selector = {"user_id": members["user_id"], **({"tag": limit_tag} if limit_tag else {})}
            active = [other for other in self._select(selector) if other.is_active]
            counted = [other for other in active if other.is_provisional == record.is_provisional]
            self.store.end([other for other in counted if "actor" not in other.session][:-limit], EVICTED)
        return record

    def _include_changes(self, session: dict[str, Any], fields: dict[str, Any]) -> dict[str, Any]:
        """Returns a write's fields with the session's resulting claims and limits, after any overlapping changes."""
        fields = {**fields, "claims": session["claims"]}
        for change in self._operations.overlapping_changes(session):
            fields["claims"] = _merge_patch(fields["claims"], change.get("claims", {}))
            fields |= {name: min(change[name], fields.get(name, math.inf)) for name in change.keys() & _LIMITS}
        return _check_objects(fields)

    def _replace_sessions(self, members: dict[str, Any], record: Record, data: bytes) -> None:
        """Gives a new session its data, and then ends the sessions that it replaces."""
        session = record.session
        browser_id, token = members.get("browser_id"), members.get("replaces_token")
        previous = self.store.find({"session_token": token})
        presented = previous if previous and previous.is_active else None
        visitor = self.store.find({"session_token": members.get("visitor_token")})
        visitor = visitor if visitor and visitor.is_active and visitor.session["user_id"] is None else None
        replaced, source = self._browsers.enter(browser_id, session, has_active_token=presented is not None)
        if browser_id:
            source = presented or visitor or source
        else:
            source = visitor or (presented if members.get("inherit_data") else None)
        is_own = source and source.session["user_id"] in (None, session["user_id"]) and "actor" not in source.session
        if source and is_own and (members.get("inherit_data") or "data" not in members):
            record.data, record.data_version = source.data, min(source.data_version, 1)
        elif "data" in members:
            record.data, record.data_version = data, 1
        if "data_changes" in members:
            record.data, record.data_version = _apply_key_changes(record.data, members["data_changes"]), 1
        for other in filter(None, (visitor, *replaced)):
            if other.session["user_id"] is None:
                self.store.records.pop(other.session["session_id"], None)
        self.store.end([previous] if previous else self.store.find_by_replaced_token(token or ""), REPLACED)
        self.store.end([other for other in replaced if other.session["user_id"] is not None], REPLACED)

    def _start(self, request: RouteRequest) -> Any:
        record = self.start_session(request.members, request.audience)
        return {**self._with_jwt(record, request), **record.token_field()}

    def _refresh(self, request: RouteRequest) -> Any:
        token = request.members.get("refresh_token")
        if not is_refresh_token(token):
            raise _problem(401, "token_invalid", "the refresh token is malformed")
        record = _require_active(self._find_session({"session_token": token}, 401))
        try:
            successor = record.rotation and record.rotation.refresh(token)
        except TokenReused:
            self.store.end([record], "refresh token reused")
            detail = "the refresh token was reused, so the session was revoked"
            raise _problem(401, "refresh_token_reused", detail) from None
        record.touch()
        return {**self._with_jwt(record, request), **({"refresh_token": successor} if successor else {})}

    def _authenticate(self, request: RouteRequest) -> Any:
        fields = request.members
        record = self._find_presented_session(fields)
        if record.rotation:
            self._require_current(record, fields["session_jwt"])
        guard = Guard(fields.get("required_acr"), fields.get("max_factor_age_seconds"))
        if not guard.is_met_by(record.login_claims(), time.time):
            raise StepUpNeeded(*guard, record.login_claims())
        if fields.get("touch") is not False:
            record.touch()
        record.ttl_ends_at = max(record.ttl_ends_at, timestamp(_lifetime(fields, "extend_seconds") or 0))
        record.apply_limits({})
        response = self._with_jwt(record, request, fields["session_jwt"] if record.rotation else None)
        if fields.get("with_data") and record.data_version:
            response.update(data=base64.b64encode(record.data).decode(), data_version=record.data_version)
        return response

    def _require_current(self, record: Record, jwt: str) -> None:
        """A rotating session's JWT is validated but never renewed."""
        claims = self.store.feeds.read(jwt) or {}
        if claims["exp"] <= time.time():
            raise _problem(401, "jwt_too_old_to_refresh", "the JWT has expired; use the refresh token")
        if claims.get("curfew_change", 0) < record.change:
            raise _problem(401, "session_changed", "the session has changed; use the refresh token")

    def _get(self, request: RouteRequest) -> Any:
        return {"session": self._find_session({"session_id": request.name}).to_json()}

    def _list(self, request: RouteRequest) -> Any:
        fields = request.members
        records = self._select({**fields, "user_id": request.name} if request.name else fields)
        # The cursor is the position of the next page's first session among the selected ones, including ended ones.
        listed = [(at, each) for at, each in enumerate(records) if each.is_active or fields.get("status") == "all"]
        rest = [(at, each) for at, each in listed if at >= int(fields.get("cursor", 0))]
        limit = int(fields.get("limit", PAGE_SIZE))
        cursor = str(rest[limit][0]) if len(rest) > limit else None
        return {"sessions": [each.to_json() for _, each in rest[:limit]], "next_cursor": cursor}

    def _select(self, selector: dict[str, Any]) -> list[Record]:
        if selector.keys().isdisjoint({"user_id", "tag"}):
            raise _invalid_field("specify user_id or tag")
        if not all(isinstance(selector.get(name, ""), str) for name in ("user_id", "tag")):
            raise _invalid_field("user_id and tag must be strings")
        exempt = self.store.records.get(selector.get("except_session_id", ""))
        return [each for each in self.store.records.values() if each is not exempt and matches(selector, each.session)]

    def _change(self, request: RouteRequest) -> Any:
        fields = request.members
        record = self._find_updatable_session(request.name)
        self._require_current_token(record, fields.get("replaces_jwt"))
        if fields.get("replace_claims") and not fields.keys() >= {"tags", "claims"}:
            raise _invalid_field("replace_claims requires tags and claims")
        if fields.keys() & {"claims", "tags"}:
            updated = {**record.session, **fields, "claims": _updated_claims(record, fields)}
            fields = {**self._include_changes(updated, fields), "replace_claims": True}
        elif "add_factor" in fields:
            self._operations.overlapping_changes(record.session)
        token = self._update(record, fields)
        self._find_updatable_session(request.name)
        return self._with_jwt(record, request) if "replaces_jwt" in fields else {"session": record.to_json(), **token}

    def _change_sessions(self, request: RouteRequest) -> Any:
        fields = request.members
        if fields.keys().isdisjoint({"claims", *_LIMITS}):
            raise _invalid_field("specify claims, idle_timeout_seconds, or max_age_seconds")
        records = [record for record in self._select(fields) if record.is_active]
        if fields.get("dry_run"):
            return {**self.store.end([], None), "changed": len(records), "dry_run": True}
        for record in records:
            _check_objects({"claims": _updated_claims(record, fields)})
        self._operations.record(fields, is_revocation=False)
        for record in records:
            self._update(record, {**fields, "apply": "now"})
        changed = sum(record.is_active for record in records)
        return {**self.store.end([], None), "changed": changed, "revoked": len(records) - changed}

    def _update(self, record: Record, fields: dict[str, Any]) -> dict[str, str]:
        """Returns the response field with the new token, if there is one."""
        must_apply_now = bool(fields.keys() & {"tags", *_LIMITS})
        if must_apply_now and fields.get("apply") == "next_jwt":
            raise _invalid_field("tags and limits always apply now")
        session = record.session
        previous_claims = session["claims"]
        attributes = _merge_patch(session["attributes"], fields.get("attributes", {}))
        session |= _check_objects({"claims": _updated_claims(record, fields), "attributes": attributes})
        session["version"] += 1
        _set_tags(session, fields)
        if "add_factor" in fields:
            session["factors"].append(_factor(fields["add_factor"]))
        record.apply_limits(fields)
        is_now = must_apply_now or previous_claims != session["claims"] or fields.get("confirm") == "everywhere"
        if not record.is_active:
            self.store.revoke(record, "the session was already past its new limit")
        elif "add_factor" in fields:
            return self.store.replace_token(record)
        elif fields.get("apply", "now" if is_now else "next_jwt") == "now":
            self.store.invalidate_jwts(record)
        return {}

    def _get_data(self, request: RouteRequest) -> Any:
        record = self._find_session({"session_id": request.name})
        if not (record.is_active and record.data):
            raise _problem(404, "data_not_found", "the session has no data")
        return json.loads(record.data)

    def _put_data(self, request: RouteRequest) -> None:
        _check_size(request.body)
        record = self._find_updatable_session(request.name)
        record.data = request.body
        record.data_version += 1

    def _read_keys(self, request: RouteRequest) -> Any:
        fields = request.members
        record = self._find_presented_session(fields)
        if fields.get("touch") is not False:
            record.touch()
        session = record.to_json()
        return {
            **{name: session[name] for name in session.keys() & {"session_id", "provisional_user_id"}},
            **{name: value for name, value in session["attributes"].items() if name == "cookie_lifetime"},
            "expires_in_seconds": math.ceil(parse_time(session["expires_at"]) - time.time()),
            "values": _parse_entries(record.data),
        }

    def _change_keys(self, request: RouteRequest) -> None:
        fields = request.members
        browser_id = fields.get("browser_id")
        record = self._find_active_session(fields) if _has_credential(fields) else self._browsers.anonymous(browser_id)
        self._browsers.check(browser_id)
        entries = _parse_entries(record.data if record else b"")
        if any(entries.get(key) != value for key, value in fields.get("expect", {}).items()):
            raise _problem(412, "version_mismatch", "a key has changed")
        if record is not None:
            record.data = _apply_key_changes(record.data, fields)
            record.data_version += 1
            if record.session["user_id"] is None:
                record.touch()
        elif fields.get("set"):
            anonymous = {"browser_id": browser_id, "idle_timeout_seconds": ANONYMOUS_TTL_SECONDS}
            self.start_session({**anonymous, "data_changes": {"set": fields["set"]}}, request.audience)

    def _revoke(self, request: RouteRequest) -> Any:
        fields = request.members
        is_operation = "user_id" in fields or "tag" in fields
        if "issued_before" in fields and not is_operation:
            raise _unsupported_error("issued_before without user_id or tag")
        if "except_session_id" in fields and not is_operation:
            raise _invalid_field("except_session_id requires user_id or tag")
        if len(fields.get("reason", "").encode()) > TEXT_MAX_BYTES or "." not in fields.get("session_jwt", "."):
            raise _invalid_field("reason is too long, or session_jwt is not a JWT")
        has_session = request.name or _has_credential(fields) or fields.keys() & {"session_id", "browser_id"}
        if is_operation == bool(has_session):
            raise _invalid_field("specify either one session, or user_id or tag")
        if is_operation:
            records = self._select(fields)
        else:
            record = self.store.find({"session_id": request.name, **fields})
            records = [record] if record else self.store.find_by_replaced_token(fields.get("session_token", ""))
        if "browser_id" in fields:
            records = self._browsers.log_out(fields["browser_id"], records)
        if fields.get("dry_run"):
            return {**self.store.end([], None), "revoked": sum(record.is_active for record in records), "dry_run": True}
        token = {}
        if fields.get("replace_token"):
            kept = self._find_updatable_session(fields.get("except_session_id", ""))
            if kept.session["user_id"] != fields.get("user_id"):
                raise _invalid_field("replace_token requires the user_id of the kept session")
            self._operations.overlapping_changes(kept.session)
            token = self.store.replace_token(kept)
        if is_operation:
            self._operations.record(fields, is_revocation=True)
        return {**self.store.end(records, fields.get("reason")), **token}

    def _release_token(self, custom_token: str | None) -> None:
        """Makes an ended session's token available again."""
        if holder := self.store.find({"session_token": custom_token}):
            if holder.is_active:
                raise _problem(409, "session_token_taken", "an active session has this token")
            holder.issue_token()

    def _explain(self, request: RouteRequest) -> Any:
        session = self._find_session(request.members).to_json()
        fields = {name: session[name] for name in ("session_id", "user_id", "status", "revoked") if name in session}
        return {**fields, "clock": {"now": timestamp()}}

    def _devices(self, request: RouteRequest) -> Any:
        records = self._devices_of(request)[: int(request.members.get("limit", PAGE_SIZE))]
        return {"devices": [_device(record.session, is_current=record is records[0]) for record in records]}

    def _end_devices(self, request: RouteRequest) -> Any:
        fields, records, reason = request.members, self._devices_of(request), "ended by the user"
        if bool(fields.get("others")) == ("session_id" in fields):
            raise _invalid_field("send either session_id, or others set to true")
        if "session_id" in fields:
            return self.store.end([each for each in records if each is self.store.find(fields)], reason)
        selector = {"user_id": records[0].session["user_id"], "except_session_id": records[0].session["session_id"]}
        return self._revoke(request._replace(members={**fields, **selector, "reason": reason}))

    def _devices_of(self, request: RouteRequest) -> list[Record]:
        """Returns the caller's session, and then the user's others, newest first."""
        current = self._find_active_session({"session_token": request.bearer})
        if current.is_provisional:
            raise _problem(401, "session_not_found", "there is no such session")
        records = reversed(self.store.of_user(current.session["user_id"]))
        return [current, *(record for record in records if record.is_active and record is not current)]

    def _with_jwt(self, record: Record, request: RouteRequest, jwt: str | None = None) -> dict[str, Any]:
        if record.session["user_id"] is None or record.is_provisional:
            return {"session": record.to_json() | {"user_id": None}}
        jwt = jwt or self.store.sign(record, request.audience)
        seconds = (self.store.feeds.read(jwt) or {})["exp"] - parse_time(timestamp())
        return {"session": record.to_json(), "session_jwt": jwt, "jwt_expires_at": timestamp(seconds)}

    def _find_session(self, credential: dict[str, Any], status: int = 404) -> Record:
        record = self.store.find(credential)
        if record is None:
            code = "token_invalid" if "session_jwt" in credential else "session_not_found"
            replaced = self.store.find_by_replaced_token(credential.get("session_token") or "")
            raise _problem(status, code, "there is no such session", replaced=any(each.is_active for each in replaced))
        return record

    def _find_updatable_session(self, session_id: str) -> Record:
        record = self._find_session({"session_id": session_id})
        if not record.is_active:
            raise _problem(409, "session_ended", "the session has ended")
        return record

    def _find_presented_session(self, fields: dict[str, Any]) -> Record:
        """Returns the credential's session, or else the browser's anonymous session."""
        if not _has_credential(fields) and "browser_id" not in fields:
            raise _invalid_field("send session_token, session_jwt, or browser_id")
        anonymous = None if _has_credential(fields) else self._browsers.anonymous(fields.get("browser_id"))
        return anonymous or self._find_active_session(fields)

    def _find_active_session(self, credential: dict[str, Any]) -> Record:
        token = credential.get("session_token")
        if token is not None and (is_refresh_token(token) or len(token) < TOKEN_MIN_LENGTH):
            raise _problem(401, "token_invalid", "the session token is malformed, or is a refresh token")
        record = _require_active(self._find_session(credential, 401))
        self._require_current_token(record, credential.get("session_jwt"))
        return record

    def _require_current_token(self, record: Record, jwt: str | None) -> None:
        if jwt and (self.store.feeds.read(jwt) or {}).get("curfew_change", 0) < record.replaced_at:
            raise _problem(401, "session_not_found", "the session's token was replaced", replaced=True)


_CREDENTIAL = "session_token session_jwt"
_SELECTOR = "user_id tag issued_before except_session_id all_applications"
_LOGIN_FIELDS = """user_id provisional claims attributes tags factors audience ttl_seconds idle_timeout_seconds actor
    max_age_seconds cap_lifetimes rotation id_token session_token replaces_token visitor_token browser_id data
    data_changes inherit_data sessions_per_user_max sessions_per_user_tag"""
_AUTHENTICATE_FIELDS = f"""{_CREDENTIAL} browser_id consistency required_acr max_factor_age_seconds extend_seconds
    cap_lifetimes touch with_data"""
_REVOKE_FIELDS = f"{_CREDENTIAL} {_SELECTOR} session_id browser_id replace_token reason confirm dry_run consistency"
_CHANGE_FIELDS = "claims idle_timeout_seconds max_age_seconds confirm"
_SINGLE_CHANGE_FIELDS = f"{_CHANGE_FIELDS} replace_claims attributes tags add_factor apply replaces_jwt"
_NESTED_FIELDS = {
    "factors": "method at",
    "add_factor": "method at",
    "actor": f"{_CREDENTIAL} session_id reason",
    "data_changes": "clear remove set",
}
_ROUTES: dict[str, tuple[Any, str]] = {
    "POST /v1/sessions": (Routes._start, _LOGIN_FIELDS),
    "POST /v1/sessions/authenticate": (Routes._authenticate, _AUTHENTICATE_FIELDS),
    "POST /v1/sessions/data": (Routes._change_keys, f"{_CREDENTIAL} browser_id expect clear remove set"),
    "POST /v1/sessions/data/read": (Routes._read_keys, f"{_CREDENTIAL} browser_id touch"),
    "POST /v1/sessions/refresh": (Routes._refresh, "refresh_token"),
    "POST /v1/sessions/revoke": (Routes._revoke, _REVOKE_FIELDS),
    "POST /v1/sessions/change": (Routes._change_sessions, f"{_SELECTOR} {_CHANGE_FIELDS} dry_run"),
    "GET /v1/sessions": (Routes._list, "user_id tag issued_before except_session_id limit cursor consistency"),
    "POST /v1/sessions/explain": (Routes._explain, f"{_CREDENTIAL} session_id consistency"),
    "GET /v1/sessions/([^/]+)": (Routes._get, "consistency"),
    "PATCH /v1/sessions/([^/]+)": (Routes._change, _SINGLE_CHANGE_FIELDS),
    "GET /v1/sessions/([^/]+)/data": (Routes._get_data, "consistency"),
    "PUT /v1/sessions/([^/]+)/data": (Routes._put_data, ""),
    "DELETE /v1/sessions/([^/]+)": (Routes._revoke, "reason confirm"),
    "GET /v1/users/([^/]+)/sessions": (Routes._list, "status limit cursor consistency"),
    "GET /v1/devices": (Routes._devices, "limit consistency"),
    "POST /v1/devices/end": (Routes._end_devices, "session_id others replace_token"),
    "GET /.well-known/openid-configuration": (lambda *_: {"issuer": ISSUER}, ""),
}
"""Each route's handler, and the query parameters and body fields that it implements.

The fake refuses all others, because a test that relied on an ignored field could pass here and fail on a real node.
"""


def _require_active(record: Record) -> Record:
    if not record.is_active:
        replaced = record.session.get("revoked", {}).get("reason") == REPLACED
        code = f"session_{record.status}"
        raise _problem(401, code, "the session has ended", replaced=replaced, ended=record.ended())
    return record


def _has_credential(fields: dict[str, Any]) -> bool:
    return "session_token" in fields or "session_jwt" in fields


def _check_selector(fields: dict[str, Any]) -> None:
    try:
        check_selector(fields)
    except (TypeError, ValueError) as error:
        raise _invalid_field(str(error)) from None
    for name in fields.keys() & {"session_id", "except_session_id"}:
        if not SESSION_ID.fullmatch(str(fields[name])):
            raise _invalid_field(f"{name} is not a session ID")


def _check_size(data: bytes) -> bytes:
    if len(data) > DATA_MAX_BYTES:
        raise _problem(413, "body_too_large", "the body exceeds session_data_max_bytes")
    return data


def _check_objects(fields: dict[str, Any]) -> dict[str, Any]:
    for name in ("claims", "attributes"):
        if len(encode_value(fields.get(name)).encode()) > OBJECT_MAX_BYTES:
            raise _problem(400, f"{name}_too_large", f"{name} may have at most {OBJECT_MAX_BYTES} bytes as JSON")
    return fields


def _updated_claims(record: Record, fields: dict[str, Any]) -> Any:
    claims = fields.get("claims", {})
    return claims if fields.get("replace_claims") else _merge_patch(record.session["claims"], claims)


def _set_tags(session: dict[str, Any], fields: dict[str, Any]) -> None:
    if tags := fields.get("tags", session.get("tags")):
        session["tags"] = sorted(set(tags))
    else:
        session.pop("tags", None)


def _is_text(value: object, max_bytes: int = TAG_MAX_BYTES) -> bool:
    is_short = isinstance(value, str) and len(value.encode()) <= max_bytes
    return is_short and bool(re.fullmatch("[^\x00-\x1f\x7f-\x9f]+", str(value)))


def _lifetime(fields: dict[str, Any], name: str) -> int | None:
    if fields.get(name, 0) > SESSION_TTL_SECONDS and not fields.get("cap_lifetimes"):
        raise _problem(400, "above_policy_cap", f"{name} may be at most {SESSION_TTL_SECONDS}")
    return min(int(fields[name]), SESSION_TTL_SECONDS) if name in fields else None


def _apply_key_changes(data: bytes, changes: dict[str, Any]) -> bytes:
    entries = {} if changes.get("clear") else _parse_entries(data)
    kept = {key: text for key, text in entries.items() if key not in (changes.get("remove") or ())}
    return _check_size(encode_value(kept | (changes.get("set") or {})).encode())


def _parse_entries(data: bytes) -> dict[str, str]:
    with contextlib.suppress(ValueError):
        entries = json.loads(data or b"{}")
        if isinstance(entries, dict) and all(isinstance(text, str) for text in entries.values()):
            return entries
    raise _problem(409, "conflict", "the session's data is not a JSON object of strings")


def _validate_fields(fields: dict[str, Any], implemented: str) -> None:
    for name in sorted(fields.keys() - implemented.split()):
        if name in UNSUPPORTED_FIELDS:
            raise _unsupported_error(f"the field {name} in this request")
        raise _problem(400, "unknown_field", f"there is no field {name}")
    for name in fields.keys() & _NESTED_FIELDS:
        for nested in fields[name] if name == "factors" else [fields[name]]:
            _validate_fields(nested, _NESTED_FIELDS[name])
    if implemented == _NESTED_FIELDS["factors"] and not re.fullmatch("[!-~]{1,64}", fields.get("method", "")):
        raise _invalid_field("a factor's method must be 1 to 64 visible ASCII characters")
    if fields.get("dry_run") and fields.get("confirm") == "everywhere":
        raise _invalid_field("a dry run can't be confirmed everywhere")
    tags = fields.get("tags", [])
    if not (isinstance(tags, list) and all(map(_is_text, tags)) and len(set(tags)) <= TAGS_MAX):
        raise _invalid_field(f"tags must be at most {TAGS_MAX} strings of 1 to {TAG_MAX_BYTES} bytes")
    for name in fields.keys() & {*_LIMITS, "ttl_seconds", "extend_seconds", "sessions_per_user_max"}:
        if type(fields[name]) is not int or fields[name] < 1:
            raise _invalid_field(f"{name} must be at least 1")
    for name in filter(RESERVED_CLAIMS.fullmatch, fields.get("claims", ())):
        raise _invalid_field(f"claims.{name} is reserved: Curfew sets this claim; use another name")


def _unsupported_error(feature: str) -> NotImplementedError:
    return NotImplementedError(f"the fake cluster in curfew.testing does not support {feature}; test with a real node")


def _invalid_field(detail: str) -> CurfewError:
    return _problem(400, "invalid_field", detail)


def _problem(status: int, code: str, detail: str, **fields: object) -> CurfewError:
    return error_from_response(Response(status, {}, b""), {"code": code, "detail": detail, **fields})


def _factor(raw_fields: dict[str, str]) -> dict[str, str]:
    return {"method": raw_fields["method"], "at": raw_fields.get("at") or timestamp()}


def _merge_patch(old: Any, patch: Any) -> Any:
    """Applies an RFC 7396 merge patch."""
    if not isinstance(patch, dict):
        return patch
    old = old if isinstance(old, dict) else {}
    merged = {**old, **{name: _merge_patch(old.get(name), value) for name, value in patch.items()}}
    return {name: value for name, value in merged.items() if name not in patch or value is not None}


def _device(session: dict[str, Any], *, is_current: bool) -> dict[str, Any]:
    attributes = session["attributes"]
    return {
        **{name: session[name] for name in ("session_id", "started_at", "last_seen_at", "actor") if name in session},
        **{name: attributes.get(name) for name in ("place", "ip_address")},
        "device": attributes.get("user_agent"),
        "current": is_current,
    }
