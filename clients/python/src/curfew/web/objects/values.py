"""Internal. A dict that decodes each stored value on first use, and records what a comparison can't show."""

import functools
import json
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Self

from ..data import Changes, decode_value, encode_value, with_changes

type Path = tuple[str, ...]


class TrackedDict(dict[str, Any]):
    """A stored dict that the handler has taken. After a change of user, only this request's work may remain in it.

    That includes a field that was assigned its old value, because the field may restrict the new login.
    """

    def __init__(self, *arguments: Any, **items: Any) -> None:
        dict.__init__(self, *arguments, **items)
        self.assigned: set[str] = set()
        self.defaults: dict[str, Any] = {}
        """What ``setdefault`` would have stored under the keys that existed."""
        self.on_assign: Callable[[], object] = bool
        self._loaded: dict[str, tuple[Any, list[Any]]] = {}
        """Each stored value, and its items if it is a list."""
        self._detached: set[str] = set()
        """The keys of dropped lists and dicts, to which the handler may still add."""

    def _track(self, key: str, value: Any) -> None:
        if type(value) is dict:
            fields, value = value, TrackedDict()
            value.on_assign = self.on_assign
            for name, field in fields.items():
                value._track(name, field)
        self._loaded[key] = value, value.copy() if type(value) is list else []
        dict.__setitem__(self, key, value)

    def __setitem__(self, key: str, value: Any) -> None:
        dict.__setitem__(self, key, value)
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

    def drop_loaded(self) -> Iterator[Path]:
        """Keeps only what was assigned, and what was added to a stored list or dict. Yields the dropped booleans."""
        for key, (loaded, items) in self._loaded.items():
            if key in self._detached:
                self._detached.remove(key)
                dict.setdefault(self, key, loaded)
            if key not in self:
                continue
            if self[key] is loaded and isinstance(loaded, (TrackedDict, list)):
                if isinstance(loaded, list):
                    loaded[:], items[:] = _without(loaded, Counter(map(id, items))), []
                else:
                    yield from ((key, *path) for path in loaded.drop_loaded())
                if loaded or key in self.assigned or self.defaults.get(key) == loaded:
                    continue
                self._detached.add(key)
            if key in self.defaults and key not in self.assigned:
                dict.__setitem__(self, key, self.defaults[key])
            elif key not in self.assigned and isinstance(dict.pop(self, key), bool):
                yield (key,)


def _without(items: list[Any], counts: Counter[int]) -> Iterator[Any]:
    for item in items:
        counts[id(item)] -= 1
        if counts[id(item)] < 0:
            yield item


class SessionValues(TrackedDict):
    """The framework's session object. Its flags have the same meaning as in Flask and Starlette."""

    accessed = modified = is_cleared = False
    is_touched = False
    """Whether any method was called. Only some frameworks set ``accessed``."""
    encode: Callable[[Any], str] = staticmethod(encode_value)
    decode: Callable[[str], Any] = staticmethod(decode_value)
    on_clear: Callable[[], object] = bool

    def __init__(self, *arguments: Any, **items: Any) -> None:
        super().__init__(*arguments, **items)
        self.stored: dict[str, str] = {}
        """The JSON text of each stored value."""
        self.unread: set[str] = set()
        """The stored keys that the handler hasn't used, whose values are still placeholders."""
        self.used: set[str] = set()
        """The keys that the handler may have changed, or tried to remove."""

    def fill(self, stored: dict[str, str], placeholders: Iterable[tuple[str, Any]] | None = None) -> None:
        """Adds stored values, or replaces the ones with the same keys."""
        dict.update(self, placeholders or stored)
        self.stored |= stored
        self.unread.update(stored)
        self.used.difference_update(stored)

    def touch(self) -> None:
        self.is_touched = True

    def read(self, keys: Iterable[str]) -> None:
        """Decodes stored values."""
        for key in keys:
            self._track(key, value := self.decode(self.stored[key]))
            self.unread.remove(key)
            if not isinstance(value, (str, int, float)):
                self.used.add(key)

    def mark_accessed(self) -> None:
        self.accessed = True

    def mark_modified(self) -> None:
        self.accessed = self.modified = True

    def was_removed(self, key: str | None) -> bool:
        """Whether the handler tried to remove the key, even if it was missing."""
        return key in self.used and key not in self

    def __setitem__(self, key: str, value: Any) -> None:
        self._note_change(key, is_effective=True)
        super().__setitem__(key, value)

    def update(self, *arguments: Any, **items: Any) -> None:
        super().update(*arguments, **items)
        self.mark_modified()

    def __delitem__(self, key: str) -> None:
        self.pop(key)

    def pop(self, key: str, /, *default: Any) -> Any:
        self._note_change(key, is_effective=key in self)
        return super().pop(key, *default)

    def popitem(self) -> tuple[str, Any]:
        key, value = super().popitem()
        self._note_change(key, is_effective=True)
        return key, value

    def clear(self) -> None:
        self.empty()
        self.is_cleared = self.accessed = self.modified = True
        self.on_clear()

    def empty(self) -> None:
        """Removes all values, without a logout."""
        for contents in (self.unread, self.assigned, self._loaded):
            contents.clear()
        dict.clear(self)

    def changes(self, *, is_new: bool = False) -> dict[str, str | None]:
        """Returns the text of each value that must be saved, and ``None`` for each key that was removed."""
        stored = {} if is_new else self.stored
        changes: dict[str, str | None] = dict.fromkeys(stored.keys() - dict.keys(self))
        for key, value in dict.items(self):  # `self.items()` would decode every value.
            if key not in stored or key in self.assigned or key in self.defaults:
                changes[_json_key(key)] = self.stored[key] if key in self.unread else self.encode(value)
            elif key in self.used and (text := self.encode(value)) != stored[key]:
                # Another SDK may have formatted an equal value differently.
                changes |= {key: text} if text != self.encode(self.decode(stored[key])) else {}
        return changes

    def mark_saved(self, changes: Changes) -> None:
        """Records that the node has these changes."""
        self.stored = with_changes(self.stored, changes)
        self.assigned -= changes.keys()
        self.defaults = {key: value for key, value in self.defaults.items() if key not in changes}

    def _note_change(self, key: str, *, is_effective: bool) -> None:
        self.used.add(key)
        self.assigned.discard(key)
        if is_effective:
            self.mark_modified()


def _json_key(key: object) -> str:
    """Converts a key such as ``1`` as the frameworks' own serializers do."""
    return key if isinstance(key, str) else str(*json.loads(json.dumps({key: None})))


def _touch_first(name: str) -> Callable[..., Any]:
    method, uses_key, uses_all = getattr(SessionValues, name), name in _KEY_METHODS, name in _ALL_VALUES_METHODS

    @functools.wraps(method)
    def call(values: SessionValues, /, *arguments: Any, **options: Any) -> Any:
        if not values.is_touched:
            values.touch()
        if uses_all or (uses_key and arguments and arguments[0] in values.unread):
            values.read(values.unread.copy() if uses_all else arguments[:1])
        return method(values, *arguments, **options)

    return call


_KEY_METHODS = ["__getitem__", "__setitem__", "get", "pop", "setdefault"]
_ALL_VALUES_METHODS = ["__eq__", "__ne__", "__or__", "__repr__", "__ror__", "copy", "items", "popitem", "values"]
# Because `__iter__` is overridden, `dict(session)` and `**session` use `__getitem__`.
_OTHER_METHODS = ["__contains__", "__iter__", "__len__", "__reversed__", "clear", "keys", "update"]
for _name in _KEY_METHODS + _ALL_VALUES_METHODS + _OTHER_METHODS:
    setattr(SessionValues, _name, _touch_first(_name))
