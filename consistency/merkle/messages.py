"""The messages of an exchange, and their validation. Invalid fields raise `Malformed`.

A request is {'type': 'st', 'k': 'ae', 's': session, 'n': number, 'o': operation, ...}. Its response
has the same 's' and 'n', and 'o': 'answer'. Digests are packed in 8 bytes each, and node and bucket
numbers in 2.

    roots  parts (bitmap), roots {store: digest}
        -> actors, applied {actor: seq}, nodes {store: digests of the requested partitions},
           others {store: replicas}
    nodes  store, at [partition], own (16 digests each)
        -> at [level-3 node that differs], own (its 16 buckets' digests each)
    list   store, at [bucket], counts, own (digests of the keys), after (key | None)
        -> states [[key, bytes]], upto (buckets finished), after, want (missing digests),
           long [key]
    pull   store, parts (bitmap), first (bucket), after (key | None)
        -> states, next (bucket, 65536: all done), after, long
    seen   store, key -> seen (bytes | None): the responder's context of the key
    part   store, key, seen, after (place) -> state (bytes | None), next (place | None)
    push   store, states [[key, bytes]], gone [key], cut {actor: seq}, more (true: the only state
           is a part, and not the last)
        -> gone [key], cut {actor: seq}, or failed (text)
    sync   -> an empty response, once everything in memory is on disk
    any request -> busy (true): retry later

A large state is transferred in parts, each a valid state, by `push` or `part`. The responses to
`list` and `pull` name such states in `long` [key].
"""

from array import array
from collections.abc import Callable, Iterable
from typing import Any, cast

from quorate.consistency.crdt.delta_chunks import Place
from quorate.consistency.merkle.ports import Message
from quorate.consistency.merkle.tree import PAGES, unpack
from quorate.core.structures.type_guards import are_all, is_int
from quorate.core.values import codec
from quorate.core.values.codec import Malformed

STORES_MAX_STORES = 64
"""The limit for one `roots` request. The response has 2 KiB for each store."""
OTHERS_MAX_STORES = 10_000
PARTITIONS_PER_STEP = 64
PARTITIONS_PER_PULL = 32
STATE_DEPTH = 40
SEEN_BYTES_MAX = 256 << 10
"""A host with a larger context sends none, and receives the whole state."""
BITMAP_BYTES = PAGES // 8
ANSWER = "answer"


def message(session: int, number: int, what: str, body: dict[str, Any]) -> Message:
    """A request or an answer, ready to be sent."""
    return {"type": "st", "k": "ae", "s": session, "n": number, "o": what, **body}


def size_of(parts: dict[str, Any]) -> int:
    """Estimate the size of a message in bytes. Packed fields and states are counted exactly."""
    try:
        return _size_of(parts)
    except (TypeError, LookupError) as error:
        raise Malformed(f"an exchange message has an invalid field: {error}") from error


def _size_of(parts: dict[str, Any]) -> int:
    size = 64
    for value in parts.values():
        if isinstance(value, bytes | str):
            size += len(value)
        elif isinstance(value, list):
            size += sum(map(_size_of_row, cast("list[Any]", value)))
        elif isinstance(value, dict):
            for name, inner in cast("dict[Any, Any]", value).items():
                size += len(name) if isinstance(name, str) else 9
                size += len(inner) if isinstance(inner, bytes) else 9
    return size


def _size_of_row(row: Any) -> int:
    """Estimate the size of an actor, a key, or a key with its state."""
    if isinstance(row, int):
        return 9
    return len(row) + 3 if isinstance(row, str) else len(row[0]) + len(row[1]) + 8


# --- fields ---------------------------------------------------------------------------------------


def _field(
    source: Message, name: str, kind: type, what: str, fits: Callable[[Any], object] | None = None
) -> Any:
    """Return a field of type `kind` that passes `fits`. `what` describes it in the error."""
    value: Any = source.get(name)
    if type(value) is not kind or (fits and not fits(value)):
        raise Malformed(f"an exchange message's {name!r} is not {what}")
    return value


def _are_numbers(rows: Iterable[Any], least: int = 0) -> bool:
    return all(is_int(row, least) for row in rows)


def number_of(source: Message, name: str, top: int = 1 << 53) -> int:
    return _field(source, name, int, f"a number up to {top}", lambda value: 0 <= value <= top)


def text_of(source: Message, name: str) -> str:
    return _field(source, name, str, "a string")


def key_of(source: Message, name: str) -> str | None:
    return None if source.get(name) is None else text_of(source, name)


def place_of(source: Message, name: str) -> Place | None:
    if source.get(name) is None:
        return None
    what = "an offset in a state"
    return tuple(
        _field(source, name, list, what, lambda rows: len(rows) == 3 and _are_numbers(rows))
    )


def plain_of(source: Message, name: str) -> Any | None:
    """Decode a separately encoded field, such as a state."""
    if source.get(name) is None:
        return None
    return codec.loads(bytes_of(source, name), depth_max=STATE_DEPTH)


def bytes_of(source: Message, name: str) -> bytes:
    return _field(source, name, bytes, "bytes")


def digests_of(source: Message, name: str, count: int | None = None) -> array[int]:
    """Packed digests, exactly `count` of them if given."""
    data = bytes_of(source, name)
    if len(data) % 8 or (count is not None and len(data) != 8 * count):
        raise Malformed(f"an exchange message's {name!r} has {len(data)} bytes of digests")
    return unpack(data)


def vector_of(source: Message, name: str) -> dict[int, int]:
    what = "a vector of positions"
    return _field(source, name, dict, what, lambda rows: _are_numbers((*rows, *rows.values())))


def actors_of(source: Message, name: str) -> tuple[int, ...]:
    what = "a list of actors"
    return tuple(_field(source, name, list, what, lambda rows: rows and _are_numbers(rows, 1)))


def strings_of(source: Message, name: str) -> list[str]:
    what = "a list of strings"
    return _field(source, name, list, what, lambda rows: are_all(str, rows))


def map_of(source: Message, name: str, kind: type, most: int = STORES_MAX_STORES) -> dict[str, Any]:
    """A map from store names to `kind`."""
    what = f"a map of up to {most} stores"
    rows: dict[Any, Any] = _field(source, name, dict, what, lambda rows: len(rows) <= most)
    if not are_all(str, rows) or not are_all(kind, rows.values()):
        raise Malformed(f"an exchange message's {name!r} does not have one value for each store")
    return rows


# --- small numbers, packed ------------------------------------------------------------------------


def shorts_of(source: Message, name: str, below: int) -> array[int]:
    """Packed 16-bit numbers, all under `below` and none twice."""
    numbers = unpack(bytes_of(source, name), "H")
    if numbers and (max(numbers) >= below or len(set(numbers)) != len(numbers)):
        raise Malformed(f"an exchange message's {name!r} has an invalid or duplicate number")
    return numbers


def counts_of(source: Message, name: str, count: int) -> array[int]:
    numbers = unpack(bytes_of(source, name), "I")
    if len(numbers) != count:
        raise Malformed(f"an exchange message's {name!r} has {len(numbers)} counts, not {count}")
    return numbers


def bitmap(partitions: Iterable[int]) -> bytes:
    """A set of partitions as 32 bytes."""
    return sum(1 << partition for partition in set(partitions)).to_bytes(BITMAP_BYTES, "little")


def partitions_of(source: Message, name: str) -> list[int]:
    data = bytes_of(source, name)
    if len(data) != BITMAP_BYTES:
        raise Malformed(f"an exchange message's {name!r} is not a set of partitions")
    bits = int.from_bytes(data, "little")
    return [partition for partition in range(PAGES) if bits >> partition & 1]


# --- states ---------------------------------------------------------------------------------------


def entries_of(source: Message, store: str) -> list[list[Any]]:
    """The states of a message as [store, key, state], for `absorb`."""
    entries: list[list[Any]] = []
    for row in _field(source, "states", list, "a list"):
        match row:
            case [str(key), bytes(data)]:
                entries.append([store, key, codec.loads(data, depth_max=STATE_DEPTH)])
            case _:
                raise Malformed("a state in an exchange message is not a key and bytes")
    return entries
