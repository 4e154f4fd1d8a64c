"""The checksum of arguments that links and the rows of earlier releases contain."""

from datetime import date, datetime
from decimal import Decimal
from itertools import islice
from typing import Any, Final
from uuid import UUID
from zlib import crc32

VALUES_MAX: Final = 50
CHARS_MAX: Final = 256
_PRINTABLE: Final = frozenset((float, bool, UUID, datetime, date, Decimal))


def checksum(args: tuple[Any, ...]) -> int:
    """Return a positive number that equal arguments have in every process.

    It covers the first plain values, also inside lists, dicts, dataclasses and models. Its cost
    does not depend on the size of the arguments, and it runs no user code.
    """
    values = list(args)
    parts: list[object] = []
    for value in values:  # the list grows while containers are opened
        kind: Any = type(value)  # pyright: ignore[reportUnknownVariableType]
        if kind is str or kind is bytes:
            parts.append(value[:CHARS_MAX])
        elif kind is int:
            parts.append(hash(value))  # `repr` refuses very long integers
        elif kind in _PRINTABLE:
            parts.append(str(value))
        else:
            members = _members(value, kind)
            values += islice(members, max(0, VALUES_MAX - len(values)))
    return crc32(repr(parts).encode()) or 1


def _members(value: Any, kind: type) -> Any:
    if hasattr(kind, "__dataclass_fields__") or hasattr(kind, "__pydantic_fields__"):
        return getattr(value, "__dict__", {}).values()
    return value.values() if kind is dict else value if kind in (list, tuple) else ()
