"""Checks the history of the subject `stores`, mostly with the checkers of `consistency/check`.

It adds only checks that need the simulator's global view, such as which write has the highest
stamp.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any, cast

from quorate.chaos.selftest.subjects.stores import settings
from quorate.chaos.selftest.subjects.stores.checker_histories import (
    Record,
    at_rest,
    operation_of,
    update_of,
)
from quorate.chaos.selftest.subjects.stores.history import Call, Edit
from quorate.chaos.selftest.subjects.stores.host_view import HostView
from quorate.chaos.selftest.subjects.stores.invariants import Oracle
from quorate.chaos.selftest.subjects.stores.settings import LEDGER, TEXT_ITEMS
from quorate.consistency.check import convergence, linearizability, session, staleness
from quorate.consistency.check.history import History, Operation
from quorate.consistency.check.register_model import Register
from quorate.consistency.check.verdict import Verdict
from quorate.consistency.replica.states import RegisterEntry, RegisterState
from quorate.consistency.store.merge_functions import Merger
from quorate.consistency.store.visible_state import view_of
from quorate.consistency.strong_plane import ABSENT
from quorate.core.values import codec

TEXTS_MAX = 4


def findings_of(what: str, verdict: Verdict) -> list[str]:
    """Convert a verdict's anomalies to findings. An inconclusive verdict is not a finding."""
    return [f"{what}: {one.kind}: {one.text}" for one in verdict.anomalies[:TEXTS_MAX]]


# --- calls ----------------------------------------------------------------------------------------


def evaluate(watch: Oracle) -> list[str]:
    """Return the violations in the calls of a run."""
    record = Record(watch.calls, watch.strong_writes())
    return [*_sessions(record), *_bounded(record), *_strong(record), *_ledgers(record)]


def _sessions(record: Record) -> list[str]:
    """Check read-your-writes, monotonic reads, monotonic writes and writes-follow-reads."""

    def wanted(call: Call) -> Operation | None:
        if call.kind == "get":
            return record.read(call) if call.level == "session" else None
        if call.level not in ("session", "strong") or not call.writes:
            return None
        if call.outcome == "ok" and not call.dot and not call.strong_version:
            return None  # a promotion that had nothing to write
        return operation_of(call, "write", call.value)

    return findings_of("sessions", session.check(record.history(wanted)))


def _bounded(record: Record) -> list[str]:
    """No bounded read is older than its bound, except for the hosts that it could not reach."""

    def wanted(call: Call) -> Operation | None:
        if call.level == "bounded":
            operation = record.read(call)
            away = {one.dot[0] for one in record.made(call.name) if one.host in call.unreachable}
            operation.value = {"ms": call.bound_ms, "unreachable": sorted(away)}
            return operation
        return operation_of(call, "write", call.value) if call.writes else None

    history = record.history(wanted)
    return findings_of("bounded", staleness.check(history, bound_ms=float("inf")))


def _strong(record: Record) -> list[str]:
    """Strong calls on one key are linearizable among themselves, whatever else is done to it."""
    promoted = record.promoted()

    def wanted(call: Call) -> Operation | None:
        if call.degraded:
            return None
        if call.kind == "strong_get":
            return operation_of(call, "read", None, result=call.seen and call.seen.value)
        if call.kind == "strong_put":
            return operation_of(call, "write", call.value)
        if call.kind == "promote" and call.id in promoted:
            return operation_of(call, "write", promoted[call.id])
        return None

    return findings_of("strong", linearizability.check(Register(), record.history(wanted)))


def _ledgers(record: Record) -> Iterator[str]:
    """When one session alone updates a key, each update sees all the acknowledged ones before."""
    acknowledged: dict[str, set[int]] = {}
    for call in record.calls.all:
        if not call.key.startswith(LEDGER) or call.kind != "update" or call.outcome != "ok":
            continue
        before = acknowledged.setdefault(call.name, set())
        lost = before.difference(call.value)
        if lost and not any(made.excused for made in record.made(call.name)):
            yield (
                f"lost value: update {call.id} of {call.name} on {call.host} wrote {call.value}, "
                f"without the acknowledged {sorted(lost)}"
            )
        before.add(call.own)


# --- final state ----------------------------------------------------------------------------------


def survived(watch: Oracle) -> bool:
    """Check the data of every owner after convergence. Return False if there was a violation."""
    record = Record(watch.calls, watch.strong_writes())
    names = sorted({(made.store, made.key) for made in watch.calls.made.values()})
    found: list[str] = []
    for store, key in names:
        shape = SHAPES.get(store) or SHAPES.get(f"{store}/{key.rstrip('0123456789')}")
        if shape is not None:
            found += _one_key(watch, record, store, key, shape)
        if store == "last":
            found += _winner(watch, record, key)
    for text in found:
        watch.find(text)
    return not found


def _owners(watch: Oracle, store: str, key: str) -> list[HostView]:
    first = watch.places[watch.ring.hosts[0]]
    return [watch.places[host_id] for host_id in first.data.owners(store, key)]


Shape = Callable[[Oracle, HostView, list[Edit]], tuple[list[tuple[str, Any]], Any]]
"""Maps a host and a key's updates to each update's (operation, value) and the host's value."""


def _one_key(watch: Oracle, record: Record, store: str, key: str, shape: Shape) -> list[str]:
    made = record.made(f"{store}/{key}")
    operations: list[Operation] = []
    reads: list[Operation] = []
    for host in _owners(watch, store, key):
        words, shown = shape(watch, host, made)
        if not operations:
            operations = [
                update_of(one, word, value, place)
                for place, (one, (word, value)) in enumerate(zip(made, words, strict=True))
            ]
        reads.append(_read(watch, host, store, key, "final", shown))
    if store == "last":
        for host in watch.places.values():  # any host may report a conflict, even a non-owner
            if not host.running:
                continue
            feed = _feed(watch, host, store, key)
            feed += [_written(one) for one in made if _collected(watch, one)]
            reads.append(_read(watch, host, store, key, "conflicts", feed))
    history = History([*operations, *at_rest(reads, len(operations))], "s")
    return findings_of("at rest", convergence.check(history))


def _read(watch: Oracle, host: HostView, store: str, key: str, f: str, shown: Any) -> Operation:
    now = watch.now()
    process, name = f"{f} {host.id}", f"{store}/{key}"
    return Operation(0, process, f, name, None, 0, now, "ok", shown, end=now, host=host.id)


def _value(watch: Oracle, host: HostView, store: str, key: str) -> Any:
    """Return the key's value on the host's local plane."""
    merge = settings.merge_of(host.id) if store == "merged" else None
    state = host.data.read(store, key)
    view = view_of(state, ABSENT, None if merge is None else Merger(merge))
    return None if view.value is None else codec.decode_value(view.value)


def _entries(host: HostView, store: str, key: str) -> list[RegisterEntry]:
    state = host.data.read(store, key)
    return state.entries if isinstance(state, RegisterState) else []


def _feed(watch: Oracle, host: HostView, store: str, key: str) -> list[Any]:
    """Return the key's losing values in the host's conflict feed, and in those of lost disks."""
    conflicts = [conflict for _, conflict in host.data.conflicts(store, limit=10_000)]
    conflicts += [conflict for conflict in watch.lost_conflicts if conflict.store == store]
    return [_plain(loser) for entry in conflicts if entry.key == key for loser in entry.losers]


def _replaced(one: Edit, by: Edit) -> bool:
    """Return whether the update `by` causally follows `one`."""
    actor, seq = one.dot
    follows = by.dot[0] == actor and by.dot[1] > seq  # even if the key was dropped in between
    return by is not one and (follows or by.overwrote.get(actor, 0) >= seq)


def _collected(watch: Oracle, made: Edit) -> bool:
    """Return whether an update is a collected tombstone, which can no longer conflict."""
    actor, seq = made.dot
    return made.is_delete and watch.collected().get(actor, 0) >= seq


def _plain(entry: RegisterEntry) -> Any:
    """Return an entry's value. A tombstone is identified by its dot."""
    if entry.value is None:
        return ["deleted", entry.actor, entry.seq]
    return codec.decode_value(entry.value)


def _written(made: Edit) -> Any:
    return ["deleted", *made.dot] if made.is_delete else made.value


# --- key types ------------------------------------------------------------------------------------


def _last(watch: Oracle, host: HostView, made: list[Edit]) -> tuple[list[tuple[str, Any]], Any]:
    """Describe a last-writer-wins register.

    If it has no entry, its value is the collected tombstone. That is the newest update, ignoring
    overwritten writes, excused losses and unacknowledged writes.
    """
    entries = _entries(host, made[0].store, made[0].key)
    words = [("write", _written(one)) for one in made]
    if entries:
        return words, _plain(max(entries, key=lambda e: (e.stamp, e.actor, e.seq)))
    left = [one for one in made if one.is_delete or (one.sure and not one.excused)]
    left = [one for one in left if not any(_replaced(one, by) for by in left)]
    top = max(left, key=lambda one: (one.stamp, *one.dot), default=made[0])
    return words, _written(top) if top.is_delete else None


def _siblings(watch: Oracle, host: HostView, made: list[Edit]) -> tuple[list[tuple[str, Any]], Any]:
    """Describe a register with siblings: all its values, and the tombstones that were not replaced.

    Clients cannot tell whether a host has collected a tombstone.
    """
    words = [("assign", _written(one)) for one in made]
    entries = _entries(host, made[0].store, made[0].key)
    shown = [_plain(entry) for entry in entries if entry.value is not None]
    left = [one for one in made if not one.excused]
    shown += [
        _written(one)
        for one in made
        if one.is_delete and not any(_replaced(one, by) for by in left)
    ]
    return words, shown


def _merged(watch: Oracle, host: HostView, made: list[Edit]) -> tuple[list[tuple[str, Any]], Any]:
    """Describe a merged register, to which each update adds its own number."""
    owns = {call.dot: call.own for call in watch.calls.all if call.dot is not None}
    words: list[tuple[str, Any]] = []
    for one in made:
        value: list[int] = one.value or []
        earlier = [cast(list[int], other.value or []) for other in made if _replaced(other, one)]
        new = set(value).difference(*earlier)
        words.append(("add", owns.get(one.dot, max(new, default=0))))
    return words, _value(watch, host, made[0].store, made[0].key) or []


def _counter(watch: Oracle, host: HostView, made: list[Edit]) -> tuple[list[tuple[str, Any]], Any]:
    words = [(op, arguments[0] if arguments else 1) for _, op, arguments in map(_operation, made)]
    return words, _value(watch, host, made[0].store, made[0].key) or 0


def _elements(watch: Oracle, host: HostView, made: list[Edit]) -> tuple[list[tuple[str, Any]], Any]:
    """Describe a set, or a map by its fields."""
    words: list[tuple[str, Any]] = []
    for _, op, arguments in map(_operation, made):
        words.append(("remove" if op == "remove" else "add", arguments[0]))
    shown: Any = _value(watch, host, made[0].store, made[0].key) or []
    return words, sorted(shown)


def _sequence(watch: Oracle, host: HostView, made: list[Edit]) -> tuple[list[tuple[str, Any]], Any]:
    """Describe a sequence of unique items."""
    words: list[tuple[str, Any]] = []
    for _, op, arguments in map(_operation, made):
        word = {"delete": "remove", "insert": "insert"}.get(op, "append")
        words.append((word, arguments[1][0] if op == "insert" else arguments[0]))
    return words, _value(watch, host, made[0].store, made[0].key) or []


def _texts(watch: Oracle, host: HostView, made: list[Edit]) -> tuple[list[tuple[str, Any]], Any]:
    """Describe long inserts, which must be complete or absent.

    An insert that was not acknowledged, or whose only disk was lost, may be partial.
    """
    items: list[list[Any]] = _value(watch, host, made[0].store, made[0].key) or []
    found = Counter(number for number, _, _ in items)
    words: list[tuple[str, Any]] = []
    shown: list[int] = []
    for one in made:
        number = _operation(one)[2][1][0][0]
        words.append(("insert", number))
        if found[number] == TEXT_ITEMS or (found[number] and (one.excused or not one.sure)):
            shown.append(number)
    return words, shown


def _operation(made: Edit) -> tuple[str, str, list[Any]]:
    kind, op, arguments = made.value
    return kind, op, arguments


SHAPES: dict[str, Shape] = {
    "last": _last,
    "sib": _siblings,
    "merged": _merged,
    "kinds/g_counter": _counter,
    "kinds/pn_counter": _counter,
    "kinds/or_set": _elements,
    "kinds/or_map": _elements,
    "kinds/sequence": _sequence,
    "kinds/text": _texts,
}
"""By store name, or by store name and key prefix."""


def _winner(watch: Oracle, record: Record, key: str) -> list[str]:
    """Check that no surviving acknowledged write has a higher stamp than the visible value.

    Collected tombstones are exempt, because a host whose clock was set back may write below them.
    """
    made = record.made(f"last/{key}")
    last = [one for one in made if not one.excused]
    sure = [one for one in last if one.sure and not any(_replaced(one, by) for by in last)]
    sure = [one for one in sure if not _collected(watch, one)]
    if not sure:
        return []
    best = max(sure, key=lambda one: (one.stamp, *one.dot))
    entries = _entries(_owners(watch, "last", key)[0], "last", key)
    if not entries:
        gone = any(o.is_delete and o.stamp >= best.stamp for o in made)
        return [] if gone else [f"{best.name}: {best.dot} had the highest stamp; it is gone"]
    top = max(entries, key=lambda e: (e.stamp, e.actor, e.seq))
    if (top.stamp, top.actor, top.seq) >= (best.stamp, *best.dot):
        return []
    return [f"{best.name}: {best.dot} has stamp {best.stamp}, but reads return stamp {top.stamp}"]
