"""Encodes values as CBOR and decodes them. No other module imports cbor2.

Untrusted bytes only ever decode to plain values: None, bool, int, float, str, bytes, list, tuple,
dict, datetime, date, Decimal and UUID. Other CBOR tags are rejected, as are trailing bytes,
truncated items, indefinite lengths, duplicate keys, deep nesting and huge integers.

`dumps` and `loads` are for messages that quorate builds itself. `encode_value` and `decode_value`
are for users' values, and every host can decode whatever `encode_value` accepts. A value is
validated before it is encoded, also because cbor2 recurses on the C stack: a value nested a few
thousand levels deep would crash the process.
"""

import re
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from datetime import datetime
from decimal import Decimal
from functools import partial
from io import BytesIO
from itertools import chain, pairwise
from typing import Any, Final

import cbor2

from quorate.core.errors import Unreadable, UsageError
from quorate.core.system.clock import fresh_random
from quorate.core.values import marks
from quorate.core.values.conversion import Conversion, differs_from_value, kinds_outside_objects
from quorate.core.values.item_counts import ITEMS_MAX, cbor_heads, count_items
from quorate.core.values.typed.details import (
    DecodedValue,
    EncodedValue,
    Reordered,
    UnsetKey,
    with_details,
)
from quorate.core.values.typed.zones import (
    find_zone,
    in_zone,
    split_zone,
    without_zones,
    zoned_text,
)
from quorate.core.values.value_checks import (
    ENCODED_BYTES_MAX,
    FIXED_SIZE,
    INT_BITS_MAX,
    READ_DEPTH_MAX,
    VALUE_DEPTH_MAX,
    VALUE_ITEMS_MAX,
    check_value,
    fits,
    is_odd_time,
    zone_name,
)

WRAP_BYTES_MAX: Final = 2 << 20
PARTS_MAX: Final = 23
"""`show_parts` takes apart lists of up to this many items."""


class Malformed(UsageError):
    """The bytes are not exactly one well-formed CBOR item within the limits."""


def _refuse_tag(value: object, immutable: bool) -> object:
    raise ValueError("this CBOR tag is not accepted here")


def _bounded(sign: int, bits_max: int = INT_BITS_MAX) -> Callable[[Any, bool], int]:
    def decode(value: Any, immutable: bool) -> int:
        if not isinstance(value, bytes) or len(value) > bits_max // 8:
            raise ValueError(f"an integer of more than {bits_max} bits")
        number = int.from_bytes(value, "big")
        return number if sign > 0 else -1 - number

    return decode


# cbor2 decodes these tags by default. 5 and 30 compute with huge numbers. 28/29 and 25/256 are
# shared references, which can expand a few bytes enormously. 35 and 36 call the regular expression
# and MIME parsers. The rest are not needed. Unknown tags reach `tag_hook`.
_REFUSED_TAGS: Final = (5, 25, 28, 29, 30, 35, 36, 52, 54, 256, 258, 260, 261, 43000, 55799)
_SEMANTIC: Final = dict.fromkeys(_REFUSED_TAGS, _refuse_tag) | {2: _bounded(1), 3: _bounded(-1)}

# cbor2 stops after one item without reporting the position. A small input is therefore decoded as
# the first item of a pair whose second item is a secret marker, which reveals extra or missing
# bytes. A large input goes through the slower stream decoder, to avoid the copy.
_END_VALUE: Final = fresh_random().randbytes(8)
_END: Final = b"\x48" + _END_VALUE

_cbor_dumps = cbor2.dumps
_cbor_loads = cbor2.loads


def dumps(value: object) -> bytes:
    """Encode an internal message. Use `encode_value` for a user's value.

    Equal values built in the same order give equal bytes. Raises `UsageError` for a value that CBOR
    cannot represent.
    """
    try:
        return _cbor_dumps(value)
    except (cbor2.CBORError, ValueError, TypeError, OverflowError) as error:
        raise UsageError(f"cannot encode {type(value).__name__}: {error}") from error


def list_of(encoded: Collection[bytes]) -> bytes:
    """Build an encoded list from items that are already encoded, exactly as `dumps` would."""
    return _list(len(encoded), encoded)


def joined_lists(encoded: Collection[bytes], count: int) -> bytes:
    """Concatenate lists encoded by `dumps`, which have `count` items in total."""
    items = [array[1 if array[0] < 0x98 else 1 + (1 << array[0] - 0x98) :] for array in encoded]
    return _list(count, items)


def _list(count: int, items: Collection[bytes]) -> bytes:
    head = _cbor_dumps(count)  # a list header is its encoded length with the 0x80 bit set
    return b"".join((bytes((head[0] | 0x80,)), head[1:], *items))


def loads(
    data: bytes | bytearray | memoryview, *, depth_max: int = 32, semantic: Any = _SEMANTIC
) -> Any:
    """Decode exactly one item. `semantic` maps tags to their decoders. Raises only `Malformed`."""
    try:
        if len(data) > WRAP_BYTES_MAX:
            return _loads_large(data, depth_max, semantic)
        pair = _cbor_loads(
            b"".join((b"\x82", data, _END)),
            max_depth=depth_max + 1,
            allow_duplicate_keys=False,
            allow_indefinite=False,
            tag_hook=_refuse_tag,
            semantic_decoders=semantic,
        )
    except Malformed:
        raise
    except Exception as error:  # hostile input can make cbor2 raise any exception
        raise Malformed(f"not valid CBOR ({len(data)} bytes): {_why(error)}") from error
    if pair[1] != _END_VALUE:
        raise Malformed(f"bytes are left over after the first CBOR item ({len(data)} bytes)")
    return pair[0]


def _loads_large(data: bytes | bytearray | memoryview, depth_max: int, semantic: Any) -> Any:
    decoder = cbor2.CBORDecoder(
        BytesIO(data),
        max_depth=depth_max,
        allow_duplicate_keys=False,
        allow_indefinite=False,
        tag_hook=_refuse_tag,
        semantic_decoders=semantic,
    )
    value = decoder.decode()
    try:
        decoder.read(1)
    except cbor2.CBORDecodeEOF:
        return value
    raise Malformed(f"bytes are left over after the first CBOR item ({len(data)} bytes)")


def _why(error: BaseException) -> str:
    cause = error.__cause__
    return f"{error}: {cause}" if isinstance(cause, Exception) else str(error)


# --- users' values --------------------------------------------------------------------------------


def encode_value(
    value: object, *, depth_max: int = VALUE_DEPTH_MAX, marks_enums: bool = False
) -> bytes:
    """Encode a user's value.

    The supported types are None, bool, int (up to 4096 bits), float, str, bytes, bytearray (decoded
    as bytes), list, tuple, dict, datetime (naive, or with its zone), date, Decimal and UUID. An
    instance of a subclass is decoded as the base type. Dataclasses, enum members, sets and models
    are decoded as plain values (see `typed/`). `marks_enums` is for a value whose reader can name a
    type: see `stored_values.py`.

    Compare two results only after `without_details`.

    Raises:
        UsageError: The value has an unsupported type. The message names its path in the value.
        LimitExceeded: The value has a cycle, or too many levels, items or bytes.
    """
    try:
        kind = type(value)
        if (
            ((kind is str or kind is bytes) and len(value) <= ENCODED_BYTES_MAX)  # pyright: ignore[reportArgumentType]
            or (kind is int and -1 < value < 1 << 64)  # pyright: ignore[reportOperatorIssue]
            or kind in FIXED_SIZE
        ):
            return _cbor_dumps(value)
        kinds: set[type] = set()
        if fits(value, depth_max, converted=kinds):
            if not kinds:
                return _cbor_dumps(value)
            data = _with_tuple_marks(_cbor_dumps, value)
        elif isinstance(value, EncodedValue):
            return value.data
        else:
            data = _encode_converted(value, depth_max)
            kinds = kinds_outside_objects(value) if marks_enums else kinds
        has_enums = marks_enums and any(map(differs_from_value, kinds))
        return marks.with_enum_mark(data) if has_enums else data
    except Malformed as error:
        raise UsageError(
            f"the value can be encoded but could not be decoded again: {error}"
        ) from error
    except UnicodeEncodeError as error:
        check_value(value, depth_max)
        raise UsageError(f"a string in the value is not valid Unicode: {error}") from error
    except (cbor2.CBORError, TypeError, OverflowError) as error:
        raise UsageError(f"the value cannot be encoded: {error}") from error


def _encode_converted(value: object, depth_max: int) -> bytes:
    conversion = Conversion(value, depth_max)
    plain = conversion.convert(value, depth_max - 1)  # a member of an enum counts as a level
    detailed = with_details(value, plain) if conversion.may_have_details else plain
    try:
        dump = _cbor_dumps if conversion.is_exact and detailed is plain else recode
        data = _with_tuple_marks(dump, detailed) if conversion.may_have_tuples else dump(detailed)
        # Each item takes at least a byte.
        if (conversion.is_exact and len(data) <= VALUE_ITEMS_MAX) or fits(plain, depth_max - 1):
            return data
    except UsageError, UnicodeEncodeError:
        check_value(conversion.convert_inexact(value), depth_max)  # this names the invalid part
        raise
    if not (conversion.is_plain or fits(plain, depth_max, any_zone=True)):
        check_value(plain, depth_max)
    decode_value(data)
    return data


def _with_tuple_marks(dump: Callable[[Any], bytes], plain: object) -> bytes:
    return marks.without_tuple_pairs(dump(marks.with_tuple_pairs(plain)))


def amended(data: bytes, amend: Callable[[Any], object]) -> bytes:
    """Decode a value, let a function change its plain form, and encode that with the same marks."""
    plain = amend(_load_marked(data, marks.ANY_MARK))
    check_value(plain)
    result = _with_tuple_marks(recode, plain)
    return marks.with_enum_mark(result) if marks.has_enum(data) else result


def recode(value: object, *, is_canonical: bool = False) -> bytes:
    """Encode values that came from `decode_value`, without validating them again.

    A tuple becomes a list. Raises `UsageError` if they cannot be encoded.
    """
    # With any custom encoder, cbor2 takes five times as long for every item.
    encoders = None if fits(value, READ_DEPTH_MAX) else _WITH_CARE
    try:
        return _cbor_dumps(value, encoders=encoders, canonical=is_canonical)
    except (cbor2.CBORError, ValueError, TypeError, OverflowError) as error:
        raise UsageError(f"the value cannot be encoded: {error}") from error


def _is_one_scalar(data: bytes | bytearray | memoryview) -> bool:
    """Return whether `data` is exactly one integer, one short string or None.

    No limit of `loads` applies to these, and setting the limits costs more than decoding.
    """
    size = len(data)
    if not size or data[0] >= 0x80:
        return data == b"\xf6"
    info = data[0] & 31
    if data[0] < 0x40:
        return size == (1 if info < 24 else 1 + (1 << info - 24)) and info < 28
    return size == 1 + info if info < 24 else info == 24 and size > 1 and size == 2 + data[1]


def decode_value(data: bytes | bytearray | memoryview) -> Any:
    """Decode the output of `encode_value`. Raises `Malformed`."""
    if _is_one_scalar(data):
        try:
            return _cbor_loads(data)
        except cbor2.CBORError, ValueError:
            pass  # `loads` reports the error below
    elif len(data) > ITEMS_MAX and count_items(data, "cbor", ITEMS_MAX) > ITEMS_MAX:
        raise Malformed(f"the value has more than {VALUE_ITEMS_MAX} items")
    elif 0x9B in data and marks.TUPLE in bytes(data):  # the first test is much faster
        return _load_marked(bytes(data), marks.TUPLES)
    try:
        return loads(data, depth_max=READ_DEPTH_MAX, semantic=_USUAL)
    except Malformed:
        pass
    return loads(data, depth_max=READ_DEPTH_MAX, semantic=_RARE)


def read_value(data: bytes, kind: str, name: str = "", *, keeps_bytes: bool = False) -> Any:
    """Decode a stored value. Raises `Unreadable`, with `kind` and `name` in its message.

    With `keeps_bytes`, the result is that of `decode_with_bytes`.
    """
    try:
        return decode_with_bytes(data) if keeps_bytes else decode_value(data)
    except Malformed as error:
        raise Unreadable(
            f"{f'{kind} {name!r}' if name else kind} cannot be read by this host: another version "
            f"wrote it, or it is damaged ({error}); upgrade the host, or overwrite or delete the "
            "value",
            bytes(data),
        ) from error


def show_value(data: bytes, kind: str, name: str = "", *, keeps_bytes: bool = False) -> Any:
    """Like `read_value`, but return the `Unreadable` error instead of raising it."""
    try:
        return read_value(data, kind, name, keeps_bytes=keeps_bytes)
    except Unreadable as error:
        return error


def show_values(encoded: Sequence[bytes], kind: str, names: Iterable[str]) -> list[Any]:
    """Like `show_value` for each. If all are valid, one call of the decoder reads them."""
    with suppress(Malformed):
        # The secret marker after each value shows that none has run into the next.
        pairs = _list(2 * len(encoded), (_END.join(encoded), _END))
        if marks.TUPLE in pairs:
            items = _load_marked(pairs, marks.TUPLES)
        else:
            items = loads(pairs, depth_max=READ_DEPTH_MAX + 1, semantic=_USUAL)
        if items[1::2] == [_END_VALUE] * len(encoded):
            return items[::2]
    return [show_value(data, kind, name) for data, name in zip(encoded, names, strict=True)]


def show_parts(data: bytes, what: str) -> Any:
    """Decode an internal record that contains a user's value.

    If a list cannot be decoded whole, its items are decoded one by one, and an `Unreadable`
    replaces each item that fails.
    """
    try:
        return decode_value(data)
    except Malformed:
        _, first, count = next(cbor_heads(data), (0, 0, 0))
    ends = [first]
    while ends[-1] < len(data) and len(ends) <= min(count, PARTS_MAX):
        ends.append(_end_of_item(data, ends[-1]))
    if not b"\x80" <= data[:1] < b"\xa0" or len(ends) != count + 1 or ends[-1] != len(data):
        return show_value(data, what)  # it is not a short list
    return [show_value(data[a:b], what) for a, b in pairwise(ends)]


def _end_of_item(data: bytes, at: int) -> int:
    """Return the end offset of the item that starts at `at`, without decoding it."""
    left = 1
    for _, end, enclosed in cbor_heads(data, at):
        if not (left := left + enclosed - 1) or end >= len(data):
            return end
    return at


# --- details in which equal values differ ---------------------------------------------------------


def _write_unset_key(encoder: cbor2.CBOREncoder, key: UnsetKey) -> None:
    name = key.encode()
    encoder.write(marks.UNSET + len(name).to_bytes(2) + name)


def _write_reordered(encoder: cbor2.CBOREncoder, mapping: Reordered) -> None:
    encoder.write(marks.REORDERED + len(mapping).to_bytes(4))
    for part in chain(*mapping.items()):
        encoder.encode(part)


def _load_marked(
    data: bytes, wanted: re.Pattern[bytes], convert: Callable[[Any], object] = marks.with_detail
) -> Any:
    """Decode a value, and pass each item with a wanted mark to `convert`. Raises `Malformed`."""
    tagged, unread = marks.tag_matches(data, wanted)

    def read(item: Any, immutable: bool) -> object:
        nonlocal unread
        unread -= 1
        return convert(item)

    depth_max = 2 * READ_DEPTH_MAX + 2  # each tag takes a level
    semantic = _RARE | {marks.TAG: read}
    try:
        value = loads(tagged, depth_max=depth_max, semantic=semantic)
        if not unread:
            return value
    except Malformed:
        pass
    loads(data, depth_max=READ_DEPTH_MAX + 1, semantic=_RARE)
    return loads(marks.tag_marks(data, wanted), depth_max=depth_max, semantic=semantic)


def decode_with_bytes(data: bytes) -> Any:
    """Like `decode_value`, but return a value that can have marks as a `DecodedValue`."""
    plain = decode_value(data)
    if type(plain) in (list, dict, tuple):
        has_unset = marks.UNSET_KEYS.search(data)
        return DecodedValue(
            data, plain, has_unset and partial(_load_marked, data, marks.UNSET_KEYS)
        )
    return DecodedValue(data, plain, None) if marks.has_enum(data) else plain


def without_details(data: bytes, *, keeps_zones: bool = False) -> bytes:
    """Return the bytes that equal objects share, and that earlier releases wrote for them."""
    has_marks = marks.TUPLE in data or marks.UNSET in data or marks.REORDERED in data
    if has_marks or marks.has_enum(data):
        with suppress(Exception):  # it is not an encoded value
            data = recode(_load_marked(data, marks.REORDERED_MAPS, _sorted_dict))
    if not keeps_zones and find_zone(data):
        with suppress(Exception):
            return recode(without_zones(_load_marked(data, marks.REORDERED_MAPS)))
    return data


def _sorted_dict(items: dict[Any, Any]) -> dict[Any, Any]:
    return dict(sorted(items.items()))


def decode_for_comparison(data: bytes) -> Any:
    """Decode a value without its zones, which hosts may know differently. Raises `Malformed`."""
    value = loads(data, depth_max=READ_DEPTH_MAX, semantic=_WITHOUT_ZONES)
    return without_zones(value) if find_zone(data) else value


def canonical(data: bytes) -> bytes:
    """Return the same bytes for two values that differ only in details or the order of dicts."""
    if data[:1] >= b"\x80" or find_zone(data) or marks.has_enum(data):
        with suppress(Exception):  # it is not an encoded value
            return recode(decode_for_comparison(data), is_canonical=True)
    return data


def differ_only_in_order(first: bytes, second: bytes) -> bool:
    """Return whether two values are equal, if either has a reordered dict. Never raises."""
    has_reordered = marks.REORDERED in first or marks.REORDERED in second
    return has_reordered and canonical(first) == canonical(second)


# --- values that cbor2 does not round-trip --------------------------------------------------------

_RARE_INT_BITS_MAX: Final = 1 << 16
_UNREADABLE_TAG: Final = 0x71756F72
"""The tag that carries an `Unreadable` placeholder between hosts."""


class _MinusZero(int):
    """The digits of a negative zero Decimal, encoded as an empty bignum."""


_MINUS_ZERO: Final = _MinusZero(0)


def _write_decimal(encoder: cbor2.CBOREncoder, value: Decimal) -> None:
    if value or not value.is_signed():
        encoder.encode_decimal(value)
        return
    encoder.write(b"\xc4\x82")
    encoder.encode(value.as_tuple().exponent)
    encoder.write(b"\xc2\x40")


def _write_datetime(encoder: cbor2.CBOREncoder, value: datetime) -> None:
    if zone_name(value) and value.utcoffset() is not None:
        encoder.encode_semantic(0, zoned_text(value))
    elif is_odd_time(value):
        encoder.encode_semantic(0, value.isoformat())
    else:
        encoder.encode_datetime(value)


def _write_unreadable(encoder: cbor2.CBOREncoder, value: Unreadable) -> None:
    encoder.encode_semantic(_UNREADABLE_TAG, [str(value), value.data])


def _read_integer(value: Any, immutable: bool) -> int:
    return _MINUS_ZERO if value == b"" else _bounded(1, _RARE_INT_BITS_MAX)(value, immutable)


def _read_decimal(value: Any, immutable: bool) -> Decimal:
    exponent, number = value
    if type(exponent) is not int or not isinstance(number, int):
        raise ValueError("a Decimal must be an exponent and an integer")
    _, digits, _ = Decimal(number).as_tuple()
    return Decimal((int(number < 0 or number is _MINUS_ZERO), digits, exponent))


def _read_instant(value: Any, immutable: bool) -> datetime:
    return datetime.fromisoformat(split_zone(value)[0].replace("Z:", "+00:00:"))


def _read_datetime(value: Any, immutable: bool) -> datetime:
    text, zone = split_zone(value)
    instant = _read_instant(text, immutable)
    return in_zone(instant, zone) if zone else instant


def _read_unreadable(value: Any, immutable: bool) -> Unreadable:
    text, data = value
    return Unreadable(str(text), bytes(data))


def _not_usual(value: Any, immutable: bool) -> int:
    if value == b"":
        raise ValueError("minus zero")
    return _bounded(1)(value, immutable)


_WITH_CARE: Final[Any] = {
    str: cbor2.CBOREncoder.encode_string,  # a type that is missing here costs cbor2 an exception
    int: cbor2.CBOREncoder.encode_int,
    list: cbor2.CBOREncoder.encode_array,
    dict: cbor2.CBOREncoder.encode_map,
    Decimal: _write_decimal,
    datetime: _write_datetime,
    Unreadable: _write_unreadable,
    UnsetKey: _write_unset_key,
    Reordered: _write_reordered,
}
_USUAL: Final = _SEMANTIC | {0: _read_datetime, 2: _not_usual}
_RARE: Final = _SEMANTIC | {
    0: _read_datetime,
    2: _read_integer,
    3: _bounded(-1, _RARE_INT_BITS_MAX),
    4: _read_decimal,
    _UNREADABLE_TAG: _read_unreadable,
}
"""Also decodes values that earlier releases wrote but could not read back."""
_WITHOUT_ZONES: Final = _RARE | {0: _read_instant}
