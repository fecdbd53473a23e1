"""Logouts and revocations that overlap a slow page, and the races in which the page may undo them."""

import time
from collections.abc import Callable
from dataclasses import dataclass

from differential.deployment import Configuration
from differential.scenario import Browser, Scenario
from wire import until

QUARANTINE_SECONDS = 2
OUTLASTS_QUARANTINE = "the slow page outlasts the quarantine"


@dataclass(frozen=True)
class Overlap:
    ending: str
    """`logout`, or the selector of a revocation."""
    slow_steps: str
    meanwhile: str
    """What happens between the ending and the slow page's save: `nothing`, a `reload`, or `another login`."""

    def __str__(self) -> str:
        ending = self.ending if self.ending == "logout" else f"revocation by {self.ending}"
        return f"{ending}, then {self.meanwhile}, during '{self.slow_steps}'"

    def accepted_race(self, configuration: Configuration, seconds: float) -> str | None:
        """Returns why a slow page that ran for this long may undo the ending, if it may."""
        if self.ending == "logout":
            if "renew" in self.slow_steps:
                return "the slow page changes the session ID"
            if self.meanwhile == "another login":
                return "the user logs in before the slow page saves"
            if self.meanwhile == "reload" and configuration.has("keeps-key") and configuration.file == "express.mjs":
                return "the logout keeps the key, and another page reads it"
        elif seconds > QUARANTINE_SECONDS:
            saves_new_key = self.slow_steps == "renew wait" and not configuration.is_php
            is_reread = self.meanwhile == "reload" and configuration.has("cached_db")
            return OUTLASTS_QUARANTINE if saves_new_key or is_reread else None
        return None


def play(scenario: Scenario, overlap: Overlap, end: Callable[[], object]) -> tuple[bool, float]:
    """Returns whether any cookie that the laptop ever had is still logged in, and how long the slow page ran."""
    scenario.open(scenario.tablet, "login=bob")
    first_cookie = len(scenario.cookies)
    assert scenario.log_in(scenario.laptop).user == "ada", "the login failed"
    started_at = time.monotonic()
    with scenario.slow_page(scenario.laptop, overlap.slow_steps):
        end()
        scenario.note("the login has ended")
        if overlap.meanwhile == "reload":
            assert not scenario.open(scenario.laptop).user, "the login didn't end"
        elif overlap.meanwhile == "another login":
            other_cookie = len(scenario.cookies)
            assert scenario.log_in(scenario.phone).user == "ada", "the other login failed"
            del scenario.cookies[other_cookie:]
    seconds = time.monotonic() - started_at
    cookies = dict.fromkeys(filter(None, scenario.cookies[first_cookie:]))
    is_undone = any(scenario.open(Browser("copy", cookie), "").user for cookie in cookies)
    if overlap.ending != "application":
        assert scenario.open(scenario.tablet, "").user == "bob", "another user was logged out"
    if not is_undone:
        until("the user can log in again", lambda: logs_in(scenario))
    return is_undone, seconds


def logs_in(scenario: Scenario) -> bool:
    """A revocation may block logins for two seconds."""
    if scenario.log_in(scenario.laptop).user == "ada":
        return True
    time.sleep(QUARANTINE_SECONDS / 2)
    return False
