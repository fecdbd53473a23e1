"""Configures an application using only Curfew's suggestions, and then checks that `doctor`'s verdict is true."""

from __future__ import annotations

import re
import shlex
import time
from collections.abc import Callable

from tried import journey
from tried.journey import Browser, FormApplication
from tried.site import Site, Store
from wire import until

ROUNDS = 5
FIXES_MAX = 4
QUARANTINE_SECONDS = 2
COMMAND = re.compile(r"curfew (applications fields shop --[^`\n]+)")
PLACEHOLDER = re.compile(r"\b(FIELD|PREFIX)\b")

Ending = Callable[[Browser], object]


def try_out(site: Site, start: Callable[[Site, Store], FormApplication], store: Store) -> None:
    with site.check("doctor warns that no session has been stored yet"):
        assert "logins_missing" in site.findings()
    application = start(site, store)
    user = application.account

    def revoke(_: Browser) -> None:
        site.operate("session", "revoke", "--user", application.user_id(user))

    configure(site, application)
    site.expect_quiet_doctor()
    journey.see_user(site, application, user)
    for name, end in [("logout", application.log_out), ("revocation", revoke)]:
        with site.check(f"{ROUNDS} {name}s hold against requests in flight"):
            for _ in range(ROUNDS):
                end_during_requests(site, application, end)
        with site.check(f"the same browser can log in again after a {name}"):
            log_in_again(site, application, end, is_revocation=end is revoke)
    site.expect_quiet_doctor()
    journey.kill_each_node(site, application, user)
    journey.compare_with_redis(site, start(site, site.redis), user, ROUNDS)


def configure(site: Site, application: FormApplication) -> None:
    with site.check("the fixes suggested after a login and a logout converge, and doctor reports that logouts hold"):
        browser = application.log_in(application.account)
        assert application.user(browser) == application.account
        apply_fixes(site)
        application.log_out(browser)
        assert application.user(browser) is None
        apply_fixes(site)
        findings = site.findings()
        assert {"users_seen", "logout_safe"} <= findings, findings


def apply_fixes(site: Site) -> None:
    """Runs each suggested command exactly as printed, until there are no more."""
    applied: list[str] = []
    while fix := first_fix(site.doctor()) or first_fix(site.fields()):
        assert fix not in applied and len(applied) < FIXES_MAX, f"the fixes don't converge: {[*applied, fix]}"
        print(f"          curfew {fix}", flush=True)
        site.operate(*shlex.split(fix))
        applied.append(fix)
        if "--user" in fix:
            until("the suggested field identifies a user", lambda: re.search(r"[1-9]\d* with a user", site.fields()))


def set_quarantine(site: Site) -> None:
    """For rows that choose their other settings themselves."""
    with site.check("doctor suggests a quarantine, and then reports that logouts hold"):
        fix, report = f"applications fields shop --quarantine {QUARANTINE_SECONDS}s", site.doctor()
        assert "[logout_unsafe]" in report and fix in COMMAND.findall(report), report
        site.operate(*fix.split())
        until("doctor reports that logouts hold", lambda: "logout_safe" in site.findings())


def first_fix(output: str) -> str | None:
    return next((command for command in COMMAND.findall(output) if not PLACEHOLDER.search(command)), None)


def end_during_requests(site: Site, application: FormApplication, end: Ending) -> Browser:
    """Logs in and ends the session. A request may undo that only if it outlasts the quarantine and is reported."""
    browser = application.log_in(application.account)
    original = browser.copy()
    with journey.requests_under_way(application, browser, application.account):
        started = time.monotonic()
        end(browser)
    seconds = time.monotonic() - started
    if application.user(original.copy()) is not None:
        assert seconds > QUARANTINE_SECONDS, f"the cookie still works, although all requests ended in {seconds:.1f} s"
        assert "login_returned" in site.findings(), "a slow request restored the login, and doctor didn't report it"
        print(f"          a request that took up to {seconds:.1f} s restored the login, which doctor reported")
        application.log_out(original)
        site.clear_returned_logins(QUARANTINE_SECONDS)
    return browser


def log_in_again(site: Site, application: FormApplication, end: Ending, is_revocation: bool) -> None:
    browser = end_during_requests(site, application, end)
    old = browser.copy()
    assert application.user(browser) is None
    # The user types a password. Polling instead would hide a dropped first attempt.
    time.sleep(QUARANTINE_SECONDS + 1)
    application.submit_login(browser, application.account)
    assert application.user(browser) == application.account, "the login was dropped"
    # If the application keeps its session ID at login, the old session cookie is valid again.
    old.cookies |= {name: browser.cookies[name] for name in application.token_cookies}
    is_reported, is_valid = "login_returned" in site.findings(), application.user(old) is not None
    application.log_out(browser)
    assert is_valid or not is_reported, "doctor reported a returned login, but the old cookie is invalid"
    assert is_reported or not (is_valid and is_revocation), "doctor didn't report that a revoked cookie is valid again"
    if is_reported:
        assert "login_returned" in site.findings(), "doctor forgot the returned login when it ended"
        site.clear_returned_logins(QUARANTINE_SECONDS)
    if is_valid:
        print(f"          the login kept the session ID, which doctor {'reported' if is_reported else 'accepted'}")
