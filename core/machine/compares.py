"""Evaluates the comparisons of transactions.

A missing key has version, create, mod and lease 0, and its value equals only None. The target
`decoded` compares values as Python does, and `value` compares their encoded bytes. Two large values
are compared by their size and hash.
"""

from decimal import Decimal
from typing import Any

from quorate.core.machine.commands import (
    DICT_ORDER_VERSION,
    HASH_COMPARE_VERSION,
    NAMED_ZONE_VERSION,
)
from quorate.core.machine.large_values import content_of, hash_reference, is_reference
from quorate.core.machine.records import KvRecord
from quorate.core.values import codec
from quorate.core.version import CALL_RULES_VERSION

_ABSENT = KvRecord("", b"", 0, 0, 0, 0)
_NUMBERS = (int, float, Decimal)


class NotOrdered(Exception):
    """The stored value and the operand are not both numbers or both strings."""


def holds(
    record: KvRecord | None,
    target: str,
    operator: str,
    operand: Any,
    version: int,
    *,
    in_txn: bool = False,
) -> bool:
    """Return whether a validated comparison is true for the record, at a command version.

    In a transaction, a reference also equals an inline value that has its size and hash. Raises
    `NotOrdered`.
    """
    if target in ("value", "decoded"):
        present: Any = None if record is None else record.value
        if present is None or operand is None:
            same = present is None and operand is None
            return same if operator == "=" else operator == "!=" and not same
        if target == "decoded" and operator in ("<", ">"):
            return _is_ordered(_decoded(present), operator, _decoded(operand))
        if present != operand and _are_equal(present, operand, target, version):
            present = operand
        hashes = in_txn and version >= HASH_COMPARE_VERSION
        if hashes and operator == "=" and is_reference(operand) and not is_reference(present):
            present = hash_reference(present)
        if version >= CALL_RULES_VERSION and is_reference(present) != is_reference(operand):
            # Marks can make a value large that is stored inline without them.
            present, operand = (
                v if is_reference(v) else hash_reference(v) for v in (present, operand)
            )
        if is_reference(operand) and is_reference(present):
            present, operand = content_of(present), content_of(operand)
    elif target == "exists":
        present = record is not None
    else:
        current = record or _ABSENT
        present = {
            "version": current.version,
            "create": current.create_revision,
            "mod": current.mod_revision,
            "lease": current.lease,
        }[target]
    return compared(present, operator, operand)


def _are_equal(first: bytes, second: bytes, target: str, version: int) -> bool:
    """Return whether two different encodings count as one value."""
    if target == "decoded":
        return _is_same(_decoded(first), _decoded(second))
    if version >= NAMED_ZONE_VERSION and (codec.find_zone(first) or codec.find_zone(second)):
        return codec.canonical(first) == codec.canonical(second)  # its sender may not know zones
    return version >= DICT_ORDER_VERSION and codec.differ_only_in_order(first, second)


def _decoded(data: bytes) -> Any:
    try:
        return object() if is_reference(data) else codec.decode_for_comparison(data)
    except codec.Malformed:
        return object()


def _is_same(first: Any, second: Any) -> bool:
    """Like `==`, but NaN equals itself, so that a value that was read always matches."""
    if first.__class__ is dict and second.__class__ is dict:
        are_alike = first.keys() == second.keys()
        return are_alike and all(_is_same(part, second[key]) for key, part in first.items())
    if first.__class__ is list and second.__class__ is list:
        return len(first) == len(second) and all(map(_is_same, first, second, strict=False))
    return first == second or (first != first and second != second)


def is_orderable(value: object) -> bool:
    """Return whether a decoded value is a number or a string."""
    return isinstance(value, (*_NUMBERS, str)) and not isinstance(value, bool)


def _is_ordered(first: Any, operator: str, second: Any) -> bool:
    are_alike = isinstance(first, str) == isinstance(second, str)
    if not (are_alike and is_orderable(first) and is_orderable(second)):
        raise NotOrdered
    if first != first or second != second:
        return False
    # Ordering a float and a Decimal directly raises under some programs' decimal contexts.
    exact = [Decimal.from_float(one) if type(one) is float else one for one in (first, second)]
    return compared(exact[0], operator, exact[1])


def compared(present: Any, operator: str, operand: Any) -> bool:
    """Whether `present operator operand` is true."""
    if operator == "=":
        return present == operand
    if operator == "!=":
        return present != operand
    return present < operand if operator == "<" else present > operand
