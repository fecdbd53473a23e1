import os
from typing import Any
from urllib.request import urlopen

from flask import Flask, request, session
from flask_login import LoginManager, UserMixin, current_user, login_user, logout_user
from flask_session import Session
from redis import Redis

OPTIONS = os.environ["OPTIONS"].split()

app = Flask(__name__)
app.config["SECRET_KEY"] = "a secret of the application"
app.config["SESSION_TYPE"] = "redis"
app.config["SESSION_REDIS"] = Redis.from_url(os.environ["REDIS_URL"])
Session(app)
sessions: Any = app.session_interface


class Account(UserMixin):  # type: ignore[misc]
    def __init__(self, name: str) -> None:
        self.id = name


LoginManager(app).user_loader(Account)


@app.get("/")
def page() -> str:
    for step, argument in request.args.items():
        match step:
            case "wait":
                urlopen(os.environ["GATE_URL"] + argument).close()
            case "write":
                session["visits"] = session.get("visits", 0) + 1
            case "save":
                sessions.save_session(app, session, app.response_class())
            case "login":
                if "keeps-id" not in OPTIONS:
                    sessions.regenerate(session)
                login_user(Account(argument))
                session["org"] = argument
            case "logout":
                logout_user()
                if "keeps-key" not in OPTIONS:
                    session.clear()
            case "renew":
                sessions.regenerate(session)
            case "password":
                sessions.regenerate(session)
                session["password_hash"] = argument
    return current_user.get_id() or ""


app.run(port=int(os.environ["PORT"]), threaded=True)
