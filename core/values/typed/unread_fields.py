"""Keeps the stored fields that the type of a read does not have, such as a newer class's.

The fields belong to the object that was read without them, wherever the function moves it. An
object that the function has rebuilt, as with `dataclasses.replace`, takes over the fields of the
one whose place it has. In a list, a place proves nothing, so an item needs evidence of its origin.
"""

from collections import defaultdict, deque
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final, NamedTuple

from quorate.core.errors import UsageError
from quorate.core.values.typed.details import Reordered, nested_parts, without_root
from quorate.core.values.typed.discarded_fields import CompletedRead, attributes_by_key
from quorate.core.values.typed.exact_types import to_builtins
from quorate.core.values.typed.serialize import flatten

_NESTED: Final = (dict, Reordered, list, tuple)


class _ReadPart(NamedTuple):
    """An object or a container, as it was before the function ran."""

    value: Any
    form: str
    """For an item of a list: recognises an unchanged copy."""
    clues: dict[object, Any]
    """For an item of a list: recognises a changed copy. The values keep their addresses in use."""
    unread: dict[Any, Any]
    parts: dict[Any, _ReadPart]
    """The nested parts, by attribute, key or index."""
    has_unread: bool


def _parts(value: Any, plain: Any) -> list[tuple[Any, Any, Any]]:
    """Like `nested_parts`, with an attribute in place of its alias."""
    names = attributes_by_key(without_root(value).__class__) or {}
    parts = nested_parts(value, plain, flat_lists=True)
    return [(names.get(key, key), part, item) for key, part, item in parts]


def _form(value: Any) -> str:
    with suppress(TypeError, ValueError):
        return repr(flatten(value))
    return ""


def _fields(value: Any, plain: Any) -> Iterator[tuple[Any, Any, Any]]:
    """Yield (name, value, plain form) for an object's fields, or for all that a container holds."""
    value = without_root(value)
    kind: Any = value.__class__
    if names := plain.__class__ is dict and attributes_by_key(kind):
        for key, name in names.items():
            if key in plain:
                yield name, getattr(value, name, None), plain[key]
        return
    if issubclass(kind, dict | frozendict) and plain.__class__ is dict:
        fields = [(key, part, plain.get(key)) for key, part in value.items()]
    elif issubclass(kind, list | tuple | deque) and plain.__class__ in (list, tuple):
        fields = [(None, *pair) for pair in zip(value, plain, strict=False)]
    else:
        return
    for name, part, item in fields:
        yield name, part, item
        for inner, held, form in _fields(part, item):
            yield inner if name is None else (name, inner), held, form


def _clues(value: Any, plain: Any, *, is_stored: bool) -> dict[object, Any]:
    """Return what a copy shares with its origin: the `id`, and the very objects in its fields.

    Equal values are not enough: a new item may have the same quantity or status by chance.
    """
    fields = list(_fields(value, plain))
    clues: dict[object, Any] = {
        (name, id(part)): part
        for name, part, item in fields
        if not is_stored or _is_own(part, item)
    }
    keys = [field for field in fields if field[0] == "id"]
    if fields and not (is_stored and (clues or keys)):  # the last resort is a first field
        name, part, _ = fields[0]
        if str(name).endswith("_id") or (type(part) is str and len(part) == 1):
            keys.append(fields[0])
    return clues | {(name, _form(part)): None for name, part, item in keys if item is not None}


def _is_own(value: Any, plain: Any) -> bool:
    """Return whether a read has made this object, unlike a constant or one that Python shares."""
    if plain.__class__ in _NESTED:
        return bool(plain)
    if value is not plain or value is None:
        return False
    if isinstance(value, str | bytes):
        return len(value) > 1
    return not (isinstance(value, int) and -5 <= value <= 256)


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
        self._by_id: dict[int, _ReadPart] = {}
        self._reused: set[int] = set()
        self.root = self._record(read.result, read.plain, is_item=False)

    def _record(self, value: Any, plain: Any, *, is_item: bool) -> _ReadPart:
        form = _form(value) if is_item else ""
        if value is None or plain.__class__ not in _NESTED:
            return _ReadPart(value, form, {}, {}, {}, has_unread=False)
        clues = _clues(value, plain, is_stored=True) if is_item else {}
        is_list = plain.__class__ is not dict
        unread = {} if is_list else self._left_out(value, plain)
        parts = {
            key: self._record(part, item, is_item=is_list)
            for key, part, item in _parts(value, plain)
            if key not in unread
        }
        has_unread = bool(unread) or any(part.has_unread for part in parts.values())
        self._by_id[id(value)] = recorded = _ReadPart(value, form, clues, unread, parts, has_unread)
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

    def warn(self) -> None:
        """Log the fields, unless they were logged before."""
        self._read.warn_of_discarded_fields()

    def restore(self, value: Any, plain: Any) -> Any:
        """Add the fields to `plain`, the plain form of the function's result `value`.

        Raises:
            UsageError: It is unknown to which items of a list the fields belong.
        """
        self._reused.clear()  # a turn may write the key several times
        self._find_reused(value, plain)
        self._restore(value, plain, self.root)
        return plain

    def _find_reused(self, value: Any, plain: Any) -> None:
        self._reused.add(id(value))
        for _, part, item in _parts(value, plain) if plain.__class__ in _NESTED else ():
            self._find_reused(part, item)

    def _restore(self, value: Any, plain: Any, before: _ReadPart | None) -> None:
        """`before` is the part that had the place of `value`."""
        if value is None or plain.__class__ not in _NESTED:
            return
        if before and not (self._is_replaced(before) and _succeeds(value, before.value)):
            before = None
        before = self._by_id.get(id(value), before)
        parts = _parts(value, plain)
        earlier = before.parts if before else {}
        is_dict = issubclass(plain.__class__, dict)
        if before and not is_dict:
            earlier = self._aligned(earlier, parts)
        for key, part, item in parts:
            self._restore(part, item, earlier.get(key))
        if before and is_dict:
            plain.update({key: item for key, item in before.unread.items() if key not in plain})

    def _is_replaced(self, part: _ReadPart) -> bool:
        return id(part.value) not in self._reused

    def _aligned(
        self, old: dict[Any, _ReadPart], new: list[tuple[Any, Any, Any]]
    ) -> dict[Any, _ReadPart]:
        """Return the predecessor of each new item of a list that is not one of the old objects.

        An item succeeds the only removed one whose clues it has, or else one that it equals.
        """
        removed = {id(part): part for part in old.values() if self._is_replaced(part)}
        added = {at: value for at, value, _ in new if id(value) not in self._by_id}
        if not any(part.has_unread for part in removed.values()):
            return {}
        aligned = _by_clues(removed, [item for item in new if item[0] in added])
        for at, part in aligned.items():
            del added[at], removed[id(part)]
        copies = defaultdict[str, tuple[list[int], list[_ReadPart]]](lambda: ([], []))
        for at, value in added.items():
            copies[_form(value)][0].append(at)
        for part in removed.values():
            copies[part.form][1].append(part)
        unknown, is_any_left = dict[object, Any](), False
        for places, parts in copies.values():
            if len(places) == len(parts):
                aligned.update(zip(places, parts, strict=True))
            else:
                unknown.update({added[at].__class__: added[at] for at in places})
                is_any_left |= bool(parts)
        # Equality is then in doubt too: `[1, 2]` may have become `[2, 3]` by addition.
        at_stake = [part.value for part in removed.values() if is_any_left and part.has_unread]
        if any(_succeeds(value, before) for value in unknown.values() for before in at_stake):
            raise UsageError(
                f"{self._what}: the new value replaces items of a list that have stored fields "
                "that their class lacks, and it is unclear which new item continues which; nothing "
                "was stored. Change the items in place, remove and add items in separate writes, "
                "or delete the key first to drop those fields"
            )
        return aligned


def _by_clues(
    removed: dict[int, _ReadPart], added: list[tuple[Any, Any, Any]]
) -> dict[Any, _ReadPart]:
    """Pair each added item with a removed one, if neither shares a clue with any other."""
    owners = dict[object, int | None]()
    for key, part in removed.items():
        for clue in part.clues:
            owners[clue] = None if clue in owners else key
    heirs = defaultdict[int, list[Any]](list)
    for at, value, plain in added:
        origins = {
            key for clue in _clues(value, plain, is_stored=False) if (key := owners.get(clue))
        }
        for key in origins:
            heirs[key].append(at if len(origins) == 1 else None)
    return {
        at: removed[key] for key, (at, *others) in heirs.items() if at is not None and not others
    }


def _succeeds(new: object, old: object) -> bool:
    """Return whether `new` can be another version of `old`, unlike another member of a union."""
    are_objects = attributes_by_key(new.__class__) and attributes_by_key(old.__class__)
    return not are_objects or isinstance(new, old.__class__)
