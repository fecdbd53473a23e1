"""The Flask application for clients/suite."""

import time
from typing import Any

import common
from flask import Flask, Response, g, request
from flask_cors import CORS

from curfew.flask import Curfew, devices, login_required

GET_AND_POST = ["GET", "POST"]
app = Flask(__name__)
CORS(app, origins=[common.TRUSTED_ORIGIN], supports_credentials=True)
Curfew(app, **common.OPTIONS)


def handle(name: str) -> Any:
    session = g.curfew
    query = request.args
    time.sleep(common.seconds(query))
    match name:
        case "public":
            return name, common.PUBLIC_HEADERS
        case "hello":
            return session.user_id or "nobody", common.VARY_HEADERS
        case "poll":
            return f"{session.user_id} {session.data.get('cart')}"
        case "jwt":
            return session.jwt or ""
        case "me":
            return common.me(session)
        case "checked":
            session.require(acr="aal2")
        case "guard":
            return common.try_guard(login_required, query)
        case "login" | "callback":
            session.login(query["user"], **common.login_options(query))
            return name, common.LOGIN_HEADERS
        case "logout":
            session.logout()
        case "logout-everywhere":
            session.logout_everywhere(keep_this="keep" in query)
        case "rotation":
            common.rotation(session, query, request.data)
            return common.tokens(session), common.PUBLIC_HEADERS
        case "data":
            return common.data(session, query)
        case "role":
            return common.change_role(query)
        case "extend":
            session.extend(int(query["seconds"]))
        case "factor":
            session.add_factor("otp")
        case "download":
            return Response(common.throttle(common.rows(query)), mimetype="text/csv")
        case "events":
            return Response(common.throttle(common.events(session)), mimetype="text/event-stream")
        case "client":
            return common.call(request.data)
    return name


app.add_url_rule("/<any(me, download, events):name>", "guarded", login_required(handle), methods=GET_AND_POST)
app.add_url_rule("/<any(strong):name>", "strong", login_required(**common.STEP_UP_OPTIONS)(handle))
app.add_url_rule("/<path:name>", view_func=handle, methods=GET_AND_POST)
app.add_url_rule("/devices", view_func=devices, methods=GET_AND_POST)
