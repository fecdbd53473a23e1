"""What the session objects of Flask and Starlette have in common."""

import copy
import json
import operator
import pickle
from collections.abc import Iterator
from typing import Any

from .compare import cases, same, stricter
from .sites import Site, Step

in_both = cases("flask", "starlette")
STORED = {"a": 1, "b": [1, {"c": None}], "d": {"e": {"f": "é😀"}}, "g": 2**70}
OPERATIONS: dict[str, Step] = {
    "__contains__": lambda s: ("a" in s, "z" in s),
    "__delitem__": lambda s: (s.__delitem__("a"), s.__delitem__("z")),
    "__eq__": lambda s: (operator.eq(s, STORED), operator.eq(STORED, s), s == {}),
    "__ne__": lambda s: (s != STORED, s != {}),
    "__getitem__": lambda s: (s["b"], s["z"]),
    "__ior__": lambda s: dict(s.__ior__({"a": 1, "z": 2})),
    "__iter__": sorted,
    "__len__": lambda s: (len(s), bool(s)),
    "__or__": lambda s: s | {"z": 1},
    "__ror__": lambda s: {"z": 1} | s,
    "__reversed__": lambda s: list(reversed(s)) == list(s)[::-1],
    "__setitem__": lambda s: (s.__setitem__("a", 1), s.__setitem__("z", (1, 2)), s.__setitem__("n", None)),
    "clear": lambda s: (s.clear(), len(s), s.update(z=1)),
    "copy": lambda s: (s.copy(), type(s.copy()), dict(s), {**s}),
    "fromkeys": lambda s: dict(s.fromkeys("xy", 1)),
    "get": lambda s: (s.get("a"), s.get("z"), s.get("z", 3)),
    "items": lambda s: dict(s.items()),
    "keys": lambda s: s.keys() & {"a", "z"},
    "pop": lambda s: (s.pop("a"), s.pop("z")),
    "pop with a default": lambda s: s.pop("z", 3),
    "popitem": lambda s: (s.update(z=1), s.popitem()),
    "setdefault": lambda s: (s.setdefault("z", 2), s.setdefault("n")),
    "setdefault of a stored key": lambda s: s.setdefault("a", 2),
    "update": lambda s: (s.update({"a": 2}, x=1), s.update([("y", 1)])),
    "values": lambda s: sorted(map(str, s.values())),
    "isinstance": lambda s: (isinstance(s, dict), isinstance(s["d"], dict)),
    "json": lambda s: json.loads(json.dumps(getattr(s, "_get_current_object", lambda: s)())),
    "deepcopy": lambda s: (copy.deepcopy(s["d"]), pickle.loads(pickle.dumps(s["d"]))),
    "nested change": lambda s: (s["d"]["e"].update(f=1), s["b"].append(2), setattr(s, "modified", True)),
}


def attempt(step: Step, session: Any) -> object:
    try:
        result = step(session)
    except KeyError as error:
        result = error.args
    return copy.deepcopy(result), session.modified, session.accessed


def test_every_method_of_dict_is_compared() -> None:
    unordered = {"__ge__", "__gt__", "__le__", "__lt__", "__hash__"}
    generic = {"__class_getitem__", "__doc__", "__getattribute__", "__init__", "__new__", "__repr__", "__sizeof__"}
    assert vars(dict).keys() - unordered - generic <= OPERATIONS.keys()


@cases(*(f"{framework}:{name}" for framework in ("flask", "starlette") for name in OPERATIONS))
@same
def test_method(site: Site, case: str) -> Iterator[object]:
    framework, name = case.split(":")
    getattr(site, framework)()
    site(lambda s: s.update(STORED))
    yield site(lambda s: attempt(OPERATIONS[name], s))
    yield site(dict)


@in_both
@same
def test_unused_session_sets_no_cookie(site: Site, case: str) -> Iterator[object]:
    getattr(site, case)()
    for step in (dict, lambda s: s.pop("a", None), lambda s: s.clear()):
        yield site(step), list(site.cookies), "Cookie" in site.response.headers["Vary"]


@in_both
@same
def test_number_as_key(site: Site, case: str) -> Iterator[object]:
    getattr(site, case)()(lambda s: s.update({1: {2: 3}}))
    yield site(dict)


@in_both
@same
def test_login_keeps_the_data_and_clear_removes_it(site: Site, case: str) -> Iterator[object]:
    getattr(site, case)()(lambda s: s.update(cart=["tea"]))
    for step in (lambda s: s.update(user="ada"), lambda s: s.update(user="ada"), lambda s: s.clear()):
        site(step)
        yield site(dict)


@in_both
@same
def test_clear_before_a_login_keeps_what_is_stored_again(site: Site, case: str) -> Iterator[object]:
    getattr(site, case)()(lambda s: s.update(cart=["tea"], state=1))
    for user in ("ada", "ada", "bob"):
        site(lambda s, user=user: (cart := s["cart"], s.clear(), s.update(cart=cart, user=user)))  # type: ignore[misc]
        yield site(dict)


ASSIGNMENTS: dict[str, Step] = {
    "item": lambda s: s.__setitem__("needs_code", True),
    "update": lambda s: s.update(needs_code=True),
    "setdefault": lambda s: s.setdefault("needs_code", True),
    "|=": lambda s: s.__ior__({"needs_code": True}),
    "new dict": lambda s: s.update(mfa={"pending": True}),
    "nested item": lambda s: s.setdefault("mfa", {}).update(pending=True),
    "default dict": lambda s: s.setdefault("mfa", {"pending": True}),
}


@cases(*(f"{framework}:{name}" for framework in ("flask", "starlette") for name in ASSIGNMENTS))
@same
def test_second_user_keeps_an_equal_value(site: Site, case: str) -> Iterator[object]:
    framework, name = case.split(":")
    getattr(site, framework)()
    for user in ("ada", "bob"):
        site(lambda s, user=user: (s.update(user=user), ASSIGNMENTS[name](s)))  # type: ignore[misc]
        yield site(dict)


@in_both
@stricter(
    original=[{"user": "bob", "note": "Ada's", "steps": ["otp", "otp"]}, {"note": "Ada's", "steps": ["otp", "otp"]}],
    curfew=[{"user": "bob", "steps": ["otp"]}, {}],
)
def test_data_of_a_user_ends_with_the_login(site: Site, case: str) -> Iterator[object]:
    getattr(site, case)()(lambda s: s.update(user="ada", note="Ada's", steps=["otp"]))
    site(lambda s: (s.update(user="bob"), s.setdefault("steps", []).append("otp")))
    yield site(dict)
    site(lambda s: s.pop("user"))
    yield site(dict)


@in_both
@stricter(original=[[]], curfew=[["tea"]])
def test_nested_change_is_saved_without_modified(site: Site, case: str) -> Iterator[object]:
    getattr(site, case)()(lambda s: s.update(cart=[]))
    site(lambda s: s["cart"].append("tea"))
    yield site(lambda s: s["cart"])


LOGOUTS: list[Step] = [
    lambda s: s.clear(),
    lambda s: s.pop("user"),
    lambda s: s.popitem(),
    lambda s: s.__delitem__("user"),
    lambda s: s.update(user=None),
]


@cases(*((framework, key) for framework in ("flask", "starlette") for key in ("user", None)))
@stricter(original=[("ada", None, "ada")] * 6, curfew=[("ada", None, None)] * 6)
def test_copied_cookie_ends_with_a_logout(site: Site, case: tuple[str, str | None]) -> Iterator[object]:
    getattr(site, case[0])(user_key=case[1])
    for logout in (*LOGOUTS, lambda s: (s.clear(), s.update(message="Goodbye"))):
        site.cookies.clear()
        site(lambda s: s.update(user="ada"))
        copied = dict(site.cookies)
        before = site(lambda s: s.get("user"))
        site(logout)
        after = site(lambda s: s.get("user"))
        site.cookies = copied
        site.wait(0, keeps_cookies=True)
        yield before, after, site(lambda s: s.get("user"))


@cases(*((framework, key) for framework in ("flask", "starlette") for key in ("user", "user_id", "userId", "_user_id")))
@stricter(original=[2, 2], curfew=[2, 0])
def test_revocation_ends_a_recognized_login(site: Site, case: tuple[str, str]) -> Iterator[object]:
    getattr(site, case[0])(user_key=None)(lambda s: s.update(cart=[]))
    site(lambda s: s.update({case[1]: {"id": 7}}))
    yield site(len)
    site.revoke("7")
    yield site(len)


@cases(*((framework, user) for framework in ("flask", "starlette") for user in ("7", "ada")))
@same
def test_guessed_login_becomes_a_full_one(site: Site, case: tuple[str, str]) -> Iterator[object]:
    getattr(site, case[0])()(lambda s: s.update(cart=["tea"]))
    site(lambda s: s.update(user_id=7))
    site(lambda s: (s.update(user=case[1]), case[1] == "7" and s.pop("user_id")))
    yield site(dict)


@in_both
@stricter(original=[None, None], curfew=["private, no-store", "private, no-store"])
def test_page_of_a_user_is_not_stored(site: Site, case: str) -> Iterator[object]:
    getattr(site, case)()
    for key in ("user_id", "user"):
        site(lambda s, key=key: s.update({key: "ada"}))  # type: ignore[misc]
        site(lambda _: None)
        yield site.response.headers.get("Cache-Control")
