"""Prevents forks while a thread is inside OpenSSL.

OpenSSL holds process-wide locks while it creates a context or performs a handshake, and Python lets other threads run
in the meantime. If one of them forks, the child inherits a held lock and hangs on its first connection.
"""

import os
import threading
import time

WAIT_SECONDS_MAX = 2.0
"""The longest that a fork waits for OpenSSL, or vice versa."""

# Native thread IDs, which greenlets share. There is no lock, because a fork could copy it while it is held.
_in_openssl: list[int] = []
_forking: list[int] = []


def enter_openssl() -> None:
    """Waits for any fork in progress, then blocks forks until :func:`leave_openssl`."""
    thread_id = threading.get_native_id()
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    _in_openssl.append(thread_id)
    while _has_other_thread(_forking) and time.monotonic() < deadline:
        _in_openssl.remove(thread_id)
        time.sleep(0.001)
        _in_openssl.append(thread_id)


def leave_openssl() -> None:
    """Allows forks again, if this thread had entered OpenSSL."""
    _remove_current_thread(_in_openssl)


def _remove_current_thread(threads: list[int]) -> None:
    if (thread_id := threading.get_native_id()) in threads:
        threads.remove(thread_id)


def _has_other_thread(threads: list[int]) -> bool:
    return bool(set(threads) - {threading.get_native_id()})


def _before_fork() -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    _forking.append(threading.get_native_id())
    while _has_other_thread(_in_openssl) and time.monotonic() < deadline:
        time.sleep(0.001)


def _reset_in_child() -> None:
    _in_openssl.clear()
    _forking.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=_before_fork, after_in_parent=lambda: _remove_current_thread(_forking), after_in_child=_reset_in_child
    )
