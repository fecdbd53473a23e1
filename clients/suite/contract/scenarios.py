"""Sequences of calls. They assert nothing, because the real node's responses are the expected results.

A fake stops at the first valid call that it doesn't implement, so such calls come last in a scenario.
"""

import base64
import json
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any, NamedTuple

from .transcript import Recorder, Scenario

START = "POST /v1/sessions"
AUTHENTICATE = "POST /v1/sessions/authenticate"
REFRESH = "POST /v1/sessions/refresh"
REVOKE = "POST /v1/sessions/revoke"
CHANGE_MANY = "POST /v1/sessions/change"
EXPLAIN = "POST /v1/sessions/explain"
CHANGE_KEYS = "POST /v1/sessions/data"
READ_KEYS = "POST /v1/sessions/data/read"
GET = "GET /v1/sessions/{session_id}"
CHANGE = "PATCH /v1/sessions/{session_id}"
DELETE = "DELETE /v1/sessions/{session_id}"
PUT_DATA = "PUT /v1/sessions/{session_id}/data"
LIST = "GET /v1/sessions"
LIST_OF_USER = "GET /v1/users/{user_id}/sessions"
DEVICES = "GET /v1/devices"
END_DEVICES = "POST /v1/devices/end"
METADATA = "GET /.well-known/openid-configuration"

UNKNOWN_ID = "ses_" + "B" * 21 + "A"
HOUR = 3600
YEAR = 365 * 86_400
PASSWORD = {"method": "pwd"}
SCENARIOS: dict[str, Scenario] = {}


class Session(NamedTuple):
    id: str
    token: str
    jwt: str

    def credentials(self) -> list[dict[str, Any]]:
        return [{"session_token": self.token}, {"session_jwt": self.jwt}]


def scenario(function: Scenario) -> None:
    SCENARIOS[function.__name__] = function


def start(client: Recorder, **fields: Any) -> Session:
    started = client.call(START, **{"user_id": client.user, **fields})
    token = started.get("session_token") or started["refresh_token"]
    return Session(started["session"]["session_id"], token, started.get("session_jwt", ""))


def encode(value: object) -> str:
    return base64.b64encode(json.dumps(value).encode()).decode()


def from_now(seconds: int) -> str:
    return (datetime.now(UTC) + timedelta(seconds=seconds)).strftime("%Y-%m-%dT%H:%M:%SZ")


def log_in_with(cases: list[dict[str, Any]], client: Recorder) -> None:
    for fields in cases:
        client.call(START, **{"user_id": client.user, **fields})


METHODS = ["pwd,pwd", "pwd,otp", "pwd,totp", "pwd,hotp", "hwk,pin", "mfa", "otp,sms", "pwd,otp,pwd", "a:b/c"]
OBJECTS = [{"sub": "x"}, {"curfew_tags": "x"}, {"a": None, "b": {"c": None}}, {"a": "x" * 4096}]
LOGINS: dict[str, list[dict[str, Any]]] = {
    "user_ids": [{"user_id": user} for user in ("", "é" * 128, "x" * 255, "a\nb", " a ", None)],
    "lifetimes": [{"ttl_seconds": 0}, {"ttl_seconds": HOUR}, {"ttl_seconds": YEAR, "cap_lifetimes": True}],
    "excessive_lifetime": [{"ttl_seconds": 2 * YEAR}],
    "idle_timeouts": [{"idle_timeout_seconds": seconds} for seconds in (0, HOUR, YEAR)],
    "claims": [{"claims": value} for value in OBJECTS],
    "attributes": [{"attributes": value} for value in OBJECTS],
    "factors": [{"factors": [{"method": method} for method in methods.split(",")]} for methods in METHODS],
    "invalid_factors": [{"factors": [{"method": method}]} for method in ("", "a b", "é", "x" * 65)],
    "invalid_data": [{"data": "?"}, {"data": "AAAA" * 22_000}],
    "invalid_tags": [{"tags": tags} for tags in ([""], ["x" * 129], [str(number) for number in range(17)])],
    "tags_but_no_user": [{"user_id": None, "tags": ["a"]}],
    "audience": [{"audience": ["billing", "curfew"]}],
    "misspelled_field": [{"user": "ada"}],
}
SCENARIOS |= {f"login_with_{name}": partial(log_in_with, cases) for name, cases in LOGINS.items()}


@scenario
def custom_tokens(client: Recorder) -> None:
    token = f"custom-{client.user}"
    session = start(client, session_token=token)
    client.call(START, session_token=token)
    client.call(AUTHENTICATE, session_token=token)
    client.call(REVOKE, session_id=session.id)
    start(client, user_id=None, session_token=token)


@scenario
def factor_times(client: Recorder) -> None:
    session = start(client, factors=[{"method": "pwd", "at": from_now(-240)}], max_age_seconds=HOUR)
    changed = client.call(CHANGE, session_id=session.id, add_factor={"method": "otp", "at": from_now(-120)})
    client.call(AUTHENTICATE, session_token=changed["session_token"])


@scenario
def step_up(client: Recorder) -> None:
    session = start(client, factors=[PASSWORD])
    for method in ("otp", "pwd"):
        changed = client.call(CHANGE, session_id=session.id, add_factor={"method": method}, apply="now")
        client.call(AUTHENTICATE, session_token=changed["session_token"])
    for credential in session.credentials():
        client.call(AUTHENTICATE, **credential)
    client.call(REVOKE, session_token=session.token)


@scenario
def required_step_up(client: Recorder) -> None:
    token = start(client, factors=[{"method": "pwd", "at": from_now(-240)}]).token
    for acr in ("aal1", "aal2"):
        client.call(AUTHENTICATE, session_token=token, required_acr=acr)
    for seconds in (60, HOUR):
        client.call(AUTHENTICATE, session_token=token, max_factor_age_seconds=seconds)


@scenario
def extension(client: Recorder) -> None:
    session = start(client, ttl_seconds=HOUR)
    for seconds in (0, 60, 2 * HOUR, 2 * YEAR):
        client.call(AUTHENTICATE, session_jwt=session.jwt, extend_seconds=seconds, consistency="strict")
    client.call(AUTHENTICATE, session_token=session.token, extend_seconds=YEAR, cap_lifetimes=True)


@scenario
def changes(client: Recorder) -> None:
    session = start(client, claims={"a": {"b": 1}}, attributes={"theme": "dark", "language": "en"})
    client.call(CHANGE, session_id=session.id, attributes={"theme": None})
    for claims in ({"a": {"c": 2}}, {"a": None, "d": {"e": None}}, {"exp": 1}, {"f": "x" * 3000}, {"g": "x" * 3000}):
        client.call(CHANGE, session_id=session.id, claims=claims)
    client.call(CHANGE, session_id=session.id, claims={"f": None}, replaces_jwt=session.jwt)


@scenario
def invalidation_of_jwts(client: Recorder) -> None:
    cases: list[dict[str, Any]] = [
        {"claims": {"a": 1}},
        {"claims": {"a": 1}, "apply": "next_jwt"},
        {"attributes": {"a": 1}},
        {"attributes": {"a": 1}, "confirm": "everywhere"},
        {"apply": "now"},
    ]
    for change in cases:
        session = start(client)
        client.call(CHANGE, session_id=session.id, **change)
        client.call(AUTHENTICATE, session_token=session.token)


@scenario
def limits(client: Recorder) -> None:
    for route in (CHANGE, CHANGE_MANY):
        for name in ("idle_timeout_seconds", "max_age_seconds"):
            session = start(client)
            selector: Any = {"session_id": session.id} if route == CHANGE else {"user_id": client.user}
            for seconds in (0, 2 * HOUR, HOUR, 3 * HOUR):
                client.call(route, **{**selector, name: seconds})
            client.call(GET, session_id=session.id)
            client.call(REVOKE, session_id=session.id)


@scenario
def limits_that_end_sessions(client: Recorder) -> None:
    first, _ = (start(client, factors=[{"method": "pwd", "at": from_now(-240)}]) for _ in range(2))
    start(client)
    client.call(CHANGE, session_id=first.id, max_age_seconds=120)
    client.call(CHANGE_MANY, user_id=client.user, max_age_seconds=120)


@scenario
def revocation_of_one_session(client: Recorder) -> None:
    first, second, third = (start(client) for _ in range(3))
    client.call(REVOKE, session_jwt="junk")
    client.call(REVOKE, session_id="undefined")
    client.call(REVOKE, session_token=first.token, except_session_id=second.id)
    client.call(REVOKE, session_token=first.token, reason="x" * 256)
    client.call(REVOKE, session_id=first.id, reason="stolen")
    client.call(REVOKE, session_token=second.token, confirm="everywhere")
    client.call(REVOKE, session_jwt=third.jwt)
    for token in (first.token, "", "junk", "cft_" + "A" * 43):
        client.call(AUTHENTICATE, session_token=token)
    for session_id in (first.id, UNKNOWN_ID):
        client.call(GET, session_id=session_id)
        client.call(CHANGE, session_id=session_id, claims={"a": 1})
        client.call(PUT_DATA, session_id=session_id, a="1")
        client.call(REVOKE, session_id=session_id)


@scenario
def deletion(client: Recorder) -> None:
    client.call(DELETE, session_id=start(client).id, reason="stolen", confirm="everywhere")
    client.call(DELETE, session_id=UNKNOWN_ID)


def operate(route: str, fields: dict[str, Any], client: Recorder) -> None:
    kept = start(client, tags=[client.tag])
    start(client, tags=[client.tag])
    start(client)
    start(client, user_id=f"other-{client.user}", tags=[client.tag])
    if route != LIST:
        client.call(route, **fields, user_id=client.user, dry_run=True)
        client.call(route, **fields, tag=client.tag, dry_run=True)
        fields = {**fields, "confirm": "everywhere"}
        client.call(route, **fields, tag=client.tag, dry_run=True)
    client.call(route, **fields, user_id=client.user, tag=client.tag, except_session_id=kept.id)
    client.call(LIST, user_id=client.user)
    client.call(route, **fields, tag=client.tag, issued_before=from_now(-HOUR))


SCENARIOS["list_by_selector"] = partial(operate, LIST, {})
SCENARIOS["revocation_by_selector"] = partial(operate, REVOKE, {"all_applications": True})
SCENARIOS["change_by_selector"] = partial(operate, CHANGE_MANY, {"claims": {"a": 1}})


@scenario
def invalid_selectors(client: Recorder) -> None:
    start(client, tags=[client.tag], claims={"a": "x" * 3000})
    for name in ("user_id", "provider", "application", "issued_before", "except_session_id"):
        empty_criteria: list[dict[str, Any]] = [{name: None}, {name: ""}]
        for criterion in empty_criteria:
            client.call(REVOKE, tag=client.tag, **criterion)
            client.call(CHANGE_MANY, tag=client.tag, claims={"b": 1}, **criterion)
    client.call(CHANGE_MANY, tag=client.tag)
    client.call(CHANGE_MANY, tag=client.tag, claims={"b": "x" * 3000})


@scenario
def token_replacement(client: Recorder) -> None:
    kept, ended, _ = (start(client) for _ in range(3))
    client.call(REVOKE, session_id=ended.id)
    for exception in (ended, kept):
        client.call(REVOKE, user_id=client.user, except_session_id=exception.id, replace_token=True)
    client.call(AUTHENTICATE, session_token=kept.token)


@scenario
def pages(client: Recorder) -> None:
    first, *_ = (start(client) for _ in range(3))
    cursor = client.call(LIST, user_id=client.user, limit=2)["next_cursor"]
    client.call(REVOKE, session_id=first.id)
    client.call(LIST, user_id=client.user, limit=2, cursor=cursor)
    cursor = client.call(LIST_OF_USER, user_id=client.user, status="all", limit=1)["next_cursor"]
    client.call(LIST_OF_USER, user_id=client.user, status="all", cursor=cursor)
    client.call(LIST_OF_USER, user_id=client.user)


@scenario
def tags(client: Recorder) -> None:
    first, second = start(client, tags=["b", "a", "a"]), start(client, claims={"owner": True, "org": {"a": 1}})
    client.call(CHANGE, session_id=first.id, tags=["c"], apply="next_jwt")
    client.call(CHANGE, session_id=first.id, tags=[])
    client.call(CHANGE, session_id=second.id, replace_claims=True, tags=["b"])
    client.call(CHANGE, session_id=second.id, replace_claims=True, claims={})
    client.call(CHANGE, session_id=second.id, replace_claims=True, tags=["b"], claims={"org": {"b": 1, "c": None}})


@scenario
def session_limit(client: Recorder) -> None:
    *_, last = (start(client) for _ in range(3))
    client.call(START, user_id=client.user, sessions_per_user_max=0)
    start(client, sessions_per_user_max=2, replaces_token=last.token)


@scenario
def session_limit_for_a_tag(client: Recorder) -> None:
    start(client, tags=["b"])
    client.call(START, user_id=client.user, tags=["a"], sessions_per_user_tag="a")
    client.call(START, user_id=client.user, tags=["a"], sessions_per_user_tag="b", sessions_per_user_max=1)
    start(client, tags=["a"], sessions_per_user_tag="a", sessions_per_user_max=1)


@scenario
def anonymous_data(client: Recorder) -> None:
    anonymous, old = start(client, user_id=None), start(client)
    for value in ("1", "x" * 65_536):
        client.call(AUTHENTICATE, session_token=anonymous.token, with_data=True)
        client.call(PUT_DATA, session_id=anonymous.id, a=value)
    client.call(START, user_id=client.user, visitor_token=anonymous.token, replaces_token=old.token)
    client.call(START, user_id=client.user, visitor_token=old.token)
    for _ in range(2):
        client.call(AUTHENTICATE, session_token=start(client, visitor_token=anonymous.token).token, with_data=True)
    client.call(AUTHENTICATE, session_token=anonymous.token)


@scenario
def revoked_anonymous_session(client: Recorder) -> None:
    anonymous = start(client, user_id=None)
    client.call(REVOKE, session_token=anonymous.token)
    client.call(AUTHENTICATE, session_token=anonymous.token)
    client.call(PUT_DATA, session_id=anonymous.id, a="1")


@scenario
def inherited_data(client: Recorder) -> None:
    client.call(START, user_id=client.user, inherit_data=True)
    for user_id in (client.user, f"other-{client.user}"):
        for fields in ({}, {"visitor_token": start(client, user_id=None, data=encode("anonymous")).token}):
            old = start(client, user_id=user_id, data=encode("old"))
            for _ in range(2):
                start(client, replaces_token=old.token, inherit_data=True, data=encode("new"), **fields)


@scenario
def keys(client: Recorder) -> None:
    session = start(client, data=encode({"old": "1"}))
    client.call(CHANGE_KEYS, session_token=session.token, clear=True, set={"a": "1", "b": "2"})
    client.call(CHANGE_KEYS, session_jwt=session.jwt, remove=["a"], expect={"b": "2", "c": None})
    client.call(CHANGE_KEYS, session_token=session.token, set={"c": "3"}, expect={"b": "1"})
    client.call(CHANGE_KEYS, session_token=session.token, set={"c": "x" * 65_536})
    client.call(CHANGE_KEYS, session_token=start(client, data=encode([1])).token, set={"a": "1"})


@scenario
def browsers(client: Recorder) -> None:
    client.call(CHANGE_KEYS, browser_id=client.browser, set={"cart": "tea"})
    client.call(AUTHENTICATE, browser_id=client.browser, with_data=True)
    session = start(client, browser_id=client.browser)
    client.call(AUTHENTICATE, session_token=session.token, with_data=True)
    client.call(CHANGE_KEYS, browser_id=client.browser, set={"cart": "coffee"})
    client.call(REVOKE, browser_id=client.browser)
    client.call(START, user_id=client.user, browser_id=client.browser)


@scenario
def reading_keys(client: Recorder) -> None:
    session = start(client, ttl_seconds=HOUR, attributes={"cookie_lifetime": "browser"}, data=encode({"a": "1"}))
    for credential in session.credentials():
        client.call(READ_KEYS, **credential)
    client.call(READ_KEYS, session_token=session.token, touch=False)
    client.call(READ_KEYS, session_token=start(client, provisional=True).token, touch=False)
    client.call(READ_KEYS, session_token=start(client, data=encode([1])).token)
    client.call(READ_KEYS, browser_id=client.browser)
    client.call(CHANGE_KEYS, browser_id=client.browser, set={"cart": "tea"})
    client.call(READ_KEYS, browser_id=client.browser, touch=False)
    client.call(READ_KEYS)


@scenario
def login_with_values(client: Recorder) -> None:
    client.call(CHANGE_KEYS, browser_id=client.browser, set={"cart": "tea", "nonce": "1"})
    client.call(START, user_id=client.user, browser_id=client.browser, data_changes={"set": {"a": "x" * 65_536}})
    start(client, browser_id=client.browser, data_changes={"remove": ["nonce"], "set": {"needsCode": "true"}})
    old = start(client, data=encode([1]))
    for changes in ({"set": {"a": "1"}}, {"clear": True, "set": {"a": "1"}}):
        client.call(START, user_id=client.user, replaces_token=old.token, inherit_data=True, data_changes=changes)


@scenario
def provisional_login(client: Recorder) -> None:
    client.call(START, user_id=client.user, provisional=True, factors=[PASSWORD])
    client.call(AUTHENTICATE, session_token=start(client, provisional=True).token)
    client.call(REVOKE, user_id=client.user)


@scenario
def impersonation(client: Recorder) -> None:
    staff = start(client, user_id=f"staff-{client.user}", factors=[{"method": "mfa"}])
    for credential in ({"session_id": staff.id}, *staff.credentials()):
        start(client, actor={**credential, "reason": "support"})
    client.call(REVOKE, session_id=staff.id)


@scenario
def rotation(client: Recorder) -> None:
    session = start(client, rotation=True)
    client.call(REFRESH, refresh_token=session.token)
    client.call(REFRESH, refresh_token="junk")
    for credential in session.credentials():
        client.call(AUTHENTICATE, **credential)
    client.call(REVOKE, session_token=session.token)
    client.call(REFRESH, refresh_token=session.token)


@scenario
def explanation(client: Recorder) -> None:
    session = start(client)
    for credential in ({"session_id": session.id}, *session.credentials()):
        client.call(EXPLAIN, only={"session_id", "user_id", "status"}, **credential)


@scenario
def devices(client: Recorder) -> None:
    first, current, *_ = (start(client, attributes={"ip_address": f"192.0.2.{number}"}) for number in range(4))
    client.call(DEVICES, bearer=current.token)
    client.call(END_DEVICES, bearer=current.token, others=False)
    for session_id in (first.id, start(client, user_id=f"other-{client.user}").id):
        client.call(END_DEVICES, bearer=current.token, only=set(), session_id=session_id)
        client.call(GET, session_id=session_id)
    client.call(DEVICES, bearer=current.token, limit=2)
    client.call(END_DEVICES, bearer=current.token, others=True, replace_token=True)


@scenario
def metadata(client: Recorder) -> None:
    client.call(METADATA, only={"issuer"})
