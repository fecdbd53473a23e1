"""Runs uWSGI as `python -m run_uwsgi`."""

import importlib

importlib.import_module("pyuwsgi").run()
