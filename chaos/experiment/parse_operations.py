"""Parses and validates the `[[operations]]` of an experiment file."""

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final, cast

from quorate.chaos.experiment import parse_values
from quorate.chaos.experiment.agent_loader import agent_class, check_call
from quorate.chaos.experiment.model import READ_LEVELS, WRITE_LEVELS, Operation, OperationKind
from quorate.chaos.experiment.source_text import Source
from quorate.core.errors import UsageError

ENTRIES_MAX: Final = 32
RATE_MAX_PER_S: Final = 1000
CLIENTS_MAX: Final = 64
KEYS_MAX: Final = 1000
VALUE_BYTES_MAX: Final = 65_536
TIMEOUT_MAX_S: Final = 30.0
OPERATIONS_MAX: Final = 1_000_000
"""The history is checked in memory, which limits the operations of one experiment."""
SHARED_KEYS: Final = ("hosts", "rate", "clients", "timeout")
KEYS: Final = {
    "write": ("keys", "value_bytes"),
    "insert": ("value_bytes",),
    "read": ("store", "staleness"),
    "call": ("args", "kwargs", "keys"),
}
"""The keys that each kind of operation takes besides `SHARED_KEYS`."""
USUAL_STORE: Final = {"linearizable": "strong", "session": "session"}


def read_mix(
    source: Source, hosts: Sequence[str], folder: Path, duration_s: float
) -> tuple[Operation, ...] | None:
    """Return the operations, or None if one of them is too wrong to say what it does."""
    if "operations" not in source.values and {"command", "clients", "on_start"} & {*source.values}:
        return ()  # the user's own code is the load
    entries: list[object] = []
    with source.at("operations"):
        listed = parse_values.items(source.values.get("operations", []), "[[operations]]")
        if not 1 <= len(listed) <= ENTRIES_MAX:
            raise UsageError(
                f'an experiment needs 1 to {ENTRIES_MAX} [[operations]], such as write = "strong"'
            )
        entries = listed
    found: list[Operation] = []
    for index, entry in enumerate(entries):
        with source.at("operations", index):
            table = parse_values.table(entry, "an operation")
            found += _operation(source, index, table, hosts, folder)
    if not found or len(found) < len(entries):
        return None
    for index, operation in enumerate(found):
        if operation.kind == "read":
            with source.at("operations", index, "store"):
                found[index] = _with_store(operation, found)
    total = duration_s * sum(one.rate * len(one.hosts) for one in found)
    if total > OPERATIONS_MAX:
        text = (
            f"the rates and the duration give {total:,.0f} operations, {OPERATIONS_MAX:,} at most"
        )
        source.report(("duration",), text)
    return tuple(found)


def _operation(
    source: Source, index: int, table: Mapping[str, Any], hosts: Sequence[str], folder: Path
) -> Iterator[Operation]:
    place = ("operations", index)
    kinds = [kind for kind in KEYS if kind in table]
    if len(kinds) != 1:
        others = {*KEYS, *SHARED_KEYS, *(key for keys in KEYS.values() for key in keys)}
        source.check_keys(place, table, others)
        raise UsageError(f"an operation needs exactly one of the keys {', '.join(KEYS)}")
    kind = cast(OperationKind, kinds[0])
    known = (kind, *SHARED_KEYS, *KEYS[kind])
    source.check_keys(place, table, known)
    fields: dict[str, Any] = {"hosts": tuple(hosts), "line": source.line(place)}
    for key, (name, parse) in _parsers(hosts).items():
        if key in table and key in known:
            with source.at(*place, key):
                fields[name] = parse(table[key])
    with source.at(*place, kind):
        if kind == "call":
            yield _call(table[kind], fields, folder)
        elif kind == "read":
            name = "linearizable" if table[kind] == "strong" else table[kind]
            level = parse_values.choice(name, "read level", READ_LEVELS)
            if (level == "bounded") != ("staleness" in table):
                raise UsageError('a bounded read, and only that, needs staleness = "500 ms" or so')
            yield Operation(kind, level, **fields)
        else:
            level = parse_values.choice(table[kind], "write level", WRITE_LEVELS)
            yield Operation(kind, level, store=level, **fields)


def _parsers(hosts: Sequence[str]) -> dict[str, tuple[str, Callable[[Any], Any]]]:
    """Return, for each key, the field of `Operation` that it sets and the parser of its value."""
    return {
        "hosts": ("hosts", lambda value: _hosts(value, hosts)),
        "rate": ("rate", _rate),
        "clients": (
            "clients",
            lambda value: parse_values.integer(value, "clients", 1, CLIENTS_MAX),
        ),
        "timeout": ("timeout_s", _timeout),
        "keys": ("keys", lambda value: parse_values.integer(value, "keys", 1, KEYS_MAX)),
        "value_bytes": (
            "value_bytes",
            lambda value: parse_values.integer(value, "value_bytes", 0, VALUE_BYTES_MAX),
        ),
        "store": ("store", lambda value: parse_values.choice(value, "store", WRITE_LEVELS)),
        "staleness": ("staleness_s", lambda value: parse_values.seconds(value, "staleness")),
        "args": ("args", lambda value: tuple(parse_values.items(value, "args"))),
        "kwargs": ("kwargs", lambda value: parse_values.table(value, "kwargs")),
    }


def _hosts(value: object, hosts: Sequence[str]) -> tuple[str, ...]:
    names = [
        parse_values.choice(name, "host", hosts) for name in parse_values.items(value, "hosts")
    ]
    if not names:
        raise UsageError("hosts must name at least one host")
    return tuple(dict.fromkeys(names))


def _rate(value: object) -> float:
    if isinstance(value, int | float) and value is not True and 0 < value <= RATE_MAX_PER_S:
        return float(value)
    raise UsageError(
        f"rate must be a number of operations per second, above 0 and at most {RATE_MAX_PER_S}, "
        f"not {value!r}"
    )


def _timeout(value: object) -> float:
    timeout_s = parse_values.seconds(value, "timeout")
    if timeout_s > TIMEOUT_MAX_S:
        raise UsageError(f"timeout must be at most {TIMEOUT_MAX_S:g} s, not {value}")
    return timeout_s


def _call(value: object, fields: Mapping[str, Any], folder: Path) -> Operation:
    module, _, rest = parse_values.string(value, "call").partition(":")
    name, _, method = rest.rpartition(".")
    if not (module and name and method):
        raise UsageError(f'write call = "module:Class.method", not {value!r}')
    operation = Operation("call", rest, agent=f"{module}:{name}", method=method, **fields)
    try:
        json.dumps([operation.args, operation.kwargs])
    except TypeError as error:
        raise UsageError("the arguments cannot have dates or times: put them in quotes") from error
    check_call(agent_class(operation.agent, folder), method, operation.args, operation.kwargs)
    return operation


def _with_store(read: Operation, mix: Sequence[Operation]) -> Operation:
    """Choose the store of a read, and give it the keys that are written there."""
    writes = {one.store: one for one in mix if one.kind == "write"}
    store = read.store or USUAL_STORE.get(read.level, "eventual")
    if not read.store and read.level != "linearizable" and store not in writes:
        store = next(iter(writes), store)
    if read.level == "linearizable" and store != "strong":
        raise UsageError('a linearizable read needs store = "strong"')
    if store not in writes:
        raise UsageError(f'this read would find nothing: add an operation with write = "{store}"')
    return replace(read, store=store, keys=writes[store].keys)
