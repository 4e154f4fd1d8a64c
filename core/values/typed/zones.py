"""Keeps the named zone of a `datetime` or a `time` in its RFC 3339 string.

The name follows as further digits of the seconds, far below a nanosecond. Any parser of that format
thus reads the right time and offset, and ignores the zone.
"""

import re
from datetime import datetime, time, timezone, tzinfo
from functools import lru_cache
from typing import Any, Final
lazy from zoneinfo import ZoneInfo  # slow to import

from quorate.core.values.value_checks import (
    zone_name,
)

_MARK: Final = "00009557"
_SPACE: Final = ord(" ")
"""Each character of a name is written as two digits: its distance from this one."""
_ZONED: Final = re.compile(rf"(.*\d\d:\d\d:\d\d)\.(\d{{6}}){_MARK}((?:\d\d)+)([-+:\d]*)", re.ASCII)
find_zone = re.compile(rf"\.\d{{6}}{_MARK}".encode()).search
"""Searches encoded bytes. Any string can also cause a match."""


def zoned_text(value: datetime | time) -> str:
    """Return the string of a value that has a `zone_name`."""
    whole, _, rest = value.isoformat(timespec="microseconds").partition(".")
    return f"{whole}.{rest[:6]}{_MARK}{_digits(zone_name(value))}{rest[6:]}"


@lru_cache(maxsize=1024)
def _digits(name: str) -> str:
    return "".join(f"{ord(letter) - _SPACE:02}" for letter in name)


def split_zone(text: str) -> tuple[str, str]:
    """Return the string as it is written without a zone, and the zone's digits or ""."""
    if _MARK not in text or not (match := _ZONED.fullmatch(text)):
        return text, ""
    whole, fraction, digits, offset = match.groups()
    return f"{whole}.{fraction}{offset}" if int(fraction) else whole + offset, digits


@lru_cache(maxsize=1024)
def _zone(digits: str) -> tzinfo | None:
    name = "".join(chr(_SPACE + int(digits[at : at + 2])) for at in range(0, len(digits), 2))
    try:
        return ZoneInfo(name)
    except Exception:  # this machine lacks the zone, or the name is not one
        return None


def in_zone(value: datetime, digits: str) -> datetime:
    """Return the same instant in the zone, or with its fixed offset if that is unknown here."""
    if (zone := _zone(digits)) is None or value.tzinfo is None:
        return value
    for fold in (0, 1):  # unlike `astimezone`, this keeps a time that the clocks skip
        if (local := value.replace(tzinfo=zone, fold=fold)).utcoffset() == value.utcoffset():
            return local
    return value.astimezone(zone)  # the rules of the zone have changed


def with_zoned_times(plain: Any) -> Any:
    """Replace the string of each `time` that has a zone by that time."""
    if plain.__class__ is dict:
        return {with_zoned_times(key): with_zoned_times(part) for key, part in plain.items()}
    if plain.__class__ in (list, tuple):
        parts = list(map(with_zoned_times, plain))
        return parts if plain.__class__ is list else tuple(parts)
    text, digits = split_zone(plain) if plain.__class__ is str else ("", "")
    if not digits or text[2] != ":":
        return plain
    try:
        value = time.fromisoformat(text)
    except ValueError:
        return plain
    return value.replace(tzinfo=_zone(digits) or value.tzinfo)


def without_zones(plain: Any) -> Any:
    """Return a plain value with fixed offsets in place of its named zones."""
    kind: Any = plain.__class__
    if dict in kind.__mro__:
        return kind({without_zones(key): without_zones(part) for key, part in plain.items()})
    if kind.__name__ in ("list", "tuple"):
        return kind(map(without_zones, plain))
    if kind is datetime and zone_name(plain):
        return plain.replace(tzinfo=timezone(plain.utcoffset()), fold=0)
    return split_zone(plain)[0] if kind is str and plain[2:3] == ":" else plain


def keeping_zones(form: Any, dumped: Any) -> Any:
    """Put the zoned values of a model's Python dump in place of their strings in its JSON form."""
    if form.__class__ is dict and dumped.__class__ is dict:
        return {key: keeping_zones(part, dumped.get(key)) for key, part in form.items()}
    if form.__class__ is list and dumped.__class__ in (list, tuple) and len(form) == len(dumped):
        return list(map(keeping_zones, form, dumped, strict=False))
    if form.__class__ is str and isinstance(dumped, datetime | time) and zone_name(dumped):
        return dumped if isinstance(dumped, datetime) else zoned_text(dumped)
    return form
