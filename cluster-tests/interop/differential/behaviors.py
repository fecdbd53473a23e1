"""Ordinary behavior, in which nobody is revoked. Each behavior starts with Ada logged in on her laptop."""

from collections.abc import Callable
from contextlib import nullcontext

from differential.scenario import Page, Scenario

type Behavior = Callable[[Scenario], object]

SLOW_PAGES = ["wait", "wait write", "write save wait write", "wait renew", "renew wait"]
SLOW_LOGINS = ["wait login=ada", "login=ada wait"]


def second_tab(scenario: Scenario) -> None:
    scenario.open(scenario.laptop, "")
    scenario.open(scenario.laptop)


def second_device(scenario: Scenario) -> None:
    scenario.log_in(scenario.phone)
    scenario.open(scenario.phone, "logout")


def shared_account(scenario: Scenario) -> None:
    scenario.log_in(scenario.phone)
    with scenario.slow_page(scenario.phone, "wait write"):
        scenario.open(scenario.phone, "logout")
    with scenario.slow_page(scenario.tablet, "login=ada wait"):
        scenario.open(scenario.laptop)


def double_click(scenario: Scenario) -> None:
    """Both requests read the session before either logs in."""
    scenario.open(scenario.phone)
    with (
        scenario.slow_page(scenario.phone, "wait login=ada") as finish_first,
        scenario.slow_page(scenario.phone, "wait login=ada"),
    ):
        finish_first()


def late_double_click(scenario: Scenario) -> None:
    """The second request arrives after the first has logged in, and overtakes it."""
    scenario.open(scenario.phone)
    with scenario.slow_page(scenario.phone, "login=ada wait"):
        scenario.open(scenario.phone, "login=ada")


def login_after_logout(scenario: Scenario) -> None:
    scenario.open(scenario.laptop, "logout")
    scenario.log_in(scenario.laptop)


def switch_account(scenario: Scenario) -> None:
    scenario.open(scenario.laptop, "logout")
    scenario.log_in(scenario.laptop, "bob")


def switch_and_return(scenario: Scenario) -> None:
    scenario.open(scenario.laptop, "login=bob")
    scenario.open(scenario.laptop, "login=ada")


def reauthentication(scenario: Scenario) -> None:
    scenario.open(scenario.laptop, "login=ada")


def password_change(scenario: Scenario) -> None:
    scenario.open(scenario.laptop, "password=new")
    scenario.open(scenario.laptop)


def regeneration(scenario: Scenario) -> None:
    scenario.open(scenario.laptop, "renew")
    scenario.open(scenario.laptop, "renew")


def expiry(scenario: Scenario) -> None:
    scenario.expire(scenario.laptop)


def login_after_expiry(scenario: Scenario) -> None:
    scenario.expire(scenario.laptop)
    scenario.log_in(scenario.laptop)


BEHAVIORS: list[Behavior] = [
    second_tab,
    second_device,
    shared_account,
    double_click,
    late_double_click,
    login_after_logout,
    switch_account,
    switch_and_return,
    reauthentication,
    password_change,
    regeneration,
    expiry,
    login_after_expiry,
]


def play(scenario: Scenario, behavior: Behavior, slow_steps: str) -> None:
    """Runs a behavior while a slow page is loading on the laptop, and then uses each browser again."""
    scenario.open(scenario.laptop)
    scenario.open(scenario.laptop, "login=ada")
    with scenario.slow_page(scenario.laptop, slow_steps) if slow_steps else nullcontext():
        behavior(scenario)
    for browser in scenario.browsers.values():
        if browser.intended_user:
            scenario.open(browser)
    scenario.open(scenario.laptop, "login=ada")
    scenario.open(scenario.laptop, "")


def is_worse(curfew: Page, redis: Page) -> bool:
    """If Redis shows the wrong user, as after an undone logout, Curfew may show the right one or nobody."""
    if curfew.is_error or redis.is_error:
        return not redis.is_error
    if redis.user == redis.intended_user:
        return curfew.user != redis.user
    return curfew.user not in (redis.user, redis.intended_user, None)
