"""The Curfew session behind a session key. Each call blocks."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Self

from ..errors import LoginRequired
from ..types import Session, SessionAnswer
from ..web.data._entries import decode_entries
from ..web.data._errors import report_data_errors
from ..web.identity import Identity
from ..web.nodes import run
from ._settings import engine_web

_EPOCH = "1970-01-01T00:00:00Z"


@dataclass(repr=False)
class Record:
    token: str
    session: Session
    identity: Identity | None
    entries: dict[str, str]

    @classmethod
    def fetch(cls, token: str, *, touch: bool) -> Self | None:
        """Returns ``None`` only if a node says that there is no such session."""
        web = engine_web()
        try:
            identity, response = run(web.identifier.with_data(web.nodes, token, touch=touch))
        except LoginRequired:
            return None if touch else cls.fetch(token, touch=True)  # Only a login can be read without a touch.
        return cls(token, response["session"], identity, decode_entries(response))

    @classmethod
    def of(cls, token: str, response: SessionAnswer, entries: dict[str, str]) -> Self:
        identity = engine_web().identifier.fresh(token, response) if response["session"]["user_id"] else None
        return cls(token, response["session"], identity, entries)

    @property
    def owner(self) -> Any:
        """The IDs of the user who has logged in and of their session. In an impersonation, that is the staff member."""
        return self.session.get("actor") or self.session

    def write(self, changes: dict[str, str | None], *, clear: bool = False) -> None:
        web, values = engine_web(), {key: text for key, text in changes.items() if text is not None}
        body = {"session_token": self.token, "set": values, "remove": [*changes.keys() - values.keys()], "clear": clear}
        with report_data_errors():
            run(web.nodes.client.request("POST", "/v1/sessions/data", body))
        self.entries = values if clear else self.entries
        self.note(changes)

    def note(self, changes: Mapping[str, str | None]) -> None:
        self.entries = {key: text for key, text in {**self.entries, **changes}.items() if text is not None}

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
