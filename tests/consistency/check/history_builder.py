"""Builds small histories for tests, with one call per operation and sequential timestamps.

Nothing is checked here. The product's own code pairs the events.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

from quorate.consistency.check.history import Event, History, merge, pair
from quorate.consistency.check.models import Options, check
from quorate.consistency.check.verdict import Verdict

Events = list[Event]


def did(
    process: int | str,
    start: float,
    end: float,
    f: str,
    value: Any = None,
    result: Any = None,
    *,
    key: str | None = "x",
    type: str = "ok",
    **more: Any,
) -> Events:
    """An operation that was answered, by default with ok."""
    return [
        Event("invoke", process, float(start), f, key, value),
        Event(type, process, float(end), value=result, **more),  # type: ignore[arg-type]
    ]


def lost(
    process: int | str, start: float, f: str, value: Any = None, *, key: str = "x", **more: Any
) -> Events:
    """An operation that got no response."""
    return [Event("invoke", process, float(start), f, key, value, **more)]


def failed(
    process: int | str, start: float, end: float, f: str, value: Any = None, **more: Any
) -> Events:
    return did(process, start, end, f, value, type="fail", **more)


def write(process: int | str, start: float, end: float, value: Any, **more: Any) -> Events:
    return did(process, start, end, "write", value, **more)


def read(process: int | str, start: float, end: float, result: Any, **more: Any) -> Events:
    return did(process, start, end, "read", None, result, **more)


def cas(
    process: int | str, start: float, end: float, old: Any, new: Any, result: bool, **more: Any
) -> Events:
    return did(process, start, end, "cas", [old, new], result, **more)


def txn(process: int | str, start: float, end: float, *steps: list[Any]) -> Events:
    """The steps of a list transaction. Each read includes the value that it saw."""
    asked = [[*step[:2], None] if step[0] == "r" else step for step in steps]
    return did(process, start, end, "txn", asked, [list(step) for step in steps], key=None)


def kv_txn(
    process: int | str,
    start: float,
    end: float,
    compare: list[Any],
    then: list[Any],
    held: bool,
    results: list[Any],
    otherwise: list[Any] | None = None,
) -> Events:
    value = {"compare": compare, "then": then, "else": otherwise or []}
    return did(process, start, end, "txn", value, {"held": held, "results": results}, key=None)


def history(*calls: Events) -> History:
    return pair(merge(*calls))


class Case(NamedTuple):
    """A history with a known verdict, and its source."""

    name: str
    source: str
    model: str
    calls: list[Events]
    verdict: str
    kinds: frozenset[str] = frozenset()
    options: Mapping[str, Any] = {}

    def judge(self) -> Verdict:
        return check(self.model, history(*self.calls), Options(**self.options))


def held(model: str, name: str, source: str, *calls: Events, **options: Any) -> Case:
    return Case(name, source, model, list(calls), "held", frozenset(), options)


def broken(model: str, kind: str, name: str, source: str, *calls: Events, **options: Any) -> Case:
    return Case(name, source, model, list(calls), "broken", frozenset(kind.split()), options)


def unknown(model: str, name: str, source: str, *calls: Events, **options: Any) -> Case:
    return Case(name, source, model, list(calls), "unknown", frozenset(), options)
