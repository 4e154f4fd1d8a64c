"""Decides which snapshots of a fold are valid and which to keep.

A snapshot is only a cache. It is keyed by the fold's name, version, code and initial state, so a
changed fold never receives an old state. The code includes the functions and constants that it
refers to. A snapshot is valid only if all other events sort after those that it includes.
A late event after a network partition therefore makes it unusable, but never makes a result wrong.
"""

from __future__ import annotations

import dis
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from decimal import Decimal
from hashlib import blake2b
from types import CodeType, FunctionType, ModuleType
from typing import Any, Final, NamedTuple, cast

from quorate.consistency.events.event import Event, Version, counted, covers
from quorate.core import codec
from quorate.core.errors import UsageError
from quorate.core.usage_warnings import is_library

FORMAT: Final = 1
SLOTS: Final = 4
STATE_BYTES_MAX: Final = 512 * 1024
_CONSTANTS: Final = (bool, int, float, str, bytes, Decimal)
_STORES: Final = ("STORE_GLOBAL", "STORE_ATTR")
_WRAPPED: Final = ("__wrapped__", "__func__", "__self__", "func", "fget")
"""Where decorators, methods, `partial` and properties keep their function."""
_CLASS_NOTES: Final = ("__doc__", "__firstlineno__")
"""These do not affect a result, and a generated docstring can contain an address."""

FoldFunction = Callable[[Any, Event], Any]
"""A synchronous function from (state, event) to the next state. It may mutate the state."""
Order = tuple[int, str, int]


class Snapshot(NamedTuple):
    """The state of a fold after all events of `version`."""

    version: Version
    last: Order
    """The sort key of the last included event."""
    state: bytes

    @property
    def events(self) -> int:
        """The number of included events."""
        return counted(self.version)


def fold_id(
    fold: FoldFunction, initial: bytes, *, name: str | None, version: int, view: str
) -> str | None:
    """Return the 32 hex digits that key a fold's snapshots. `view` names the strands it reads.

    A fold that captures values and has no `name` gets None, because its code does not identify it.
    """
    is_plain = type(fold) is FunctionType and not fold.__closure__
    if not name and (not is_plain or fold.__defaults__ or fold.__kwdefaults__):
        return None
    own = name or f"{fold.__module__}:{fold.__qualname__}"
    # The salt is part of the IDs of stored snapshots.
    hashed = blake2b(digest_size=16, salt=b"2")
    for part in (own, str(version), view):
        hashed.update(part.encode() + b"\0")
    hashed.update(initial + b"\0")
    _hash_reachable(hashed, fold)
    return hashed.hexdigest()


def _hash_reachable(hashed: Any, fold: FoldFunction) -> None:
    """Hash the program's code that a fold refers to, in an order that every process shares."""
    package = f"{getattr(fold, '__module__', '')}".partition(".")[0]
    pending: list[Any] = [fold]
    seen: set[int] = set()  # `pending` keeps these objects alive
    constants: list[tuple[str, object]] = []
    assigned: set[str] = set()  # such as counters, whose values would differ in every rebuild
    for item in pending:  # the list grows
        if id(item) in seen or type(item) in _CONSTANTS:
            continue
        seen.add(id(item))
        kind = cast("type[Any]", type(item))
        if kind in (dict, list, tuple):  # such as a table of handlers
            pending += filter(callable, item.values() if kind is dict else item)
            continue
        if kind.__module__ in ("builtins", "functools"):
            pending += [getattr(item, name, None) for name in _WRAPPED]
        owner = item if kind is FunctionType or issubclass(kind, type) else kind
        module = str(owner.__module__)
        if not _is_own(module, package):
            continue
        if kind is FunctionType:
            used = _globals_of(item, _hash_code(hashed, item.__code__, assigned), package)
            used += [("", default) for default in item.__defaults__ or ()]
            used += (item.__kwdefaults__ or {}).items()
            for cell in item.__closure__ or ():
                with suppress(ValueError):  # the cell is empty
                    pending.append(cell.cell_contents)
        else:
            used = [pair for pair in vars(owner).items() if pair[0] not in _CLASS_NOTES]
            pending += owner.__bases__
        constants += [(name, part) for name, part in used if type(part) in _CONSTANTS]
        pending += [part for _, part in used]
    hashed.update(repr([part for name, part in constants if name not in assigned]).encode())


def _is_own(module: str, package: str) -> bool:
    """Return whether a module is part of the program, which may be an installed package."""
    return module.partition(".")[0] == package or not is_library(module)


def _globals_of(function: FunctionType, names: list[str], package: str) -> list[tuple[str, Any]]:
    """Return the globals with these names, also those of modules, as in `prices.net(order)`."""
    spaces = [function.__globals__]
    used: list[tuple[str, Any]] = []
    for space in spaces:  # the list grows
        for name, part in ((name, space[name]) for name in names if name in space):
            if type(part) is not ModuleType:
                used.append((name, part))
            elif _is_own(part.__name__, package) and all(vars(part) is not s for s in spaces):
                spaces.append(vars(part))
    return used


def _hash_code(hashed: Any, code: CodeType, assigned: set[str]) -> list[str]:
    """Hash a function's code, note the names that it assigns, and return all that it uses."""
    stores = (op for op in dis.get_instructions(code) if op.opname in _STORES)
    assigned.update(op.argval for op in stores)
    names = list(code.co_names)
    hashed.update(code.co_code)
    hashed.update(repr(code.co_names).encode())
    for const in code.co_consts:
        if isinstance(const, CodeType):
            names += _hash_code(hashed, const, assigned)
        elif isinstance(const, frozenset):
            hashed.update(repr(sorted(map(repr, cast("frozenset[Any]", const)))).encode())
        else:
            hashed.update(repr(const).encode())
    return names


def to_row(snapshot: Snapshot) -> list[Any]:
    flat = [part for pair in sorted(snapshot.version.items()) for part in pair]
    return [FORMAT, flat, list(snapshot.last), snapshot.state]


def from_row(row: Any) -> Snapshot | None:
    """Parse a snapshot from a stored row, or return None."""
    try:
        form, flat, (stamp, strand, number), state = row
        version = dict(zip(flat[::2], flat[1::2], strict=True))
        good = form == FORMAT and isinstance(state, bytes) and isinstance(stamp, int)
        if not good or version.get(strand) != number:
            return None
        return Snapshot(version, (stamp, strand, number), state)
    except (TypeError, ValueError, AttributeError):
        return None


def encoded_state(state: Any) -> bytes | None:
    """Encode the state. Return None if it is too large or does not survive a round trip."""
    try:
        data = codec.encode_value(state)
    except UsageError:
        return None
    same = len(data) <= STATE_BYTES_MAX and codec.decode_value(data) == state
    return data if same else None


class Target(NamedTuple):
    """The upper bounds of a read or rebuild: a stamp and a version. None means no bound."""

    stamp: int | None = None
    version: Version | None = None

    def takes(self, event: Event) -> bool:
        if self.stamp is not None and event.stamp > self.stamp:
            return False
        return self.version is None or event.number <= self.version.get(event.strand, 0)


def usable(snapshot: Snapshot, target: Target, following: Mapping[str, Order]) -> bool:
    """Return whether a rebuild may start from this snapshot.

    `following` has, for each strand, the sort key of the first event after the snapshot.
    """
    if target.stamp is not None and snapshot.last[0] > target.stamp:
        return False
    if target.version is not None and not covers(target.version, snapshot.version):
        return False
    return all(order > snapshot.last for order in following.values())


def slot_for(kept: Sequence[Snapshot | None], count: int) -> int:
    """Choose the slot for a new snapshot of `count` events.

    It is an empty slot, a slot with the same count, or else the slot whose removal leaves the
    smallest relative gap between the remaining snapshots.
    """
    for slot, one in enumerate(kept):
        if one is None or one.events == count:
            return slot
    rows = sorted((one.events, slot) for slot, one in enumerate(kept) if one is not None)
    counts = sorted([*(row[0] for row in rows), count])

    def hole(row: tuple[int, int]) -> float:
        at = counts.index(row[0])
        if at == len(counts) - 1:
            return float("inf")  # the newest stays
        return counts[at + 1] / max(1, counts[at - 1] if at else 1)

    return min(rows, key=hole)[1]


def next_due(folded: int, every: int) -> int:
    """Return the event count at which a fold takes its next snapshot. The intervals grow."""
    return folded + max(every, folded // 4)
