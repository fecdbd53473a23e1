"""What each application with a login goes through."""

import html
import re
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from urllib.parse import urlencode, urljoin, urlsplit

from servers import Server
from tried.site import Site
from wire import Response, until

REQUESTS_UNDER_WAY = 3
REDIRECTS_MAX = 10
# Several PHP applications report an uncaught exception with the status 200.
ERROR_PAGE = re.compile('<b>Fatal error</b>|class="trackidtext"|^Internal Error: |RedisException|SessionInterrupted')


class PageError(Exception):
    """The application returned an error page."""


class Browser:
    def __init__(self, server: Server, cookies: Mapping[str, str] | None = None) -> None:
        self.server, self.cookies = server, dict(cookies or {})

    def copy(self) -> Browser:
        return Browser(self.server, self.cookies)

    def send(self, request: str, body: object = None, headers: Mapping[str, str] | None = None) -> Response:
        own = {"cookie": "; ".join(f"{name}={value}" for name, value in self.cookies.items())}
        own["user-agent"] = "Mozilla/5.0"
        if not request.startswith("GET"):
            own["origin"] = f"http://127.0.0.1:{self.server.port}"
        response = self.server.send(request, {**own, **(headers or {})}, body)
        for cookie in response.cookies:
            self.cookies[cookie.name] = cookie.value
            if not cookie.value or cookie.attributes.get("max-age") == "0":
                del self.cookies[cookie.name]
        if response.status >= 500 or ERROR_PAGE.search(response.text):
            raise PageError(response)
        return response

    def open(self, path: str) -> Response:
        """Loads a page, following redirects within the application."""
        for _ in range(REDIRECTS_MAX):
            response = self.send(f"GET {path}")
            if "location" not in response.headers:
                return response
            path = urlsplit(urljoin(path, response.headers["location"]))._replace(scheme="", netloc="").geturl()
        raise AssertionError(f"too many redirects: {path}")

    def submit(self, path: str, fields: Mapping[str, str]) -> Response:
        form = {"content-type": "application/x-www-form-urlencoded"}
        return self.send(f"POST {path}", urlencode(fields).encode(), form)

    def hidden_field(self, path: str, name: str) -> dict[str, str]:
        """Opens a form, and returns the field that must go back with it."""
        page = self.open(path).expect(200)
        tag = re.search(rf'<input[^>]* name="{name}"[^>]*>', page.text)
        assert tag, page
        return {name: html.unescape(re.findall(r'value="([^"]*)"', tag[0])[0])}


class Application(ABC):
    server: Server
    failed_pages = 0
    account = "ada"
    other_accounts: tuple[str, ...] = ()
    has_user_id = True
    """Whether the session contains a user ID that an operator could revoke."""
    user_field: str | None = None
    """The path of the user ID, if Curfew doesn't find it by default."""
    keeps_session_id = False
    can_log_out = True
    """Whether the logout ends the session in a way that Curfew can see."""
    reread_undoes_logout = False
    """Whether a slow request may undo a logout after another page has read the key, which looks like a real login."""
    parallel_tabs_undo_logout = False
    """Whether that race needs several concurrent requests."""
    locks_sessions = False
    hides_failed_saves = False
    pauses_in = "relay"
    """Where a slow request waits. See `relay.pause`."""

    @abstractmethod
    def submit_login(self, browser: Browser, user: str) -> None: ...

    @abstractmethod
    def log_out(self, browser: Browser) -> None: ...

    @abstractmethod
    def user(self, browser: Browser) -> str | None:
        """Opens a page. `None`: logged out."""

    def log_in(self, user: str) -> Browser:
        browser = Browser(self.server)
        self.submit_login(browser, user)
        return browser

    def log_in_when_unblocked(self, user: str) -> Browser:
        """A revocation that closely follows the deletion of a login blocks its user for two seconds."""

        def attempt() -> Browser | None:
            with suppress(PageError):
                browser = self.log_in(user)
                return browser if self.user(browser) == user else None
            return None

        return until("the user can log in", attempt)

    @property
    def has_protected_logout(self) -> bool:
        return self.can_log_out and self.has_user_id and not self.reread_undoes_logout

    def open_slow_page(self, browser: Browser) -> None:
        self.user(browser)

    def user_id(self, user: str) -> str:
        """The id that Curfew should see."""
        return user


def find(pattern: str, page: Response) -> str:
    """Returns the first group of a pattern that the page must contain."""
    match = re.search(pattern, page.expect(200).text)
    assert match, page
    return html.unescape(match[1])


@contextmanager
def requests_under_way(application: Application, browser: Browser, user: str) -> Iterator[None]:
    """Opens pages without a pause, each with the browser's present cookies. All have ended after the block.

    A page may fail if its session ends while it runs. `application.failed_pages` counts those.
    """
    stop, original = threading.Event(), browser.copy()
    started = [threading.Event() for _ in range(REQUESTS_UNDER_WAY)]

    def browse(has_page: threading.Event) -> None:
        assert application.user(original.copy()) == user
        has_page.set()
        while not stop.is_set():
            try:
                assert application.user(original.copy()) in (user, None)
            except PageError:
                application.failed_pages += 1

    with ThreadPoolExecutor(REQUESTS_UNDER_WAY) as pool:
        tabs = [pool.submit(browse, it) for it in started]
        try:
            until("each tab has a page", lambda: all(it.is_set() for it in started) or any(it.done() for it in tabs))
            yield
        finally:
            stop.set()
        for tab in tabs:
            tab.result()


def count_survivors(application: Application, user: str, end: Callable[[Browser], object], rounds: int) -> int:
    """How many cookies still work after `end`."""
    survivors = application.failed_pages = 0
    for _ in range(rounds):
        browser = application.log_in_when_unblocked(user)
        with requests_under_way(application, browser, user):
            end(browser.copy())
        survivors += application.user(browser) is not None
    if application.failed_pages:
        Site.note(f"{application.failed_pages} pages have failed")
    return survivors


def see_user(site: Site, application: Application, user: str) -> None:
    with site.check("Curfew sees one session for each login of the user"):
        for count in (1, 2):
            application.log_in_when_unblocked(user)
            assert len(site.sessions(application.user_id(user))) == count


def kill_each_node(site: Site, application: Application, user: str) -> None:
    """Pages may fail meanwhile, but the browser must keep its login."""
    failed: list[PageError] = []

    def is_served(visit: Callable[[], Browser]) -> bool:
        try:
            assert application.user(visit()) == user, "the browser is logged out"
        except PageError as error:
            failed.append(error)
            return False
        return True

    if site.is_quick:
        return
    with site.check("a killed node logs nobody out"):
        browser = application.log_in_when_unblocked(user)
        for node in site.nodes:
            node.kill()
            until("the application has changed its node", lambda: is_served(lambda: browser))
            until("a new login works", lambda: is_served(lambda: application.log_in(user)))
            site.repair()
        until("the page works after the restarts", lambda: is_served(lambda: browser))
        site.note(f"{len(failed)} pages have failed")


def log_out_during_requests(site: Site, application: Application, user: str, rounds: int) -> None:
    with site.check(f"the cookie is dead after each of {rounds} logouts during requests"):
        survivors = count_survivors(application, user, application.log_out, rounds)
        assert not survivors, f"{survivors} cookies still work"


def revoke_during_requests(site: Site, application: Application, user: str, other: str, rounds: int) -> None:
    def revoke(_: Browser) -> None:
        site.curfew("session", "revoke", "--user", application.user_id(user))

    with site.check(f"the cookie is dead after each of {rounds} revocations during requests"):
        bystander = application.log_in(other)
        survivors = count_survivors(application, user, revoke, rounds)
        assert not survivors, f"{survivors} cookies still work"
        assert application.user(bystander) == other


def return_by_remember_me(site: Site, application: Application, browser: Browser, cookie: str) -> None:
    """The browser has logged in with "remember me", which has set the cookie of this name."""
    user = application.account
    with site.check('"remember me" logs in again after a revocation, and the revoked session stays dead'):
        revoked = browser.copy()
        del revoked.cookies[cookie]
        assert application.user(revoked.copy()) == user
        site.operate("session", "revoke", "--user", application.user_id(user))
        assert application.user(browser) == user
        assert application.user(revoked) is None
