"""A minimal Flask application."""

from flask import Flask

from curfew.flask import Curfew

app = Flask(__name__)
Curfew(app)
