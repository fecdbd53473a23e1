"""`g.curfew` is scoped to one request or event, even if a Flask context is reused."""

from typing import Any, cast

import pytest
from flask import Flask, Response, g, request, stream_with_context

from curfew import LoginRequired, RequestRefused
from curfew.flask import Curfew, login_required
from curfew.testing import StandIn


def test_hook_does_not_see_previous_requests_session(curfew: StandIn) -> None:
    app = Flask(__name__)
    seen = list[Any]()
    app.before_request(lambda: seen.append(g.get("curfew")))
    Curfew(app)
    app.add_url_rule("/", "stream", lambda: Response(stream_with_context(g.curfew.user_id for _ in range(1))))
    with app.app_context():
        for user in ("ada", "bob"):
            assert app.test_client().get("/", headers=curfew.login(user).headers).text == user
    assert seen == [None, None]


def test_session_is_validated_for_every_socket_event(curfew: StandIn) -> None:
    app = Flask(__name__)
    Curfew(app)
    ada = curfew.login("ada")
    handler: Any = login_required(lambda: g.curfew.user_id)

    def emit(**headers: str) -> Any:
        """Calls the handler as Flask-SocketIO does."""
        with app.test_request_context(headers={"Cookie": f"curfew_session={ada.session_token}", **headers}):
            event = cast("Any", request)
            event.sid = "a"
            event.event = {"message": "who"}
            return handler()

    with app.app_context():
        assert emit() == "ada"
        with pytest.raises(RequestRefused, match="another site"):
            emit(Origin="https://other.example")
        ada.revoke()
        with pytest.raises(LoginRequired):
            emit()
