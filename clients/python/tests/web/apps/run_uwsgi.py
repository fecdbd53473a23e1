"""`python -m run_uwsgi` is uWSGI."""

import importlib

importlib.import_module("pyuwsgi").run()
