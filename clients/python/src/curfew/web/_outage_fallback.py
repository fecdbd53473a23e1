"""Lets the verifier decide after a call to a node has failed. Only then does the ``accept`` mode apply to a request."""

from ..errors import CurfewError, Refused, Unavailable
from ..verified import VerifiedSession
from ..verifier import Verifier
from .memory import JwtMemory, key_of

REJECTIONS_MAX = 100_000


class OutageFallback:
    """Accepts a JWT that neither the verifier nor a node is known to reject."""

    def __init__(self, verifier: Verifier, *, accepts_while_stale: bool) -> None:
        self._verifier = verifier
        self._rejected = JwtMemory(REJECTIONS_MAX if accepts_while_stale else 0)

    def accept(self, jwt: str, error: CurfewError) -> VerifiedSession:
        """Returns the session if the nodes are unavailable or the API key may not ask them. Otherwise, raises."""
        is_outage = isinstance(error, Unavailable) and error.status != 429 and error.code != "cancelled"
        if not is_outage and error.code != "insufficient_scope":
            raise error
        try:
            session = self._verifier.verify(jwt)
        except Refused:
            raise error from None
        if any(self._rejected.find(key_of(name)) for name in (session.session_id, jwt)):
            raise error
        return session

    def record_rejection(self, jwt: str, session_id: str, code: str) -> None:
        """Remembers a node's verdict, which the stale verifier has not received."""
        if code in ("session_revoked", "session_changed"):
            self._rejected.keep(key_of(session_id if code == "session_revoked" else jwt), "")
