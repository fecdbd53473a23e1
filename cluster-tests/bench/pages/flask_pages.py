"""The pages of express-pages.mjs in Flask. The baseline is Flask-Session."""

import os
import secrets

import flask_session
import redis
from curfew.flask import Curfew
from flask import Flask, g, session

SESSIONS = os.environ["SESSIONS"]

app = Flask(__name__)
if SESSIONS == "redis":
    app.config["SESSION_TYPE"] = "redis"
    app.config["SESSION_REDIS"] = redis.from_url(os.environ["REDIS_URL"])
    flask_session.Session(app)
elif SESSIONS == "login":
    Curfew(app)
else:
    Curfew(app, session=True, user_key="user")


@app.get("/login/<int:items>/<user>")
def log_in(items: int, user: str) -> str:
    session.update({f"item{index}": {"note": secrets.token_hex(190)} for index in range(items)}, user=user, visits=0)
    return ""


@app.get("/user")
def show_user() -> str:
    user: str = g.curfew.user_id if SESSIONS == "login" else session["user"]
    return user.upper()


@app.get("/read")
def show_item() -> str:
    return f"{session['item0']['note']:.16}"


@app.get("/write")
def count_visit() -> str:
    session["visits"] += 1
    return f"{session['item0']['note']:.16}{session['visits']}"
