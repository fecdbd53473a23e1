"""Validates the target of the redirect after a login."""

import re
import string
from urllib.parse import quote


def return_path(value: object) -> str:
    """Returns ``value`` if it is a path on your own site, and ``/`` otherwise."""
    if not isinstance(value, str) or not value.startswith("/") or not value.isprintable():
        return "/"
    # Browsers treat a backslash as a slash, and a proxy can normalize `/.//host` to `//host`.
    return "/" if re.match(r"[^?#]*(//|\\)", value) else quote(value, safe=string.punctuation)
