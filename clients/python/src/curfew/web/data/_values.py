"""Dicts that record what a comparison can't show, such as the assignment of an equal value."""

import functools
import json
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Self


class TrackedDict(dict[str, Any]):
    """A stored dict, which can tell this request's work from the contents that it was loaded with."""

    def __init__(self, *arguments: Any, **items: Any) -> None:
        super().__init__(*arguments, **items)
        self.assigned: set[str] = set()
        self.defaults: dict[str, Any] = {}
        """What ``setdefault`` would have stored under the keys that existed."""
        self.on_assign: Callable[[], object] = bool
        self._loaded: dict[str, Any] = {}
        self._detached: dict[str, Any] = {}
        """Dropped lists and dicts, to which the handler may still add."""
        self._loaded_items: dict[str, list[Any]] = {}

    def fill(self, stored: Mapping[str, Any], on_assign: Callable[[], object]) -> Self:
        self.on_assign, self._detached, self._loaded, self._loaded_items = on_assign, {}, dict(stored), {}
        dict.update(self, stored)
        self._on_fill()
        return self

    def _on_fill(self) -> None:
        self._track(self._loaded)

    def _track(self, keys: Iterable[str]) -> None:
        """Starts to record changes inside these loaded values."""
        for key in keys:
            item = self._loaded[key]
            if type(item) is list:
                self._loaded_items[key] = list(item)
            elif dict.get(self, key) is item and type(item) is dict:
                self._loaded[key] = TrackedDict().fill(item, self.on_assign)
                dict.__setitem__(self, key, self._loaded[key])

    def __setitem__(self, key: str, value: Any) -> None:
        super().__setitem__(key, value)
        self.assigned.add(key)
        self.on_assign()

    def update(self, *arguments: Any, **items: Any) -> None:
        for key, value in dict(*arguments, **items).items():
            self[key] = value

    def __ior__(self, other: Any) -> Self:  # type: ignore[override,misc]
        self.update(other)
        return self

    def setdefault(self, key: str, default: Any = None, /) -> Any:
        if key in self:
            self.defaults.setdefault(key, default)
        else:
            self[key] = default
        return self[key]

    def __reduce__(self) -> tuple[Any, ...]:
        return dict, (dict(self),)

    def drop_loaded(self) -> None:
        """Keeps only what was assigned, and what was added to a loaded list or dict."""
        for key, loaded in self._loaded.items():
            if self._detached.pop(key, None) is not None:
                dict.setdefault(self, key, loaded)
            if key not in self:
                continue
            if self[key] is loaded and isinstance(loaded, (TrackedDict, list)):
                if isinstance(loaded, list):
                    loaded[:] = _without(loaded, self._loaded_items.pop(key, []))
                else:
                    loaded.drop_loaded()
                if loaded or key in self.assigned or self.defaults.get(key) == loaded:
                    continue
                self._detached[key] = loaded
            if key in self.assigned:
                continue
            if key in self.defaults:
                dict.__setitem__(self, key, self.defaults[key])
            else:
                dict.__delitem__(self, key)


def _without(items: list[Any], loaded: list[Any]) -> list[Any]:
    counts = Counter(map(id, loaded))
    added = []
    for item in items:
        counts[id(item)] -= 1
        if counts[id(item)] < 0:
            added.append(item)
    return added


class SessionValues(TrackedDict):
    """The framework's session object. Its flags have the same meaning as in Flask and Starlette."""

    accessed = False
    modified = False
    is_touched = False
    """Whether any method was called. Only some frameworks set ``accessed``."""

    def __init__(self, *arguments: Any, **items: Any) -> None:
        super().__init__(*arguments, **items)
        self.removed: set[str] = set()
        """The keys that the handler tried to remove, even if they were missing."""
        self.unread: set[str] = set()
        """The loaded keys that the handler has neither read nor assigned, so their values can't have changed."""
        self.is_cleared = False
        self.on_clear: Callable[[], None] = lambda: None

    def _on_fill(self) -> None:
        self.unread = set(self._loaded)

    def touch(self) -> None:
        self.is_touched = True

    def mark_accessed(self) -> None:
        self.accessed = True

    def mark_modified(self) -> None:
        self.accessed = self.modified = True

    def __setitem__(self, key: str, value: Any) -> None:
        super().__setitem__(key, value)
        self.mark_modified()

    def update(self, *arguments: Any, **items: Any) -> None:
        super().update(*arguments, **items)
        self.mark_modified()

    def __delitem__(self, key: str) -> None:
        self._note_removal(key)
        super().__delitem__(key)

    def pop(self, key: str, /, *default: Any) -> Any:
        self._note_removal(key)
        return super().pop(key, *default)

    def popitem(self) -> tuple[str, Any]:
        key, value = super().popitem()
        self._note_removal(key)
        self.mark_modified()
        return key, value

    def clear(self) -> None:
        super().clear()
        self.is_cleared = True
        self.mark_modified()
        self.on_clear()

    def changes(
        self, stored: Mapping[str, str], encode: Callable[[Any], str], decode: Callable[[str], Any]
    ) -> dict[str, str | None]:
        """Returns the text of each value that must be saved, and ``None`` for each key that was removed."""
        changes: dict[str, str | None] = dict.fromkeys(stored.keys() - self.keys())
        for key, value in dict.items(self):  # `self.items()` would count as reading every key.
            old = None if key in self.assigned or key in self.defaults else stored.get(key)
            if old is not None and (key in self.unread or isinstance(value, (str, int, float))):
                continue
            text = encode(value)
            # Another SDK may have formatted an equal value differently.
            if old is None or (text != old and text != encode(decode(old))):
                changes[_json_key(key)] = text
        return changes

    def mark_saved(self) -> None:
        self.assigned.clear()
        self.defaults.clear()

    def _note_removal(self, key: str) -> None:
        if key in self:
            self.mark_modified()
        self.removed.add(key)
        self.assigned.discard(key)


def _json_key(key: object) -> str:
    """Converts a key such as ``1`` as the frameworks' own serializers do."""
    return key if isinstance(key, str) else str(*json.loads(json.dumps({key: None})))


def _touch_first(name: str) -> Callable[..., Any]:
    method, uses_key, uses_all = getattr(SessionValues, name), name in _KEY_METHODS, name in _ALL_VALUES_METHODS

    @functools.wraps(method)
    def call(session: SessionValues, /, *arguments: Any, **options: Any) -> Any:
        session.touch()
        if uses_all or (uses_key and arguments and arguments[0] in session.unread):
            keys = session.unread.copy() if uses_all else {arguments[0]}
            session._track(keys)
            session.unread -= keys
        return method(session, *arguments, **options)

    return call


_KEY_METHODS = ("__delitem__", "__getitem__", "__setitem__", "get", "pop", "setdefault")
_ALL_VALUES_METHODS = ("__or__", "__ror__", "copy", "items", "popitem", "values")
# Because `__iter__` is overridden, `dict(session)` and `**session` use `__getitem__`.
_OTHER_METHODS = "__contains__ __eq__ __ior__ __iter__ __len__ __ne__ __repr__ __reversed__ clear keys update"
for _name in (*_KEY_METHODS, *_ALL_VALUES_METHODS, *_OTHER_METHODS.split()):
    setattr(SessionValues, _name, _touch_first(_name))
