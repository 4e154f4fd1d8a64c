"""Evaluates the comparisons of transactions.

A missing key has version, create, mod and lease 0, and its value equals only None. Two large
values are compared by their size and hash.
"""

from __future__ import annotations

from typing import Any

from quorate.core.codec import differ_only_in_order
from quorate.core.machine.large_values import content_of, hash_reference, is_reference
from quorate.core.machine.records import KvRecord

_ABSENT = KvRecord("", b"", 0, 0, 0, 0)


def holds(
    record: KvRecord | None,
    target: str,
    operator: str,
    operand: Any,
    *,
    hashes: bool = False,
    ignores_order: bool = False,
) -> bool:
    """Return whether a validated comparison is true for the record.

    With `hashes`, a reference also equals an inline value that has its size and hash. With
    `ignores_order`, objects are equal whatever the order of their dicts.
    """
    if target == "value":
        present: Any = None if record is None else record.value
        if present is None or operand is None:
            same = present is None and operand is None
            return same if operator == "=" else operator == "!=" and not same
        if ignores_order and present != operand and differ_only_in_order(present, operand):
            present = operand
        if hashes and operator == "=" and is_reference(operand) and not is_reference(present):
            present = hash_reference(present)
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


def compared(present: Any, operator: str, operand: Any) -> bool:
    """Whether `present operator operand` is true."""
    if operator == "=":
        return present == operand
    if operator == "!=":
        return present != operand
    return present < operand if operator == "<" else present > operand
