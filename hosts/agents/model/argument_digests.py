"""Digests of the arguments of a step or a call, by which a replay notices that they have changed.

Each field of a dataclass or a model has its own digest, so a deploy can add or remove a field.
Equal arguments have equal digests in every process. The cost is bounded for any arguments.
"""

import dataclasses
from collections.abc import Mapping
from datetime import date, time
from decimal import Decimal
from enum import Enum
from functools import cached_property, lru_cache
from pathlib import PurePath
from typing import Any, Final, Self
from uuid import UUID
from zlib import crc32

Digests = dict[int, int]
"""By the digest of a field's path: twice the digest of its values, plus 1 if it has a default."""

VALUES_MAX: Final = 1000
"""How many values are compared in one argument or field."""
OBJECT_VALUES: Final = 10
"""How many of them an object counts as, because each of its fields has its own share."""
END_CHARS: Final = 4096
"""How much of each end of a longer string is compared."""
PATHS_MAX: Final = 128
DEPTH_MAX: Final = 16
TIME_LIMITS: Final = frozenset(("timeout", "delay", "ttl", "expires"))
"""The keywords that an honest repeat computes again."""
INCOMPLETE: Final = 1
"""The key that says that some values were left out."""
TIMES: Final = 4
"""The key of the digest of the `TIME_LIMITS`, which `differ` ignores."""
_SCALARS: Final = frozenset((str, int, bool, float, type(None)))
_PRINTABLE: Final = (UUID, date, time, Decimal, PurePath)


class CallContent(str):
    """The string that identifies a call, with the arguments from which it was made."""

    _given: tuple[tuple[Any, ...], Mapping[str, Any]]

    @classmethod
    def of(cls, text: str, args: tuple[Any, ...], kwargs: Mapping[str, Any] | None = None) -> Self:
        """Attach arguments to a string."""
        content = cls(text)
        content._given = args, kwargs or {}
        return content

    def renamed(self, text: str) -> Self:
        """Attach the same arguments to another string."""
        return self.of(text, *self._given)

    @cached_property
    def digests(self) -> Digests:
        """The digests of the arguments."""
        return digests_of(*self._given)


def digests_in(content: str) -> Digests | None:
    """Return the digests of a call's arguments, if its content has them."""
    return content.digests if isinstance(content, CallContent) else None


def digests_of(args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> Digests:
    """Return the digests of plain values, also inside containers, dataclasses and models."""
    builder = _DigestBuilder()
    names = sorted(kwargs.keys() - TIME_LIMITS) if kwargs else ()
    for name, value in (*enumerate(args), *((name, kwargs[name]) for name in names)):
        if type(name) is str:
            builder.add(name, 0, 0, 0)
        if type(value) in _SCALARS:
            builder.add(value, 0, 0, 0)
        else:  # it must not use up the share of the others
            builder.add((), 0, 0, 0)
            builder.add(value, _path(0, name), 0, 0)
    if times := [(name, kwargs[name]) for name in sorted(kwargs.keys() & TIME_LIMITS)]:
        builder.digests[TIMES] = crc32(ascii(times).encode())
    return builder.digests


def differ(recorded: Digests, present: Digests) -> bool:
    """Return whether arguments differ in more than removed fields and new ones with a default."""
    return any(
        recorded[path] >> 1 != digest >> 1 if path in recorded else not digest & 1
        for path, digest in present.items()
        if path != TIMES
    )


def _path(parent: int, name: object) -> int:
    return crc32(ascii(name).encode(), parent) | 2


class _DigestBuilder:
    def __init__(self) -> None:
        self.digests: Digests = {0: 0}
        self._counts: dict[int, int] = {}

    def add(self, value: Any, path: int, has_default: int, depth: int) -> None:
        count = self._counts[path] = self._counts.get(path, 0) + 1
        is_new = path not in self.digests
        if count > VALUES_MAX or depth > DEPTH_MAX or (is_new and len(self.digests) > PATHS_MAX):
            self.digests[INCOMPLETE] = 1
            return
        if isinstance(value, Enum):
            value = value.value
        kind: Any = type(value)  # pyright: ignore[reportUnknownVariableType]
        fields = None if kind in _SCALARS else _fields(kind)
        self._counts[path] += OBJECT_VALUES - 1 if fields else 0
        data, members = (b"object", ()) if fields else self._describe(value, VALUES_MAX - count)
        self.digests[path] = crc32(data, self.digests.get(path, 0) >> 1) << 1 | has_default
        for member in members:
            self.add(member, path, has_default, depth + 1)
        for name, is_optional in fields or ():
            field = getattr(value, name, None)
            self.add(field, _path(path, name), has_default | is_optional, depth + 1)

    def _describe(self, value: Any, room: int) -> tuple[bytes, Any]:
        """Return the bytes that stand for a value, and the members that they do not cover."""
        if isinstance(value, str | bytes):
            return self._text(value), ()
        if isinstance(value, int) or (isinstance(value, float) and value.is_integer()):
            return b"%x," % int(value), ()
        if value is None or isinstance(value, (float, *_PRINTABLE)):
            return f"{value!s},".encode(errors="replace"), ()
        items: Any = value
        if isinstance(value, list | tuple):
            if len(items) <= room:
                return b"[%d" % len(items), items
            self.digests[INCOMPLETE] = 1
            return b"[%d" % len(items), (*items[: room // 2], *items[len(items) - room // 2 :])
        is_dict = isinstance(value, dict)
        is_unordered = is_dict or isinstance(value, set | frozenset)
        if is_unordered and len(items) <= room and (keys := _sorted(items)) is not None:
            members = (part for key in keys for part in (key, items[key])) if is_dict else keys
            return b"{%d" % len(keys), members
        self.digests[INCOMPLETE] = 1
        return b"{%d" % len(items) if is_unordered else b"?", ()

    def _text(self, text: str | bytes) -> bytes:
        ends: Any = text
        if len(text) > 2 * END_CHARS:
            self.digests[INCOMPLETE] = 1
            ends = ends[:END_CHARS] + ends[-END_CHARS:]
        data = ends.encode(errors="surrogatepass") if isinstance(ends, str) else ends
        return b"'%d'%b" % (len(text), data)


def _sorted(keys: Any) -> list[Any] | None:
    """Sort keys that have the same order in every process."""
    for kind in (str, int, UUID):
        if all(isinstance(key, kind) for key in keys):
            return sorted(keys)
    return None


@lru_cache(maxsize=1024)
def _fields(kind: Any) -> tuple[tuple[str, bool], ...]:
    """Return the name of each field that counts for equality, and whether it has a default."""
    if dataclasses.is_dataclass(kind):
        missing = dataclasses.MISSING
        return tuple(
            (field.name, field.default is not missing or field.default_factory is not missing)
            for field in dataclasses.fields(kind)
            if field.compare
        )
    if fields := getattr(kind, "__pydantic_fields__", None):
        return tuple((name, not field.is_required()) for name, field in fields.items())
    if tuple in kind.__mro__ and hasattr(kind, "_field_defaults"):
        return tuple((name, name in kind._field_defaults) for name in kind._fields)
    return ()
