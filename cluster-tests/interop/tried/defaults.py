"""The checks for every application of docs/use/tried.md, which starts with no late-save setting."""

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress

from tried import journey, php, relay
from tried.journey import Application, Browser, PageError
from tried.site import CommandError, Site, Store
from wire import PATIENCE_SECONDS, until

REQUEST_SECONDS = 1
QUARANTINE_SECONDS = 2
ROUNDS = 3

type Start[A] = Callable[[Site, Store], A]
Ending = Callable[[Browser], object]


def try_out[A: Application](site: Site, start: Start[A], store: Store | None = None) -> None:
    check_logouts(site, start)
    site.expect_quiet_doctor()
    check_failover(site, start, store)


def check_logouts[A: Application](site: Site, start: Start[A]) -> A:
    application = start(site, relay.start(site, site.variables))
    if application.user_field:
        site.fields("--user", application.user_field)
    if application.keeps_session_id:
        site.allowed_findings.add("login_returned")
    if not application.has_user_id:
        with site.check("revoke --user fails, and suggests revoke --application"):
            expect_failed_revocation(site, application)
    with site.check("a revocation holds against a slow request"):
        expect_revocation_to_hold(site, application)
    with site.check("a login right after a revocation works, or it shows an error and then works"):
        log_in_after_revocation(site, application)
    if application.can_log_out:
        is_protected = application.has_protected_logout
        with site.check(f"a logout {'holds against' if is_protected else 'works during'} a slow request"):
            is_undone, _ = overlap(site, application, application.log_out)
            assert not (is_undone and is_protected), "the cookie still works"
            if is_undone:
                site.note("the slow request undid the logout, which is an accepted race")
                site.allowed_findings.add("login_returned")
                revoke(site, application)
        with site.check("a login right after a logout works"):
            browser = log_in(site, application)
            application.log_out(browser)
            application.submit_login(browser, application.account)
            assert application.user(browser) == application.account
        with site.check("a logout doesn't affect the user's other browser"):
            other = log_in(site, application)
            application.log_out(log_in(site, application))
            assert application.user(other) == application.account
    if application.has_user_id:
        with site.check("a revocation ends only that user's sessions"):
            bystanders = {user: application.log_in(user) for user in application.other_accounts}
            revoke(site, application)
            assert all(application.user(browser) == user for user, browser in bystanders.items())
        journey.see_user(site, application, application.account)
    return application


def check_failover[A: Application](site: Site, start: Start[A], store: Store | None = None) -> None:
    """`store` defaults to HAProxy. The comparison with Redis shows whether the slow request saves its session."""
    if site.is_quick:
        return
    application = start(site, store or php.behind_haproxy(site))
    endings: dict[str, Ending] = {"revocation": lambda _: revoke(site, application)}
    if application.has_protected_logout and not application.parallel_tabs_undo_logout:
        endings["logout"] = application.log_out
    for name, end in endings.items():
        with site.check(f"{ROUNDS} {name}s hold while several tabs are loading"):
            assert not journey.count_survivors(application, application.account, end, ROUNDS)
    journey.kill_each_node(site, application, application.account)
    if application.can_log_out:
        with site.check("the logout works with Redis"):
            application = start(site, relay.start(site, site.redis))
            is_undone, _ = overlap(site, application, application.log_out)
            site.note(f"with Redis, the slow request {'undoes' if is_undone else 'does not undo'} the logout")


def revoke(site: Site, application: Application) -> None:
    user = ["--user", application.user_id(application.account)]
    target = user if application.has_user_id else ["--application", "shop", "--yes"]
    site.operate("session", "revoke", *target, "--confirm", "everywhere")


def log_in(site: Site, application: Application) -> Browser:
    """Uses a new browser. Just after a revocation, Curfew may mistake the login for a request's change of ID."""

    def attempt() -> Browser | None:
        try:
            browser = application.log_in(application.account)
        except PageError:
            assert site.has_traffic("< -LATESAVE"), "the login failed for another reason"
            return None
        if application.user(browser) == application.account:
            return browser
        assert application.hides_failed_saves and site.has_traffic("< -LATESAVE"), "the login was lost silently"
        return None

    return until("the login succeeds", attempt)


def expect_failed_revocation(site: Site, application: Application) -> None:
    browser = log_in(site, application)
    try:
        output = site.operate("session", "revoke", "--user", application.user_id(application.account))
    except CommandError as error:
        output = str(error)
    else:
        raise AssertionError(f"it succeeded, and the browser's user is {application.user(browser)}:\n{output}")
    assert "session revoke --application" in output, output


def expect_revocation_to_hold(site: Site, application: Application) -> None:
    """Repeats the test if a busy machine made the request outlast the quarantine, which doctor must then report."""
    for _ in range(ROUNDS):
        is_undone, seconds = overlap(site, application, lambda _: revoke(site, application))
        if not is_undone:
            return
        assert seconds > QUARANTINE_SECONDS, f"the cookie still works after a request of {seconds:.1f} s"
        assert "login_returned" in site.findings(), (
            f"doctor missed the login that a request of {seconds:.1f} s restored"
        )
        site.note(f"a request that took {seconds:.1f} s restored the login, which doctor reported")
        site.allowed_findings.add("login_returned")
    raise AssertionError("every request was too slow for the quarantine")


def overlap(site: Site, application: Application, end: Ending) -> tuple[bool, float]:
    """Ends a session while a request is paused between reading and saving it, and then reloads the page.

    Returns whether the browser is logged in afterward, and how long the request continued after its read.
    """
    browser = log_in(site, application)
    original, slow_tab = browser.copy(), browser.copy()
    request, paused = site.folder / f"pause-{application.pauses_in}", site.folder / "paused"

    def load_slowly() -> None:
        while request.exists():
            with suppress(PageError):
                application.open_slow_page(slow_tab)

    def end_and_reload() -> None:
        end(browser)
        assert [application.user(browser), application.user(original.copy())] == [None, None], "it had no effect"

    with ThreadPoolExecutor(2) as pool:
        request.touch()
        tasks = [pool.submit(load_slowly)]
        try:
            until("the request pauses", lambda: paused.exists() or tasks[0].done())
            site.trace("## the request has paused")
            started = time.monotonic()
            tasks.append(pool.submit(end_and_reload))
            time.sleep(REQUEST_SECONDS)
            wait(tasks[1:], 0 if application.locks_sessions else PATIENCE_SECONDS)
        finally:
            site.trace("## the request resumes")
            request.unlink(missing_ok=True)
            paused.unlink(missing_ok=True)
        for task in tasks:
            task.result()
    site.trace("## the request has finished")
    seconds = time.monotonic() - started
    return any(application.user(tab) for tab in (original, slow_tab, browser)), seconds


def log_in_after_revocation(site: Site, application: Application) -> None:
    browser = log_in(site, application)
    revoke(site, application)
    try:
        application.submit_login(browser, application.account)
    except PageError:
        site.note("the first attempt showed an error")
    else:
        if application.user(browser) == application.account:
            return
        assert application.hides_failed_saves and site.has_traffic("< -LATESAVE"), "the login was lost silently"
        site.note("Curfew refused the first attempt, but the application showed no error")
    # Polling would hide a second attempt that is lost silently.
    time.sleep(QUARANTINE_SECONDS + 1)
    assert application.user(browser) is None
    application.submit_login(browser, application.account)
    assert application.user(browser) == application.account, "the second attempt was lost"
