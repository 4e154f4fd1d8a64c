"""The encoding of replica log records and pushed batches.

A batch is encoded once by its writer, and the owners store the same bytes in their logs. The first
number of a record gives its kind:

    [actor > 0, prev, upto, stamp_max, updates]   updates of one actor, in order, after `prev`
    [0, states]                                   states [store, key, wire] from an exchange
    [-1, vector]                                  all updates up to this vector are present

An update is [store, key, kind, seq, stamp, first, second, deps, only]. For a register, `kind` is 0,
`first` is the context and `second` is the value or None. For a CRDT, `kind` is its name, `first` is
the delta, and `second` is None or the last sequence number of the large update that this is a part
of. `only` is always written as None and ignored when read, because an owner that was skipped would
later treat the key as deleted.
"""

from typing import Any, NamedTuple

from quorate.core.structures.type_guards import are_all, as_list, is_dict, is_int, is_list
from quorate.core.values import codec
from quorate.core.values.codec import Malformed

UPDATE_PARTS = 9
BATCH_UPDATES_MAX = 100_000
STORE, KEY, KIND, SEQ, STAMP, FIRST, SECOND, DEPS, ONLY = range(UPDATE_PARTS)
Update = list[Any]


class Batch(NamedTuple):
    """All updates of one actor in (prev, upto] that are addressed to the receiver."""

    actor: int
    prev: int
    upto: int
    stamp_max: int
    updates: list[Update]


class States(NamedTuple):
    """Key states received in an anti-entropy exchange."""

    entries: list[list[Any]]


class Advance(NamedTuple):
    """A version vector that a complete exchange has shown to be covered."""

    vector: dict[int, int]


def encode_batch(batch: Batch) -> bytes:
    return codec.dumps(list(batch))


def encode_states(entries: list[list[Any]]) -> bytes:
    return codec.dumps([0, entries])


def encode_advance(vector: dict[int, int]) -> bytes:
    return codec.dumps([-1, vector])


def decode_record(body: bytes) -> Batch | States | Advance:
    """Decode a log record. Raises `Malformed`."""
    parts = as_list(codec.loads(body, depth_max=40))
    if not parts or type(parts[0]) is not int:
        raise Malformed("a record must be a list that begins with a number")
    if parts[0] > 0:
        return _batch_of(parts)
    match parts:
        case [0, entries] if is_list(entries):
            return States(entries)
        case [-1, vector] if (
            is_dict(vector) and are_all(int, vector) and all(map(is_int, vector.values()))
        ):
            return Advance(vector)
        case _:
            raise Malformed("a record is neither a batch, nor states, nor a vector")


def _batch_of(parts: list[Any]) -> Batch:
    if len(parts) != 5 or not is_list(parts[4]):
        raise Malformed("a batch must be [actor, prev, upto, stamp, updates]")
    actor, prev, upto, stamp_max, _ = parts
    rows: list[Update] = parts[4]
    if not (type(prev) is type(upto) is type(stamp_max) is int and 0 <= prev <= upto < 1 << 63):
        raise Malformed("a batch's positions must be increasing numbers")
    if len(rows) > BATCH_UPDATES_MAX:
        raise Malformed(f"a batch of {len(rows)} updates; at most {BATCH_UPDATES_MAX} are allowed")
    last = prev
    for row in rows:
        if type(row) is not list or len(row) != UPDATE_PARTS:
            raise Malformed(f"an update must have {UPDATE_PARTS} parts")
        store, key, kind, seq, stamp, first, second, deps, _ = row
        if not (
            type(seq) is int
            and last < seq <= upto
            and type(stamp) is int
            and 0 <= stamp <= stamp_max
            and isinstance(store, str)
            and isinstance(key, str)
            and key
            and (deps is None or isinstance(deps, dict))
        ):
            raise Malformed("an update's store, key, sequence or stamp is wrong")
        if kind == 0:
            context: dict[int, int] = first
            if type(context) is not dict or not (second is None or isinstance(second, bytes)):
                raise Malformed("a register's update must hold a context and a value")
            if context.get(actor, 0) < seq:
                raise Malformed("a register's context must cover its own update")
        elif not isinstance(kind, str):
            raise Malformed("an update's kind must be 0 or a CRDT's name")
        last = seq
    return Batch(actor, prev, upto, stamp_max, rows)


def updates_of(body: bytes) -> list[Update]:
    """Return the updates of a batch that this host has encoded itself."""
    return codec.loads(body, depth_max=40)[4]
