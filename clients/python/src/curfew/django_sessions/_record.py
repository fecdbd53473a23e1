"""The Curfew session behind a session key. Each call blocks."""

import base64
from dataclasses import dataclass
from typing import Any, Self

from ..errors import CurfewError, LoginRequired
from ..types import Session, SessionAnswer
from ..web.data import Changes, check_entries, data_error, decode_value, key_changes, with_changes
from ..web.nodes import Steps, run
from ..web.state import LoggedIn
from ._settings import engine_web

_EPOCH = "1970-01-01T00:00:00Z"


@dataclass(repr=False)
class Record:
    token: str
    session: Session
    identity: LoggedIn | None
    entries: dict[str, str]

    @classmethod
    def fetch(cls, token: str, *, touch: bool) -> Self | None:
        """Returns ``None`` only if a node says that there is no such session."""
        web = engine_web()
        try:
            identity, response = run(web.identifier.ask(web.nodes, token, touch=touch, with_data=True))
        except LoginRequired:
            return None if touch else cls.fetch(token, touch=True)  # Only a login can be read without a touch.
        entries = check_entries(decode_value(base64.b64decode(response.get("data") or "") or None, {}))
        return cls(token, response["session"], identity, entries)

    @classmethod
    def of(cls, token: str, response: SessionAnswer, entries: dict[str, str]) -> Self:
        identity = engine_web().identifier.fresh(token, response) if response["session"]["user_id"] else None
        return cls(token, response["session"], identity, entries)

    @property
    def owner(self) -> Any:
        """The IDs of the user who has logged in and of their session. In an impersonation, that is the staff member."""
        return self.session.get("actor") or self.session

    def write(self, changes: Changes, *, clear: bool = False) -> None:
        body = {"session_token": self.token, **key_changes(changes, clear=clear)}
        run_write(engine_web().nodes.client.request("POST", "/v1/sessions/data", body))
        self.entries = with_changes({} if clear else self.entries, changes)

    def with_new_token(self, target: Any) -> Record:
        """Replaces the token of this session or of its owner's, which keeps its claims, limits, and provider."""
        web = engine_web()
        if self.identity is not None:
            run(web.identifier.confirm(web.nodes, self.identity))
        # Only a revocation can replace a token without adding a factor, so this one selects no session.
        fields: Any = {"except_session_id": target["session_id"], "issued_before": _EPOCH, "replace_token": True}
        token = run(web.nodes.client.revoke(user_id=target["user_id"], reason="new key", **fields))["session_token"]
        return self.of(token, run(web.nodes.client.authenticate(session_token=token)), self.entries)

    def end(self, reason: str = "logout") -> None:
        run(engine_web().nodes.client.revoke(session_id=self.owner["session_id"], reason=reason))


def run_write[T](call: Steps[T]) -> T:
    try:
        return run(call)
    except CurfewError as error:
        raise data_error(error) from None
