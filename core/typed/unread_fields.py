"""Keeps the stored fields that the type of an `update` does not have, such as a newer class's.

The fields belong to the object that was read without them, wherever the function moves it. An
object that the function has rebuilt, as with `dataclasses.replace`, takes over the fields of the
one whose place it has.
"""

from __future__ import annotations

from collections import defaultdict, deque
from contextlib import suppress
from typing import Any, NamedTuple

from quorate.core.errors import UsageError  # tidy-ok: errors lie below everything
from quorate.core.typed.details import nested_parts, without_root
from quorate.core.typed.discarded_fields import CompletedRead, attributes_by_key
from quorate.core.typed.exact_types import to_builtins
from quorate.core.typed.serialize import flatten


class _Part(NamedTuple):
    """An object or a container, as it was before the function ran."""

    value: Any
    form: str
    """For an item of a list: recognises an unchanged copy."""
    unread: dict[Any, Any]
    parts: dict[Any, _Part]
    """The nested parts, by attribute, key or index."""
    has_unread: bool


def _parts(value: Any, plain: Any) -> list[tuple[Any, Any, Any]]:
    """Like `nested_parts`, with an attribute in place of its alias, and with the items of sets."""
    value = without_root(value)
    if isinstance(value, set | frozenset):
        return [(at, _member_of(value, item), item) for at, item in enumerate(plain)]
    names = attributes_by_key(value.__class__) or {}
    return [(names.get(key, key), part, item) for key, part, item in nested_parts(value, plain)]


def _member_of(members: Any, plain: Any) -> Any:
    """Return the object in a set that agrees with a stored item in the fields that both have."""
    for member in members if plain.__class__ is dict else ():
        form = flatten(member)
        if form.__class__ is dict and all(
            plain.get(key, part) == part for key, part in form.items()
        ):
            return member
    return None


def _form(value: Any) -> str:
    with suppress(TypeError, ValueError):
        return repr(flatten(value))
    return ""


def unread_fields(read: CompletedRead, what: str) -> UnreadFields | None:
    """Return what a read has left out, or None if it has left out nothing."""
    with suppress(Exception):  # the result may be anything
        if to_builtins(read.result) == read.plain:
            return None
    fields = UnreadFields(read, what)
    return fields if fields.root.has_unread else None


class UnreadFields:
    """The fields that one read has left out. `what` names the value in errors."""

    def __init__(self, read: CompletedRead, what: str) -> None:
        self._read = read
        self._what = what
        self._is_used: dict[object, bool] = {}
        self._by_id: dict[int, _Part] = {}
        self._reused: set[int] = set()
        self.root = self._record(read.result, read.plain, "")

    def _record(self, value: Any, plain: Any, form: str) -> _Part:
        if value is None or plain.__class__ not in (dict, list):
            return _Part(value, form, {}, {}, has_unread=False)
        is_list = plain.__class__ is list
        unread = {} if is_list else self._left_out(value, plain)
        parts = {
            key: self._record(part, item, _form(part) if is_list else "")
            for key, part, item in _parts(value, plain)
            if key not in unread
        }
        has_unread = bool(unread) or any(part.has_unread for part in parts.values())
        self._by_id[id(value)] = recorded = _Part(value, form, unread, parts, has_unread)
        return recorded

    def _left_out(self, value: Any, plain: dict[Any, Any]) -> dict[Any, Any]:
        value = without_root(value)
        known: Any = attributes_by_key(value.__class__)
        if known is None:  # Pydantic drops the undeclared keys of a `TypedDict`
            known = value if value.__class__ is dict and len(value) < len(plain) else plain
        if keys := [key for key in plain if key not in known]:
            with suppress(TypeError, ValueError):
                written = flatten(value)  # with extra and computed fields
                keys = [key for key in keys if key not in written]
        # Each question reads the whole value again, so objects of one layout share the answer.
        layout = (value.__class__, *plain)
        for key in keys:
            if (key, layout) not in self._is_used:
                self._is_used[key, layout] = self._read.is_used(key, plain)
        return {key: plain[key] for key in keys if not self._is_used[key, layout]}

    def restore(self, value: Any, plain: Any) -> Any:
        """Add the fields to `plain`, the plain form of the function's result `value`.

        Raises:
            UsageError: It is unknown to which items of a list the fields belong.
        """
        self._find_reused(value, plain)
        self._restore(value, plain, self.root)
        return plain

    def _find_reused(self, value: Any, plain: Any) -> None:
        self._reused.add(id(value))
        for _, part, item in _parts(value, plain) if plain.__class__ in (dict, list) else ():
            self._find_reused(part, item)

    def _restore(self, value: Any, plain: Any, before: _Part | None) -> None:
        """`before` is the part that had the place of `value`."""
        if value is None or plain.__class__ not in (dict, list):
            return
        if before and not (self._is_replaced(before) and _succeeds(value, before.value)):
            before = None
        before = self._by_id.get(id(value), before)
        parts = _parts(value, plain)
        earlier = before.parts if before else {}
        if before and plain.__class__ is list:
            earlier = self._aligned(earlier, parts)
        for key, part, item in parts:
            self._restore(part, item, earlier.get(key))
        if before and plain.__class__ is dict:
            plain.update({key: item for key, item in before.unread.items() if key not in plain})

    def _is_replaced(self, part: _Part) -> bool:
        return id(part.value) not in self._reused

    def _aligned(self, old: dict[Any, _Part], new: list[tuple[Any, Any, Any]]) -> dict[Any, _Part]:
        """Return the predecessor of each new item of a list that is not one of the old objects.

        An unchanged copy is recognised. Other items are paired in order between recognised ones.
        """
        copied = defaultdict[str, deque[_Part]](deque)
        for part in filter(self._is_replaced, old.values()):
            copied[part.form].append(part)
        aligned, added, anchor = dict[Any, _Part](), defaultdict[int, list[Any]](list), 0
        for at, value, _ in new:
            same = self._by_id.get(id(value))
            if same is None and (copies := copied.get(_form(value))):
                same = aligned[at] = copies.popleft()
            if same is None:
                added[anchor].append(at)
            else:
                anchor = id(same)
        recognised = set(map(id, aligned.values()))
        removed, anchor = defaultdict[int, list[_Part]](list), 0
        for part in old.values():
            if id(part) in recognised or not self._is_replaced(part):
                anchor = id(part)
            else:
                removed[anchor].append(part)
        for anchor, places in added.items():
            if len(places) == len(removed[anchor]):
                aligned.update(zip(places, removed[anchor], strict=True))
            elif any(part.has_unread for part in removed[anchor]):
                raise UsageError(
                    f"{self._what}: the function passed to update() replaced {len(removed[anchor])}"
                    f" items of a list by {len(places)}, and they have stored fields that their "
                    "class lacks; nothing was stored. Change the items in place, or use put()"
                )
        return aligned


def _succeeds(new: object, old: object) -> bool:
    """Return whether `new` can be another version of `old`, unlike another member of a union."""
    are_objects = attributes_by_key(new.__class__) and attributes_by_key(old.__class__)
    return not are_objects or isinstance(new, old.__class__)
