"""Lists the rate limits and circuit breakers, from a host's copy of their rows."""

from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any

from quorate.core.coordination.guard_and_barrier_rows import BREAKERS, FORMAT, LIMITS
from quorate.core.coordination.guards.circuit import REST, STATE, USUAL
from quorate.core.coordination.guards.guard_state import OPTIONS
from quorate.core.coordination.guards.ledger import PARTS
from quorate.core.coordination.guards.local_quota import PER_S
from quorate.core.coordination.kv import RANGE_KEYS_MAX
from quorate.core.errors import QuorateError
from quorate.core.machine.machine import Machine
from quorate.core.values import codec

Fields = dict[str, list[Any]]
"""The fields of a guard's rows, by part."""
Described = dict[str, Any]


def limits(machine: Machine, after: str, now_ms: int) -> Iterator[Described]:
    """Yield the rate limits after the name `after`. `now_ms` is the cluster time."""
    return _guards(machine, LIMITS, after, lambda rows: _limit(rows, now_ms))


def breakers(machine: Machine, after: str, now_ms: int) -> Iterator[Described]:
    """Yield the circuit breakers after the name `after`. `now_ms` is the cluster time."""
    return _guards(machine, BREAKERS, after, lambda rows: _breaker(rows, now_ms))


def _guards(
    machine: Machine, namespace: str, after: str, describe: Callable[[Fields], Described]
) -> Iterator[Described]:
    start = after and f"{after}\1"
    while first := machine.kv_range(start=start, ns=namespace, limit=1):
        name = first[0].key.partition("\0")[0]
        records = islice(machine.kv_rows(f"{name}\0", namespace), RANGE_KEYS_MAX)
        try:
            found = describe({one.key[len(name) + 1 :]: _fields(one.value) for one in records})
        except QuorateError, LookupError, TypeError, ValueError:  # any client can write here
            found = describe({}) | {"state": "unknown"}
        yield {"name": name, **found}
        start = f"{name}\1"


def _fields(value: bytes) -> list[Any]:
    version, *fields = codec.decode_value(value)
    if version != FORMAT:
        raise ValueError("a later release wrote this row")
    return fields


def _limit(rows: Fields, now_ms: int) -> Described:
    options: dict[str, Any] = dict(rows.pop(OPTIONS, [{}])[0])
    amount = float(options["amount"]) if "amount" in options else None
    slices = [row for row in rows.values() if row[1] and not (row[2:] and 0 < row[2] <= now_ms)]
    reserved = sum(row[0] for row in slices) / PARTS
    waiting = sum(not row[1] for row in rows.values())
    is_used_up = waiting or (amount is not None and reserved >= amount)
    return {
        "state": "used_up" if is_used_up else "available",
        "amount": amount,
        "per": float(options.get("per", PER_S)),
        "reserved": reserved if amount is None else min(reserved, amount),
        "waiting": waiting,
    }


def _breaker(rows: Fields, now_ms: int) -> Described:
    options = USUAL | rows.get(OPTIONS, [{}])[0]
    streak, reason, is_open = rows.get(STATE, [0, "", False])[:3]
    rest = rows.get(REST)
    # A rest period without a deadline lasts as long as its row.
    left_s = max(0.0, (rest[0] - now_ms) / 1000) if rest and rest[0] else None
    is_resting = rest is not None and left_s != 0
    return {
        "state": "closed" if not is_open else "open" if is_resting else "half_open",
        "failures": int(options["failures"]),
        "rest": float(options["rest"]),
        "consecutive_failures": int(streak),
        "probe_in_s": left_s if is_open and is_resting else None,
        "last_error": str(reason) or None,
    }
