"""Warns about logins that Curfew cannot revoke."""

from __future__ import annotations

import functools
import logging
import re
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

_LOGIN_KEY = re.compile(r"_?user_?(id)?", re.IGNORECASE)
_REMEMBER_COOKIE = re.compile(r'(^|, )remember[\w-]*=(?!;|"")', re.IGNORECASE)


@functools.lru_cache
def warn_once(message: str) -> None:
    logging.getLogger("curfew").warning(message)


def warn_about_login_keys(keys: Iterable[object]) -> None:
    """Checks the keys of a session object that no Curfew login owns."""
    for key in filter(_LOGIN_KEY.fullmatch, map(str, keys)):
        warn_once(
            f'the session\'s key "{key}" looks like a login, which Curfew cannot revoke; '
            f'use session=True and user_key="{key}", without another session library'
        )


def warn_about_remember_me() -> None:
    warn_once(
        "the application sets a remember-me cookie, which can log a user in again after a revocation; "
        "remove it, and lengthen the session instead"
    )


def sets_remember_me(set_cookie: str) -> bool:
    return _REMEMBER_COOKIE.search(set_cookie) is not None
