"""Internal. The frameworks' session objects, such as ``flask.session``, stored in the session's data."""
