"""Validates `about`, the small map of metadata that a host sends in the handshake.

This module checks only its shape and size.
"""

from collections.abc import Mapping
from typing import Final, cast

from quorate.core.values import codec

ENTRIES_MAX: Final = 16
TEXT_CHARS_MAX: Final = 255
BYTES_MAX: Final = 768
"""The encoded size limit. With three IDs of full length, it fits a handshake frame."""

PeerMetadata = Mapping[str, str | int]


def checked(value: object) -> dict[str, str | int]:
    """Return `value` as a valid `about` map, or raise `ValueError`."""
    if not isinstance(value, Mapping):
        raise ValueError("'about' must be a map")
    about = dict(cast("Mapping[object, object]", value))
    if len(about) > ENTRIES_MAX:
        raise ValueError(f"'about' has more than {ENTRIES_MAX} entries")
    for name, field in about.items():
        if not _is_text(name) or not (_is_text(field) or _is_count(field)):
            raise ValueError(
                f"'about' may hold only strings of up to {TEXT_CHARS_MAX} characters and integers "
                "of 64 bits"
            )
    if len(codec.dumps(about)) > BYTES_MAX:
        raise ValueError(f"'about' is longer than {BYTES_MAX} bytes")
    return cast("dict[str, str | int]", about)


def _is_text(value: object) -> bool:
    return isinstance(value, str) and len(value) <= TEXT_CHARS_MAX


def _is_count(value: object) -> bool:
    return type(value) is int and -(2**63) <= value < 2**63
