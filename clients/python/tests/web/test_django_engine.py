"""What the session engine adds to Django's login. differential/test_django.py covers what stays the same."""

import contextlib
import time
from collections.abc import Callable, Iterator
from typing import Any
from urllib.parse import parse_qs, urlsplit

import django_project
import pytest
from allauth.usersessions.models import UserSession  # type: ignore[import-untyped]
from asgiref.sync import async_to_sync, sync_to_async
from channels import auth as channels_auth  # type: ignore[import-untyped]
from channels.generic.websocket import AsyncJsonWebsocketConsumer  # type: ignore[import-untyped]
from channels.testing import WebsocketCommunicator  # type: ignore[import-untyped]
from cluster import TIMEOUT_SECONDS
from django.contrib import auth
from django.contrib.auth.tokens import default_token_generator
from django.core.exceptions import SynchronousOnlyOperation
from django.db import transaction
from django.db.models.signals import pre_delete
from django.http import StreamingHttpResponse
from django.test import modify_settings, override_settings
from django.test.utils import setup_test_environment, teardown_test_environment
from django.utils.http import urlsafe_base64_encode
from django_project import ENGINE, MIDDLEWARE, PASSWORD, Browser, new_user
from proxy import Proxy

from curfew import Client, LoginRequired, RequestRefused, SettingsError, Unavailable
from curfew._request_scope import within
from curfew.django_sessions import SessionStore as CurfewStore
from curfew.django_sessions import WebSocketMiddleware
from curfew.testing import StandIn

NEW_PASSWORD = "the second password"
on_fake = pytest.mark.parametrize("options", ["fake"], indirect=True)


def describe(request: Any, user: Any) -> dict[str, Any]:
    return {"claims": {"name": user.username}, "tags": [f"org:{user.pk}"], "actor": request.session.get("actor")}


@pytest.fixture(params=["fake", "node"])
def options(request: pytest.FixtureRequest) -> dict[str, Any]:
    if request.param == "fake":
        request.getfixturevalue("curfew")
        return {}
    cluster = request.getfixturevalue("cluster")
    return {"nodes": cluster.urls, "api_key": cluster.key}


@pytest.fixture(autouse=True)
def api(options: dict[str, Any]) -> Iterator[Client]:
    curfew = {**options, "feed": False, "login_options": f"{__name__}.describe"}
    with django_project.configured(curfew), Client(**options) as client:
        yield client


@pytest.fixture(params=["wsgi", "asgi"])
def browser(request: pytest.FixtureRequest) -> Browser:
    return Browser(is_async=request.param == "asgi")


def jwt_of(browser: Browser) -> str:
    jwt: str = browser(lambda request: request.curfew.jwt)
    assert jwt
    return jwt


def renews(api: Client, jwt: str) -> bool:
    with contextlib.suppress(LoginRequired):
        return bool(api.authenticate(session_jwt=jwt))
    return False


def session_of(api: Client, browser: Browser) -> Any:
    return api.get(browser(lambda request: request.curfew.session_id))["session"]


def revoke(api: Client, user: Any) -> None:
    with within(None):  # As another process would, even if a view calls this.
        api.revoke(user_id=str(user.pk))


def change_password(browser: Browser, path: str = "/auth/password_change/") -> None:
    old = dict.fromkeys(("old_password", "oldpassword"), PASSWORD)
    new = dict.fromkeys(("new_password1", "new_password2", "password1", "password2"), NEW_PASSWORD)
    assert browser.send("post", path, old | new).status_code == 302


def hijack(browser: Browser, user: Any) -> None:
    assert browser.send("post", "/hijack/acquire/", {"user_pk": user.pk}).status_code == 302
    assert browser.user_id == user.pk


def test_login_is_a_session_with_the_callbacks_claims(api: Client, browser: Browser) -> None:
    user = new_user()
    claims = browser(lambda r: (auth.login(r, user), r.curfew.claims)[-1], headers={"User-Agent": "Firefox"})
    assert (claims["sub"], claims["name"]) == (str(user.pk), user.username)
    [session] = api.list(str(user.pk))
    assert (session["tags"], session["attributes"]["user_agent"]) == ([f"org:{user.pk}"], "Firefox")
    api.revoke(tag=f"org:{user.pk}")
    assert browser.user_id is None


LOGINS: dict[str, Callable[[Any, Any], object]] = {
    "django": auth.login,
    "curfew": lambda request, user: request.curfew.login(str(user.pk)),
}
LOGOUTS: dict[str, Callable[[Any], object]] = {
    "django": auth.logout,
    "curfew": lambda request: request.curfew.logout(),
    "everywhere": lambda request: request.curfew.logout_everywhere(),
    "clear": lambda request: request.session.clear(),
    "pop": lambda request: request.session.pop(auth.SESSION_KEY),
}


@pytest.mark.parametrize("login", LOGINS)
def test_request_has_one_login(api: Client, browser: Browser, login: str) -> None:
    user = new_user()
    for logout in (*LOGOUTS.values(), lambda _: revoke(api, user)):
        browser(lambda request: LOGINS[login](request, user))
        assert browser(lambda request: (request.user.pk, request.curfew.user_id)) == (user.pk, str(user.pk))
        copied, jwt = browser.copy(), jwt_of(browser)
        browser(logout)
        assert browser.response.status_code == 200
        for each in (browser, copied):
            assert each(lambda request: (request.user.pk, request.curfew.user_id)) == (None, None)
        assert not renews(api, jwt)
        assert not list(api.list(str(user.pk)))


def test_session_methods_keep_the_login(api: Client, browser: Browser) -> None:
    user = new_user()
    other = Browser().log_in(user)
    browser(lambda request: (request.curfew.data.set("cart", ["😀"]), request.session.update({"a": 1})))
    browser(lambda r: (r.curfew.data.set("b", 2), r.curfew.login(str(user.pk), factors=["pwd"], claims={"c": 3})))
    browser(lambda request: request.curfew.require(acr="aal2"))
    assert browser.response.status_code == 401
    copied = browser.copy()
    browser(lambda request: request.curfew.add_factor("otp"))
    browser(lambda request: request.curfew.data.update("a", lambda count: count + 1))
    assert browser(lambda r: (r.session["cart"], r.session["a"], r.curfew.data.get("b"))) == (["😀"], 2, 2)
    assert browser(lambda r: (r.curfew.claims["acr"], r.curfew.claims["c"])) == ("aal2", 3)
    assert (copied.user_id, other.user_id) == (None, user.pk)
    assert browser.send("post", "/devices", "others=true", "application/x-www-form-urlencoded").status_code < 400
    assert (browser.user_id, other.user_id) == (user.pk, None)


@on_fake
def test_asynchronous_view(browser: Browser) -> None:
    user = new_user()

    async def log_in(request: Any) -> Any:
        await request.curfew.adata.set("cart", ["tea"])
        await auth.alogin(request, user)
        with pytest.raises(SynchronousOnlyOperation, match="asave"):
            request.curfew.user_id  # noqa: B018
        await request.session.asave()
        await request.curfew.aadd_factor("otp")

    async def show(request: Any) -> Any:
        return (await request.auser()).pk, request.curfew.claims["amr"], await request.session.aget("cart")

    async def switch(request: Any) -> Any:
        await request.curfew.alogout()
        await request.curfew.alogin(str(user.pk), factors=["pwd"])

    browser(log_in)
    assert browser(show) == (user.pk, ["otp"], ["tea"])
    browser(switch)
    assert browser(show) == (user.pk, ["pwd"], None)


def test_bearer_credential_applies_without_a_django_login(api: Client, browser: Browser) -> None:
    ada, bob = new_user(), new_user()
    jwt = browser(lambda request: (request.curfew.login(str(ada.pk), rotation="body"), request.curfew.jwt)[-1])
    headers = {"Authorization": f"Bearer {jwt}"}
    assert browser.send("get", "/api/curfew", headers=headers).json() == ada.pk
    assert browser.log_in(bob).send("get", "/api/curfew", headers=headers).json() == bob.pk


@pytest.mark.parametrize("path", ["/auth/password_change/", "/accounts/password/change/"])
def test_password_change_keeps_only_this_login(api: Client, browser: Browser, path: str) -> None:
    user = new_user()
    phone, bystander = Browser().log_in(user), Browser().log_in(new_user())
    browser.log_in(user)(lambda request: request.curfew.add_factor("otp"))
    api.request("POST", "/v1/sessions/change", {"user_id": str(user.pk), "claims": {"org": 1}, "max_age_seconds": 900})
    before, copied = session_of(api, browser), browser.copy()
    jwts = [jwt_of(each) for each in (phone, copied, bystander)]
    change_password(browser, path)
    assert [renews(api, jwt) for jwt in jwts] == [False, False, True]
    assert (browser.user_id, phone.user_id, copied.user_id) == (user.pk, None, None)
    after = session_of(api, browser)
    for name in ("session_id", "claims", "tags", "factors", "expires_at", "max_age_seconds"):
        assert after[name] == before[name]


def test_password_reset_revokes_every_login(api: Client, browser: Browser) -> None:
    user = new_user()
    jwts = [jwt_of(each.log_in(user)) for each in (Browser(), browser)]
    link = f"/auth/reset/{urlsafe_base64_encode(str(user.pk).encode())}/{default_token_generator.make_token(user)}/"
    change_password(browser, browser.send("get", link).url)
    assert [renews(api, jwt) for jwt in jwts] == [False, False]


def save(user: Any, update_fields: list[str] | None = None, **fields: Any) -> None:
    vars(user).update(fields)
    user.save(update_fields=update_fields)


CHANGES: dict[str, tuple[Callable[[Any], object], bool]] = {
    "password": (lambda user: (user.set_password(NEW_PASSWORD), user.save()), True),
    "unusable password": (lambda user: (user.set_unusable_password(), async_to_sync(user.asave)()), True),
    "deactivation": (lambda user: save(user, ["is_active"], is_active=False), True),
    "deletion": (lambda user: type(user).objects.filter(pk=user.pk).delete(), True),
    "name": (lambda user: save(user, first_name="Ada"), False),
    "unsaved password": (lambda user: save(user, ["email"], password="other", is_active=False), False),
}


@pytest.mark.parametrize("change", CHANGES)
def test_change_of_a_user_outside_a_request(api: Client, change: str) -> None:
    jwt = jwt_of(Browser().log_in(user := new_user()))
    apply, revokes = CHANGES[change]
    apply(user)
    assert renews(api, jwt) is not revokes


@on_fake
def test_user_in_another_database_is_a_different_user(api: Client) -> None:
    jwt = jwt_of(Browser().log_in(user := new_user()))
    pre_delete.send(type(user), instance=user, using="archive")
    assert renews(api, jwt)


@pytest.mark.parametrize("options", ["node"], indirect=True)
def test_test_runner_revokes_only_its_own_logins(api: Client) -> None:
    real = jwt_of(Browser().log_in(user := new_user()))
    setup_test_environment()
    try:
        browser, other = Browser().log_in(user), jwt_of(Browser().log_in(user))
        change_password(browser)
        assert (renews(api, real), renews(api, other), browser.user_id) == (True, False, user.pk)
    finally:
        teardown_test_environment()


class SessionStore(CurfewStore):
    """Makes this module a session engine."""


@on_fake
def test_subclass_of_the_engine(api: Client) -> None:
    with override_settings(SESSION_ENGINE=__name__):
        jwt = jwt_of(Browser().log_in(user := new_user()))
        save(user, is_active=False)
    assert not renews(api, jwt)


def test_stream_ends_with_its_login(api: Client) -> None:
    def events() -> Iterator[str]:
        revoke(api, user)
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while time.monotonic() < deadline:
            yield ":"
        yield "still open"

    browser = Browser().log_in(user := new_user())
    response = browser(lambda _: StreamingHttpResponse(events(), content_type="text/event-stream"))
    assert b"still open" not in response.streaming_content


def test_login_before_the_commit_is_revoked(api: Client) -> None:
    user = new_user()
    with transaction.atomic():
        save(user, password="other")
        jwt = jwt_of(Browser().log_in(user))
    assert not renews(api, jwt)


def test_bulk_update_is_noticed_by_the_next_request(api: Client, browser: Browser) -> None:
    jwt = jwt_of(browser.log_in(user := new_user()))
    type(user).objects.filter(pk=user.pk).update(password="other")
    assert browser(lambda request: request.curfew.user_id) is None
    assert not renews(api, jwt)


def test_login_does_not_overtake_a_revocation(api: Client, browser: Browser) -> None:
    user = new_user()
    browser(lambda request: (auth.login(request, user), revoke(api, user)))
    assert (browser.response.status_code, browser.user_id) == (409, None)


def test_request_does_not_restore_its_revoked_login(api: Client, browser: Browser) -> None:
    def restore(request: Any) -> None:
        with within(None):
            api.revoke(session_id=request.curfew.session_id)
        request.session.flush()
        auth.login(request, user)

    browser.log_in(user := new_user())(restore)
    assert (browser.response.status_code, browser.user_id) == (409, None)


def test_passive_path_has_the_session(options: dict[str, Any]) -> None:
    with override_settings(CURFEW={**options, "feed": False, "passive_paths": ["/step/*"]}):
        browser = Browser()
        browser(lambda request: request.session.update({"a": 1}))
        assert browser(lambda request: request.session["a"]) == 1
        assert browser.log_in(user := new_user()).user_id == user.pk


def test_shorter_expiry_applies_to_the_jwt(api: Client) -> None:
    browser = Browser().log_in(new_user())
    for seconds in (3600, 60, 7200, 1800):
        browser(lambda request, seconds=seconds: request.session.set_expiry(seconds))  # type: ignore[misc]
        assert browser.response.status_code == 200
    claims = browser(lambda request: request.curfew.claims)
    assert session_of(api, browser)["idle_expires_at"] < session_of(api, browser)["expires_at"]
    assert claims["exp"] - claims["iat"] <= 61


@pytest.mark.parametrize("on_outage", ["reject", "continue"])
@pytest.mark.parametrize("options", ["node"], indirect=True)
def test_outage_is_an_error(options: dict[str, Any], browser: Browser, on_outage: str) -> None:
    browser.log_in(user := new_user())
    with Proxy(options["nodes"][0]) as proxy:
        proxy.disconnect()
        with override_settings(
            CURFEW={**options, "nodes": proxy.url, "timeout": 0.1, "on_outage": on_outage, "feed": False}
        ):
            for step in (lambda request: request.user.pk, auth.logout):
                offline = browser.copy()
                offline(step)
                assert (offline.response.status_code, offline.response.cookies) == (503, {})
            offline(lambda _: None)
            assert offline.response.status_code == (503 if on_outage == "reject" else 200)
            with pytest.raises(Unavailable):
                save(user, is_active=False)
    assert browser.user_id == user.pk


@on_fake
@pytest.mark.parametrize("logout", LOGOUTS)
def test_logout_fails_if_an_outage_begins_during_it(curfew: StandIn, browser: Browser, logout: str) -> None:
    browser.log_in(user := new_user())
    browser(lambda request: (setattr(curfew, "is_available", False), LOGOUTS[logout](request)))
    assert (browser.response.status_code, browser.response.cookies) == (503, {})
    curfew.is_available = True
    assert browser.user_id == user.pk


@pytest.mark.parametrize("options", ["node"], indirect=True)
def test_wrong_api_key_is_not_a_logout(options: dict[str, Any]) -> None:
    browser = Browser().log_in(new_user())
    with override_settings(CURFEW={**options, "api_key": "cfk_" + "A" * 43, "feed": False}):
        browser = browser.copy()
        browser.client.raise_request_exception = False
        browser(auth.logout)
    assert (browser.response.status_code, browser.response.cookies) == (500, {})


def test_impersonation_returns_to_the_staff_members_session(api: Client, browser: Browser) -> None:
    staff, admin, user = new_user(is_superuser=True), new_user(is_superuser=True), new_user()
    browser.log_in(staff)(lambda request: request.curfew.add_factor("otp"))
    before, staff_cookie = session_of(api, browser), browser.copy()
    for each in (admin, user):
        hijack(browser, each)
        claims = browser(lambda request: request.curfew.claims)
        assert (claims["sub"], claims["name"], claims["act"]) == (str(each.pk), each.username, {"sub": str(staff.pk)})
    assert staff_cookie.user_id is None
    for each in (admin, staff):
        jwt = jwt_of(browser)
        browser.send("post", "/hijack/release/")
        assert (browser.user_id, renews(api, jwt)) == (each.pk, False)
    after = session_of(api, browser)
    assert [after[name] == before[name] for name in ("session_id", "factors", "expires_at")] == [True] * 3


@pytest.mark.parametrize("end", ["revocation", "password", "logout", "revocation during release"])
def test_impersonation_ends_with_the_staff_members_login(api: Client, browser: Browser, end: str) -> None:
    staff, user = new_user(is_superuser=True), new_user()
    own_device = Browser().log_in(user)
    hijack(browser.log_in(staff), user)
    jwt, copied = jwt_of(browser), browser.copy()
    if end == "logout":
        browser(auth.logout)
    elif end == "password":
        save(staff, password="other")
    elif end == "revocation":
        revoke(api, staff)
    else:
        browser(lambda request: (revoke(api, staff), auth.login(request, staff)))
    copied.send("post", "/hijack/release/")
    assert (browser.user_id, copied.user_id, renews(api, jwt), own_device.user_id) == (None, None, False, user.pk)
    assert not list(api.list(str(staff.pk)))


def test_impersonation_keeps_the_lifetime_of_the_staff_members_cookie(browser: Browser) -> None:
    browser.log_in(new_user(is_superuser=True))(lambda request: request.session.set_expiry(0))
    hijack(browser, new_user())
    assert browser.cookies["sessionid"]["max-age"] == ""
    assert browser.send("post", "/hijack/release/").cookies["sessionid"]["max-age"] == ""


def one_device(_request: Any, _user: Any) -> dict[str, Any]:
    return {"factors": ["pwd"], "tags": ["org:acme"], "sessions_per_user_max": 1, "sessions_per_user_tag": "org:acme"}


def test_impersonation_ignores_factors_and_the_session_limit(options: dict[str, Any], browser: Browser) -> None:
    staff, user = new_user(is_superuser=True), new_user()
    with override_settings(CURFEW={**options, "feed": False, "login_options": f"{__name__}.one_device"}):
        evicted, own_device = Browser().log_in(user), Browser().log_in(user)
        hijack(browser.log_in(staff), user)
        assert (evicted.user_id, own_device.user_id) == (None, user.pk)


def reserved_claim(_request: Any, user: Any) -> dict[str, Any]:
    return {} if user.is_superuser else {"claims": {"sub": "refused"}}


def test_refused_impersonation_keeps_the_staff_members_login(
    options: dict[str, Any], api: Client, browser: Browser
) -> None:
    staff, user = new_user(is_superuser=True), new_user()

    def impersonate(request: Any) -> None:
        with pytest.raises(RequestRefused):
            request.curfew.login(str(user.pk), actor={"reason": "ticket 4711"}, claims={"sub": "refused"})

    browser.log_in(staff)(impersonate)
    assert (browser.response.status_code, browser.user_id) == (200, staff.pk)
    with override_settings(CURFEW={**options, "feed": False, "login_options": f"{__name__}.reserved_claim"}):
        browser = browser.copy()
        browser.client.raise_request_exception = False
        assert browser.send("post", "/hijack/acquire/", {"user_pk": user.pk}).status_code == 500
        assert browser.user_id == staff.pk
    assert not list(api.list(str(user.pk)))


def test_impersonation_survives_a_receiver_that_saves(api: Client, browser: Browser) -> None:
    def receiver(request: Any, **_: object) -> None:
        request.session.save()

    staff, user = new_user(is_superuser=True), new_user()
    auth.user_logged_in.connect(receiver)
    try:
        hijack(browser.log_in(staff), user)
    finally:
        auth.user_logged_in.disconnect(receiver)
    assert [session["actor"]["user_id"] for session in api.list(str(user.pk))] == [str(staff.pk)]


def test_impersonator_changes_the_users_password(api: Client, browser: Browser) -> None:
    staff, user = new_user(is_superuser=True), new_user()
    own_device = Browser().log_in(user)
    hijack(browser.log_in(staff), user)
    change_password(browser)
    assert (browser(lambda request: request.curfew.actor), own_device.user_id) == (str(staff.pk), None)


def test_actor_must_be_logged_in(browser: Browser) -> None:
    staff, user = new_user(), new_user()

    def impersonate(request: Any) -> None:
        auth.login(request, user)
        request.session["actor"] = {"user_id": staff.pk, "reason": "ticket 4711"}

    for each in (browser, browser.copy().log_in(new_user())):
        each(impersonate)
        assert (each.response.status_code, each.user_id) == (401, None)
    for step in (impersonate, lambda request: request.curfew.login(str(user.pk), actor={"reason": "ticket 4711"})):
        browser.log_in(staff)(step)
        assert browser(lambda request: (request.user.pk, request.curfew.actor)) == (user.pk, str(staff.pk))


def test_admin_site(api: Client, browser: Browser) -> None:
    staff, user = new_user(is_superuser=True, is_staff=True), new_user()
    jwt = jwt_of(Browser().log_in(user))
    assert browser.send("post", "/admin/login/", {"username": staff.username, "password": PASSWORD}).status_code == 302
    change_password(browser, f"/admin/auth/user/{user.pk}/password/")
    assert (renews(api, jwt), browser.send("get", "/admin/").status_code) == (False, 200)
    revoke(api, staff)
    assert browser.send("get", "/admin/").status_code == 302


def test_allauth_lists_and_ends_sessions(api: Client, browser: Browser) -> None:
    user, phone = new_user(), Browser()
    for each in (phone, browser):
        assert each.send("post", "/accounts/login/", {"login": user.username, "password": PASSWORD}).status_code == 302
    keys = UserSession.objects.filter(user=user).values_list("session_key", flat=True)
    assert set(keys) == {each.cookies["sessionid"].value for each in (phone, browser)}
    jwt = jwt_of(phone)
    assert browser.send("post", "/accounts/sessions/").status_code == 302
    assert (renews(api, jwt), phone.user_id, browser.user_id) == (False, None, user.pk)
    change_password(browser, "/accounts/password/change/")
    UserSession.objects.get(session_key=browser.cookies["sessionid"].value).full_clean(exclude=["data", "user_agent"])
    browser.send("post", "/accounts/logout/")
    assert not list(api.list(str(user.pk)))


def test_allauth_provider_login(api: Client, browser: Browser) -> None:
    url = browser.send("post", "/accounts/dummy/login/").url
    assert parse_qs(urlsplit(url).query)["state"]
    uid = new_user().pk + 1
    browser.send("post", url, {"id": uid, "username": f"user{uid}"}, headers={"User-Agent": "Firefox"})
    [session] = api.list(str(browser.user_id))
    assert (session["claims"], session["attributes"]["user_agent"]) == ({"name": f"user{uid}"}, "Firefox")


def test_allauth_app_client(api: Client, browser: Browser) -> None:
    def call(method: str, path: str, token: str = "", **body: str) -> Any:
        headers = {"X-Session-Token": token}
        return browser.send(method, f"/headless/app/v1/{path}", body, content_type="application/json", headers=headers)

    user = new_user()
    token = call("post", "auth/login", username=user.username, password=PASSWORD).json()["meta"]["session_token"]
    changed = call("post", "account/password/change", token, current_password=PASSWORD, new_password=NEW_PASSWORD)
    token = changed.json()["meta"]["session_token"]
    assert (call("get", "auth/session", token).status_code, len(list(api.list(str(user.pk))))) == (200, 1)
    call("delete", "auth/session", token)
    assert (call("get", "auth/session", token).status_code, list(api.list(str(user.pk)))) == (410, [])


@pytest.mark.parametrize("path", ["/api/session", "/api/curfew"])
def test_rest_framework(api: Client, browser: Browser, path: str) -> None:
    browser.log_in(user := new_user())
    assert browser.send("post", path).json() == user.pk
    browser.client.handler.enforce_csrf_checks = True
    assert browser.send("post", path, headers={"Origin": "https://other.example"}).status_code == 403
    revoke(api, user)
    assert browser.send("get", path).status_code in (401, 403)


@on_fake
def test_django_decides_about_cross_site_requests(browser: Browser) -> None:
    user, headers = new_user(), {"Origin": "https://app.example"}
    with override_settings(CSRF_TRUSTED_ORIGINS=["https://app.example"]):
        browser(lambda request: auth.login(request, user), "post", headers=headers)
        assert browser(lambda request: request.user.pk, "post", headers=headers) == user.pk


class Consumer(AsyncJsonWebsocketConsumer):  # type: ignore[misc]
    async def receive_json(self, content: Any) -> None:
        if content == "logout":
            await channels_auth.logout(self.scope)
        elif content:
            await channels_auth.login(self.scope, await auth.get_user_model().objects.aget(pk=content))
            await self.scope["session"].asave()
        await self.send_json(self.scope["user"].pk)


@contextlib.asynccontextmanager
async def connect(browser: Browser, wrap: Callable[[Any], Any] = lambda app: app) -> Any:
    headers = [(b"cookie", "; ".join(f"{name}={each.coded_value}" for name, each in browser.cookies.items()).encode())]
    socket = WebsocketCommunicator(wrap(channels_auth.AuthMiddlewareStack(Consumer.as_asgi())), "/", headers)
    assert (await socket.connect(TIMEOUT_SECONDS))[0]
    yield socket
    await socket.disconnect(timeout=TIMEOUT_SECONDS)


async def ask(socket: Any, content: object) -> Any:
    await socket.send_json_to(content)
    return await socket.receive_json_from(TIMEOUT_SECONDS)


def test_channels(api: Client) -> None:
    ada, bob = new_user(), new_user()

    async def scenario(browser: Browser) -> None:
        async with connect(browser) as socket:
            assert [await ask(socket, None), await ask(socket, bob.pk)] == [ada.pk, bob.pk]
            assert [len(list(api.list(str(user.pk)))) for user in (ada, bob)] == [0, 1]
            assert (await ask(socket, "logout"), list(api.list(str(bob.pk)))) == (None, [])

    async_to_sync(scenario)(Browser().log_in(ada))


@pytest.mark.parametrize("has_new_key", [False, True])
def test_websocket_closes_with_its_login(api: Client, has_new_key: bool) -> None:
    browser = Browser().log_in(user := new_user())
    browser(lambda request: has_new_key and request.session.cycle_key())
    middleware: list[Any] = []

    async def scenario() -> None:
        async with connect(browser, lambda app: middleware.append(WebSocketMiddleware(app)) or middleware[0]) as socket:
            assert await ask(socket, None) == user.pk
            await sync_to_async(revoke)(api, user)
            assert (await socket.receive_output(TIMEOUT_SECONDS))["code"] == 1008
        await middleware[0]._web.close_connections()

    async_to_sync(scenario)()


@on_fake
@pytest.mark.parametrize(
    ("change", "advice"),
    [
        (modify_settings(INSTALLED_APPS={"remove": ENGINE}), "INSTALLED_APPS"),
        (override_settings(MIDDLEWARE=["curfew.django.CurfewMiddleware", *MIDDLEWARE]), "after Django's"),
        (override_settings(CURFEW={"cookie": "shop"}), "SESSION_"),
    ],
)
def test_incomplete_setup_fails(change: Any, advice: str) -> None:
    with change, pytest.raises(SettingsError, match=advice):
        Browser()(lambda _: None)
