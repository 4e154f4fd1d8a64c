"""The rolling digest: equal digests at an index mean equal writes and results up to that index.

digest(i) = hash(digest(i-1), index, term, lengths of the parts, parts). The lengths make the
encoding unambiguous. The parts are the entry's writes and results, and exclude anything that may
differ between hosts. The digest reveals bugs and damage, not forgery, so the hash is XXH3-128. It
is BLAKE2b-128 below command version 12.
"""

from collections import deque
from collections.abc import Callable
from functools import lru_cache
from hashlib import blake2b
from struct import Struct
from typing import Final

from xxhash import xxh3_128_digest

from quorate.core.machine.limits import DIGESTS_KEPT_ENTRIES
from quorate.core.version import SAFE_DEFAULTS_VERSION

DIGEST_BYTES: Final = 16
NOTHING: Final = bytes(DIGEST_BYTES)


@lru_cache(maxsize=256)
def _head_of(parts: int) -> Callable[..., bytes]:
    return Struct(f"<16sQQI{parts}I").pack


class RollingDigest:
    """The digest at the last applied index, and at those before it."""

    __slots__ = ("_recent", "value")

    def __init__(self, value: bytes, saved: bytes) -> None:
        self.value = value
        at = range(0, len(saved), DIGEST_BYTES)
        digests = (saved[start : start + DIGEST_BYTES] for start in at)
        self._recent = deque(digests, maxlen=DIGESTS_KEPT_ENTRIES)

    def update(self, index: int, term: int, parts: list[bytes], version: int) -> None:
        count = len(parts)
        head = _head_of(count)(self.value, index, term, count, *map(len, parts))
        data = b"".join([head, *parts])
        if version >= SAFE_DEFAULTS_VERSION:
            self.value = xxh3_128_digest(data)
        else:
            self.value = blake2b(data, digest_size=DIGEST_BYTES).digest()
        self._recent.append(self.value)

    def back(self, entries: int) -> bytes | None:
        """The digest that many entries ago, if it is remembered."""
        if not 0 <= entries < len(self._recent):
            return None
        return self._recent[-1 - entries]

    def encode(self) -> bytes:
        return b"".join(self._recent)
