"""Internal. Headers that prevent caches from serving one user's page to another."""

from collections.abc import Callable

NEVER_STORED: dict[str, str | None] = {
    "Cache-Control": "no-store",
    # Some proxies obey these in place of Cache-Control.
    **dict.fromkeys(("Expires", "CDN-Cache-Control", "Surrogate-Control", "X-Accel-Expires")),
}
_PUBLIC = frozenset({"public", "s-maxage"})


def is_public(cache_control: str) -> bool:
    """Whether the application has allowed shared caches to store the response."""
    return not _PUBLIC.isdisjoint(_names(cache_control))


def is_page_without_policy(header: Callable[[str], str | None]) -> bool:
    """Whether the response is HTML for which the application has set no ``Cache-Control``."""
    media_type = (header("content-type") or "").partition(";")[0].strip().lower()
    return media_type in ("text/html", "application/xhtml+xml") and not header("cache-control")


def depends_on_session(header: Callable[[str], str | None], *, is_private: bool) -> dict[str, str | None]:
    """Returns the header changes for a response that depends on the session."""
    vary = header("vary") or ""
    control = header("cache-control") or ""
    changes: dict[str, str | None] = {}
    if "*" not in _names(vary):
        changes["Vary"] = _join(
            vary, *(name for name in ("Cookie", "Authorization") if name.lower() not in _names(vary))
        )
    if is_private and _names(control).isdisjoint({"s-maxage", "no-store", "private"}):
        # Frameworks add `public` automatically when they send a file.
        kept = (directive.strip() for directive in control.split(",") if directive.strip().lower() != "public")
        changes["Cache-Control"] = _join(*kept, "private")
    return changes


def _names(value: str) -> set[str]:
    return {entry.partition("=")[0].strip().lower() for entry in value.split(",")}


def _join(*values: str) -> str:
    return ", ".join(filter(None, values))
