"""Session data: JSON values that are stored with the session, even before login."""

from collections.abc import Callable, Coroutine
from typing import Any, TypeVar, overload

from ..calls import TrackedCall
from ..nodes import run
from ._entries import check_key, decode_value, encode_value
from ._store import DataStore as DataStore

T = TypeVar("T")


class AsyncSessionData:
    """A session's data, for asyncio. Each change is saved before its call returns."""

    __slots__ = ("_store", "state")  # `data.cart = []` raises instead of being lost.

    def __init__(self, store: DataStore) -> None:
        self._store = store
        self.state = store.state

    @overload
    def get(self, key: str) -> Coroutine[Any, Any, Any]: ...
    @overload
    def get(self, key: str, default: T) -> Coroutine[Any, Any, T]: ...
    def get(self, key: str, default: Any = None) -> Coroutine[Any, Any, Any]:
        """Returns a copy of the value, or ``default`` if there is none."""
        return self._get(key, default)

    @TrackedCall
    async def _get(self, key: str, default: Any) -> Any:
        return decode_value((await self._store.read()).get(check_key(key)), default)

    @TrackedCall
    async def set(self, key: str, value: object) -> None:
        """Stores a value. If the request has no session, this creates an anonymous one."""
        await self._store.write({check_key(key): encode_value(value)})

    @TrackedCall
    async def remove(self, key: str) -> Any:
        """Removes a value and returns it, or ``None``. Of several concurrent requests, only one receives it."""
        before, _ = await self._store.update(check_key(key), lambda _: None)
        return decode_value(before)

    @TrackedCall
    async def update(self, key: str, change: Callable[[Any], object], default: object = None) -> Any:
        """Replaces a value atomically, and returns the new one. ``change`` reruns if another request writes first."""
        default_text = encode_value(default)

        def change_text(text: str | None) -> str:
            value = change(decode_value(default_text if text is None else text))
            if value is None:  # As in `lambda cart: cart.append(item)`, which would erase the cart.
                raise TypeError("the function passed to update must return the new value")
            return encode_value(value)

        _, after = await self._store.update(check_key(key), change_text)
        return decode_value(after)


class SessionData:
    """A session's data, for threads. Each change is saved before its call returns."""

    __slots__ = ("_steps",)

    def __init__(self, steps: AsyncSessionData) -> None:
        self._steps = steps

    @overload
    def get(self, key: str) -> Any: ...
    @overload
    def get(self, key: str, default: T) -> T: ...
    def get(self, key: str, default: Any = None) -> Any:
        """Returns a copy of the value, or ``default`` if there is none."""
        return run(self._steps.get(key, default))

    def set(self, key: str, value: object) -> None:
        """Stores a value. If the request has no session, this creates an anonymous one."""
        run(self._steps.set(key, value))

    def remove(self, key: str) -> Any:
        """Removes a value and returns it, or ``None``. Of several concurrent requests, only one receives it."""
        return run(self._steps.remove(key))

    def update(self, key: str, change: Callable[[Any], object], default: object = None) -> Any:
        """Replaces a value atomically, and returns the new one. ``change`` reruns if another request writes first."""
        return run(self._steps.update(key, change, default))
