"""Keeps deleted values out of a backup. The functions read a copy of the group's state.

A backup has rows and no database pages, so only rows that outlive a value can still hold it.
"""

from collections.abc import Iterator
from typing import Any, cast

from quorate.consistency.replica.import_export import carried_state
from quorate.consistency.replica.states import RegisterState
from quorate.core.machine import ops
from quorate.core.machine.agents import agent_rows
from quorate.core.machine.kv import HEADER, HEADER_BYTES, stored_key
from quorate.core.machine.large_values import if_held
from quorate.core.machine.machine import META_KEY
from quorate.core.machine.request_ids import SCOPE_KEY_BYTES
from quorate.core.machine.results import failed
from quorate.core.machine.store import (
    AGENTS,
    EVENTS,
    KV,
    LARGE,
    META,
    NAMES,
    REQUESTS,
    SESSIONS,
    TOMBSTONES,
)
from quorate.core.machine.timestamped_records import read_stamped
from quorate.core.machine.write_batch import STORE_PREFIX
from quorate.core.storage.chunked_scan import piece
from quorate.core.storage.engine import Engine, Record
from quorate.core.values import codec

OMITTED = failed("result_omitted")
QuotedKeys = dict[int, list[tuple[int, int]]]
"""The mod revisions and value hashes of existing keys, by create revision: results name no keys."""


def quoted_keys(engine: Engine) -> QuotedKeys:
    """Find the existing keys that stored results may quote."""
    requests = (row for key, row in _rows(engine, REQUESTS) if len(key) != 4 + SCOPE_KEY_BYTES)
    quoted: QuotedKeys = {at: [] for row in requests for _, at, _ in _quotes(codec.loads(row))}
    for _, row in _rows(engine, KV) if quoted else ():
        created, modified, _, _ = HEADER.unpack_from(row)
        if created in quoted:
            quoted[created].append((modified, hash(row[HEADER_BYTES:])))
    return quoted


def _rows(engine: Engine, table: str) -> Iterator[Record]:
    start: bytes | None = b""
    while start is not None:
        rows, start = piece(engine, table, start)
        yield from rows


def table_piece(
    table: str, start: bytes, quoted: QuotedKeys | None, engine: Engine
) -> tuple[list[Record], bytes | None]:
    """Return what a backup keeps of a table's chunk, and the next chunk's start or None.

    `quoted` is None for a backup with the history for watches, which keeps deleted values.
    """
    if table == SESSIONS:  # no session continues in a restored cluster
        return [], None
    if quoted is None:
        return piece(engine, table, start)
    if table == EVENTS:
        return [], None
    rows, following = piece(engine, table, start)
    if table == META:
        rows = [(key, _meta(engine, quoted, row) if key == META_KEY else row) for key, row in rows]
    elif table == REQUESTS:
        rows = [(key, _request(engine, quoted, key, row)) for key, row in rows]
    elif table == LARGE:
        rows = [(key, held) for key, row in rows if (held := if_held(engine.get, key, row))]
    return rows, following


def _meta(engine: Engine, quoted: QuotedKeys, row: bytes) -> bytes:
    """Describe an empty history, and the sizes of the rewritten requests."""
    meta = {name: value for name, value in codec.loads(row).items() if "events_" not in name}
    for key, request in _rows(engine, REQUESTS):
        age = min(meta["requests"][0] - int.from_bytes(key[:4]), 2)
        meta["requests"][1 + age] += len(_request(engine, quoted, key, request)) - len(request)
    return codec.dumps({**meta, "events_oldest": meta["revision"] + 1})


def _request(engine: Engine, quoted: QuotedKeys, key: bytes, row: bytes) -> bytes:
    """Omit what a result quotes of deleted data. The ID stays, so it is not applied again."""
    if len(key) == 4 + SCOPE_KEY_BYTES or not _has_value((request := codec.loads(row))[3]):
        return row
    match request[3]:
        case [_, True, [[1], [bytes(), *_], [1]]] if request[0] == ops.TXN:
            return row  # `IdempotentProposer.first` deletes its key at once, and has no user data
        case [_, bool(), parts] | [_, bool(), parts, True]:  # a transaction keeps the rest
            parts[:] = [OMITTED if _quotes_deleted(part, quoted) else part for part in parts]
        case [*_, [str(name), _, life, str(), *_]] if agent := engine.get(AGENTS, name.encode()):
            request[3] = request[3] if agent_rows.decode(name, agent).life == life else OMITTED
        case [*_, [str(name), epoch, _, bytes(), *_]] if held := engine.get(NAMES, name.encode()):
            request[3] = request[3] if codec.loads(held)[0] == epoch else OMITTED
        case _:
            request[3] = OMITTED
    return codec.dumps(request)


def _quotes_deleted(result: Any, quoted: QuotedKeys) -> bool:
    return not all(
        any(revision > modified or digest == hash(value) for revision, digest in quoted[created])
        for value, created, modified in _quotes(result)
    )


def _quotes(result: Any) -> Iterator[tuple[bytes, int, int]]:
    """Yield each value that a transaction has read, with its create and mod revisions."""
    match result:
        case [*_, bytes(value), int(created), int(modified), int(), int()] if _has_value(value):
            yield value, created, modified
        case [*parts]:
            for part in parts:
                yield from _quotes(part)
        case _:
            return


def _has_value(result: object) -> bool:
    if isinstance(result, list):
        return any(map(_has_value, cast("list[object]", result)))
    # CBOR integers start below 0x40. They stay, so that a repeated `increment` gets its number.
    return isinstance(result, bytes) and len(result) > 1 and result[0] >= 0x40


def visible_states(store: str, rows: list[Any], deleted: set[str], engine: Engine) -> list[Any]:
    """Omit the values that a strong delete hides. Remove the keys that exist from `deleted`."""
    visible: list[Any] = []
    for key, body in rows:
        if tombstone := engine.get(TOMBSTONES, stored_key(STORE_PREFIX + store, key)):
            state, (stamp, _) = carried_state(body), read_stamped(tombstone[HEADER_BYTES:])
            if state.stamp <= stamp:
                continue
            if isinstance(state, RegisterState):
                state.entries = [entry for entry in state.entries if entry.stamp > stamp]
                body = state.encode()[1]
        if key in deleted and not carried_state(body).is_dead:
            deleted.remove(key)
        visible.append([key, body])
    return visible


def without_strong_value(store: str, conflicts: list[bytes], engine: Engine) -> set[str]:
    """Return the keys of these conflicts that have no strong value."""
    keys = {codec.loads(conflict)[0] for conflict in conflicts}
    return {key for key in keys if not engine.get(KV, stored_key(STORE_PREFIX + store, key))}
