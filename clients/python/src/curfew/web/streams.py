"""Internal. Watches the session of an open connection, and terminates a response when that session ends."""

import asyncio
import contextlib
import errno
import logging
import time
from collections.abc import AsyncIterable, AsyncIterator, Iterable, Iterator

from .._calls import timeout_max
from ..errors import CurfewError, Unavailable
from .app import Web
from .connection import reset
from .identity import token_error
from .nodes import Nodes, log, run
from .state import LoggedIn, LoginState, Phase, Provisional

POLL_SECONDS = 1.0
BLOCKING_POLL_SECONDS = 0.5
"""How often a connection checks its session under asyncio, where a revocation also wakes it, and in a thread."""
CONFIRM_SECONDS = 1.0
"""How long after the end of the verifier's lease an open connection waits for a node to confirm its session."""
GRACE_SECONDS = 1.0
"""How long a download may continue after its session has ended."""
SERVER_LOGS = ("uvicorn.error", "hypercorn.error", "gunicorn.error", "daphne.server", "waitress")


class SessionHasEnded(ConnectionResetError):
    """Makes the server abort the connection, which in WSGI and ASGI requires an exception.

    WSGI servers treat this error as a client disconnect and don't log it.
    """

    def __init__(self) -> None:
        super().__init__(errno.ECONNRESET, "the session has ended")


class Watch:
    """The part of a session that streams use."""

    web: Web
    state: LoginState
    nodes: Nodes
    _check_lock: asyncio.Lock | None = None

    async def ended(self, /) -> None:
        """Waits until the session ends or can't be confirmed, keeping its JWT and claims up to date in the meantime."""
        state = self.state
        lock = self._check_lock = self._check_lock or asyncio.Lock()
        while state.has_login and state.end is None:
            if (identity := state.identity) is None:
                await asyncio.sleep(POLL_SECONDS)
            elif await self._wait_for_revocation(identity) and state.identity is identity:
                state.end = token_error("session_revoked")
            async with lock:
                await self.confirm_active()

    async def confirm_active(self) -> bool:
        """Internal. Whether the verifier or a node confirms that the session is active."""
        state, login = self.state, self.state.login
        if state.end is not None:
            return False
        try:
            with timeout_max.set(self.web.request_verifier.lease_seconds() + CONFIRM_SECONDS):
                if isinstance(login, Provisional):
                    await self.web.identifier.check_provisional(self.nodes, login.token)
                elif isinstance(login, LoggedIn):
                    renewed = await self.web.identifier.revalidate(self.nodes, login)
                    if state.login is login and renewed.jwt != login.jwt:
                        state.login = renewed
        except CurfewError as error:
            state.end = error if state.login is login else None
        return state.has_login and state.end is None

    async def wait_for_check(self) -> None:
        """Internal. Holds back a connection's next message while :meth:`ended` is waiting for a node."""
        if self._check_lock and self._check_lock.locked() and self.state.has_begun:
            await self._check_lock.acquire()
            self._check_lock.release()

    async def wait_until_abort(self) -> None:
        """Internal. Waits until the session ends, plus a grace period for downloads."""
        await self.ended()
        if seconds := self._grace_seconds():
            await asyncio.sleep(seconds)

    async def until_ended[T](self, parts: AsyncIterable[T]) -> AsyncIterator[T]:
        """Internal. Yields chunks until the session ends, then closes an event stream or aborts a download."""
        session_end, iterator = asyncio.ensure_future(self.wait_until_abort()), aiter(parts)
        chunk = asyncio.ensure_future(anext(iterator, None))
        try:
            while True:
                await asyncio.wait({chunk, session_end}, return_when=asyncio.FIRST_COMPLETED)
                await self.wait_for_check()
                if session_end.done():
                    session_end.result()
                    self.end_response()
                if session_end.done() or (part := chunk.result()) is None:
                    return
                yield part
                chunk = asyncio.ensure_future(anext(iterator, None))
        finally:
            chunk.cancel()
            session_end.cancel()

    def until_ended_blocking[T](self, parts: Iterable[T]) -> Iterator[T]:
        """Internal. The same as :meth:`until_ended`, for threads."""
        active_at = time.monotonic()
        try:
            for chunk in parts:
                if (overdue := time.monotonic() - active_at - BLOCKING_POLL_SECONDS) >= 0:
                    if run(self.confirm_active()):
                        active_at = time.monotonic()
                    elif overdue >= self._grace_seconds():
                        self.end_response()
                        return
                yield chunk
        finally:
            getattr(parts, "close", bool)()

    def end_response(self) -> None:
        """Internal. Returns if the response can end normally. Otherwise raises, so that it doesn't look complete."""
        if self.state.phase is Phase.EVENTS:
            return
        if self.state.phase is not Phase.ABORTED:
            self.state.phase = Phase.ABORTED
            log.info("aborted a response because its session has ended")
            for name in SERVER_LOGS:
                logging.getLogger(name).addFilter(_should_log)
            reset(self.state.request)
        raise SessionHasEnded

    def _grace_seconds(self) -> float:
        """Returns how long a response may continue. An unconfirmed one has already waited for a node."""
        return 0.0 if self.state.phase is Phase.EVENTS or isinstance(self.state.end, Unavailable) else GRACE_SECONDS

    async def _wait_for_revocation(self, identity: LoggedIn) -> bool:
        """Waits for up to ``POLL_SECONDS`` or until the lease ends, and returns whether the session was revoked."""
        loop, revoked, verifier = asyncio.get_running_loop(), asyncio.Event(), self.web.request_verifier

        def on_revocation(code: str) -> None:
            if code == "session_revoked":
                with contextlib.suppress(RuntimeError):  # The event loop is closed.
                    loop.call_soon_threadsafe(revoked.set)

        unwatch = verifier.watch(identity.session, on_revocation)
        try:
            return await asyncio.wait_for(revoked.wait(), min(POLL_SECONDS, verifier.lease_seconds() or POLL_SECONDS))
        except TimeoutError:
            return False
        finally:
            unwatch()


def _should_log(record: logging.LogRecord) -> bool:
    return not (record.exc_info and isinstance(record.exc_info[1], SessionHasEnded))
