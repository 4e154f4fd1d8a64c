"""Checks the history of an experiment against the guarantee of each level.

An acknowledged write survives if every host finally has it, or a write that rightly replaced it:

    strong               one that did not end before it began
    session, eventual    one with a later timestamp (last write wins)
    crdt                 none, because the elements of a set are merged

The history is that of `workload.py`, in which a key starts with the name of its store.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from quorate.chaos.workloads.workload import part
from quorate.consistency.check import models
from quorate.consistency.check.history import History, Operation
from quorate.consistency.check.verdict import Anomaly, Verdict, evaluated

WRITES = ("write", "insert")
CLOCK_ERROR_MS = 5.0
ANOMALIES_MAX = 100
RANK = "rank"


class _FinalValue(NamedTuple):
    """What one host finally has for one key."""

    value: Any
    rank: int


_Copy = dict[str, _FinalValue]
_Writes = dict[tuple[object, str], Operation]
"""By key and value."""
ABSENT = _FinalValue(None, 0)


def check(history: History, hosts: Sequence[str], stores: Sequence[str]) -> list[Verdict]:
    """Check a history with each checker that has something to check in it.

    Args:
        history: The operations of `MixWorkload`.
        hosts: The hosts, each of which must have done its final reads.
        stores: The stores that the operations used.

    Returns:
        The verdict `durability`, and any of `register`, `session` and `staleness`.
    """
    found = [_durability(history, hosts, stores)] if stores else []
    strong = [
        replace(op, witness=None)
        for op in history.operations
        if op.level in ("strong", "linearizable") and op.f in ("write", "read")
    ]
    if strong:
        found.append(models.check("register", history.only(strong)))
    ranked = history.only(_ranked(history))
    # Each session gets its own keys: a rank does not tell which concurrent writes a read saw.
    own = [replace(op, key=f"{op.key} in {op.session}") for op in ranked.operations if op.session]
    if own:
        found.append(models.check("session", history.only(own)))
    if any(op.level == "bounded" for op in ranked.operations):
        bound = part(ranked, lambda op: op.f in WRITES or op.level == "bounded")
        options = models.Options(clock_error_ms=CLOCK_ERROR_MS)
        found.append(models.check("staleness", bound, options))
    return found


def _store(op: Operation) -> str:
    return str(op.key).partition("/")[0]


def _ranked(history: History) -> Iterator[Operation]:
    """Yield the acknowledged operations on plain values, with their ranks as versions."""
    for op in history.operations:
        if op.outcome == "ok" and op.witness is not None and _store(op) != "crdt":
            rank = op.witness[1]
            dot = (RANK, rank) if op.f in WRITES else None
            yield replace(op, witness=None, dot=dot, versions={RANK: rank} if rank else {})


def _durability(history: History, hosts: Sequence[str], stores: Sequence[str]) -> Verdict:
    writes: _Writes = {(op.key, op.value): op for op in history.operations if op.f in WRITES}
    found: list[Anomaly] = []
    doubts: list[str] = []
    finals = [op for op in history.operations if op.f == "final"]
    for store in stores:
        copies: dict[str, _Copy] = {}
        for host in hosts:
            pages = [op for op in finals if (op.key, op.host) == (store, host)]
            if pages and pages[-1].result == {}:
                rows = (row for op in pages if op.result for row in op.result.items())
                copies[host] = {key: _FinalValue(*final) for key, final in rows}
            else:
                why = f": {pages[-1].error}" if pages and pages[-1].error else ""
                doubts.append(f"host {host} did not finish its final reads of {store!r}{why}")
        found += _lost(store, writes, copies)
        found += _diverged(copies)
        for host, copy in copies.items():
            for key, final in copy.items():
                found += _phantoms(key, final.value, writes, f"host {host} finally has", None)
    for op in history.operations:
        if op.f == "read" and op.outcome == "ok":
            found += _phantoms(op.key, op.result, writes, f"{op.where} read", op)
    found.sort(key=lambda anomaly: anomaly.kind != "lost-write")
    notes = [f"{len(found)} violations in all"] if len(found) > ANOMALIES_MAX else []
    count = len(writes) + len(finals)
    shown = found[:ANOMALIES_MAX]
    return evaluated("durability", count, shown, history=history, unknown=doubts, notes=notes)


def _lost(store: str, writes: _Writes, copies: dict[str, _Copy]) -> Iterator[Anomaly]:
    for op in writes.values():
        if op.outcome != "ok" or _store(op) != store:
            continue
        finals = {host: copy.get(str(op.key), ABSENT) for host, copy in copies.items()}
        lacking = [host for host, final in finals.items() if not _survives(op, final, writes)]
        if lacking:
            instead = finals[lacking[0]].value
            has = f"the older value {instead!r}" if isinstance(instead, str) else "no trace of it"
            text = (
                f"host {op.host} acknowledged the {op.level} write of {op.value!r} to {op.key!r} "
                f"({op.where}), but the final reads on {', '.join(lacking)} show {has}"
            )
            yield Anomaly("lost-write", text, (op,))


def _survives(write: Operation, final: _FinalValue, writes: _Writes) -> bool:
    if final.value is None:
        return False
    if _store(write) == "crdt":
        return write.value in final.value
    if _store(write) == "strong":
        last = writes.get((write.key, final.value))
        return last is None or last.ended > write.invoked
    return write.witness is None or final.rank >= write.witness[1]


def _diverged(copies: dict[str, _Copy]) -> Iterator[Anomaly]:
    for key in sorted({key for copy in copies.values() for key in copy}):
        (first, value), *rest = [
            (host, copy.get(key, ABSENT).value) for host, copy in copies.items()
        ]
        for host, other in rest:
            if other != value:
                text = f"{key!r} is finally {value!r:.80} on {first}, but {other!r:.80} on {host}"
                yield Anomaly("diverged", text)
                break


def _phantoms(
    key: object, shown: Any, writes: _Writes, who: str, read: Operation | None
) -> Iterator[Anomaly]:
    values: list[str] = [shown] if isinstance(shown, str) else shown or []
    for value in values:
        write = writes.get((key, value))
        if write is None or (read is not None and write.invoked > read.ended):
            why = "which nobody had written"
        elif write.outcome == "fail":
            why = f"although its write was refused ({write.where})"
        else:
            continue
        involved = tuple(op for op in (write, read) if op is not None)
        yield Anomaly("phantom-value", f"{who} {value!r} for {key!r}, {why}", involved)
