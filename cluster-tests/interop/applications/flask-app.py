"""Flask with Flask-Session and Flask-Login. Its sessions are in the store at REDIS_URL."""

import os
import secrets
import time

from flask import Flask, flash, request, session
from flask_login import LoginManager, UserMixin, current_user, login_user, logout_user
from flask_session import Session
from redis import Redis

app = Flask(__name__)
app.config["SECRET_KEY"] = "a secret of the application"
# store: begin
app.config["SESSION_TYPE"] = "redis"
app.config["SESSION_REDIS"] = Redis.from_url(os.environ["REDIS_URL"])
# store: end
Session(app)
accounts = LoginManager(app)


class Account(UserMixin):
    def __init__(self, name):
        self.id = name


accounts.user_loader(Account)


@app.get("/")
def show():
    session["visits"] = session.get("visits", 0) + 1
    user = current_user.id if current_user.is_authenticated else ""
    return f"visits={session['visits']} user={user}"


@app.get("/slow")
def slow():
    time.sleep(int(request.args["ms"]) / 1000)
    return show()


@app.get("/login")
def log_in():
    app.session_interface.regenerate(session)
    login_user(Account(request.args["user"]))
    return "logged in"


@app.get("/logout")
def log_out():
    app.session_interface.regenerate(session)
    session.clear()
    logout_user()
    # The message keeps the session from being empty, so Flask-Session does not delete it.
    flash("Bye")
    return "logged out"


@app.get("/new-id")
def new_id() -> str:
    time.sleep(int(request.args["ms"]) / 1000)
    app.session_interface.regenerate(session)
    return "new id"


@app.get("/rename")
def rename() -> str:
    time.sleep(int(request.args["before"]) / 1000)
    sid, store = secrets.token_urlsafe(32), app.session_interface
    store.client.rename(store.key_prefix + session.sid, store.key_prefix + sid)
    time.sleep(int(request.args["after"]) / 1000)
    session.sid = sid
    session.modified = True
    return "new id"


if __name__ == "__main__":
    app.run(port=int(os.environ["PORT"]), threaded=True)
