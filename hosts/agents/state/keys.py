"""The key layout and the size accounting of an agent's state.

An agent's keys start with its scope and a slash, which no other agent's keys do. The scope is the
incarnation number, or the agent's name if the class sets `keep_state`. Keys that start with `~` or
contain a NUL are internal.
"""

import string
from typing import Final

from quorate.consistency.replica.definitions import KEY_BYTES_MAX
from quorate.core.errors import UsageError
from quorate.core.machine.write_batch import STORE_PREFIX

STORE: Final = "quorate.agents"
"""The store of all agents. Its name begins with `ring.placement.TOGETHER`."""
NAMESPACE: Final = STORE_PREFIX + STORE
TURN: Final = "~turn."
"""The prefix of the turn markers, one for each epoch that wrote locally: see `markers.py`."""
REDO: Final = "~redo"
"""The strong record of local updates that must not be lost: see `markers.py`."""
STOP: Final = "~stop"
"""The strong record of a turn's `self.stop()`: see `stop_record.py`."""
SIZE: Final = "~size"
"""The strong record of a pool's size: see `pool_size.py`."""
HIDDEN: Final = "~"
COUNT_AGAIN_S: Final = 1.0
SIZES_KEPT: Final = 4096
_DIGITS: Final = string.digits + string.ascii_lowercase
_KEPT: Final = "="


def base36(number: int) -> str:
    """Format a non-negative number in base 36."""
    digits = _DIGITS[number % 36]
    while number := number // 36:
        digits = _DIGITS[number % 36] + digits
    return digits


def scope_of(name: str, life: int, *, kept: bool) -> str:
    """Return the scope of one incarnation or, if `kept`, of the name. It contains no slash."""
    if not kept:
        return base36(life)
    return _KEPT + name.replace("%", "%25").replace("/", "%2F")


def incarnation_of(scope: str) -> int | None:
    """Return the incarnation of a scope, or None if the scope belongs to a name."""
    try:
        return None if scope.startswith(_KEPT) else int(scope, 36)
    except ValueError:
        return None


def created_at(key: str) -> int:
    """Return the revision before which a key cannot have existed, or 0 if it may be of any age."""
    return incarnation_of(key.partition("/")[0]) or 0


class Keys:
    """The names of one agent's keys."""

    __slots__ = ("agent", "prefix", "redo", "scope", "turns")

    def __init__(self, agent: str, scope: str) -> None:
        self.agent = agent
        self.scope = scope
        self.prefix = scope + "/"
        self.turns = self.prefix + TURN
        """The prefix of the turn markers. It also serves to look up the owners of all the agent's
        keys.
        """
        self.redo = self.prefix + REDO

    def full(self, key: object) -> str:
        """Validate a key and add the agent's prefix. Raises `UsageError`."""
        if not isinstance(key, str) or not key:
            raise UsageError(
                f"agent {self.agent!r}: a key must be a non-empty string, not {key!r:.60}"
            )
        full = self.prefix + key
        if key.isascii() and len(full) <= KEY_BYTES_MAX and key[0] != HIDDEN and "\0" not in key:
            return full
        return self._checked_at(key, full)

    def _checked_at(self, key: str, full: str) -> str:
        what = f"agent {self.agent!r}, key {key[:40]!r}"
        if key[0] == HIDDEN or "\0" in key:
            raise UsageError(
                f"{what}: keys that start with {HIDDEN!r} or contain a NUL are reserved"
            )
        try:
            size_bytes = len(full.encode())
        except UnicodeEncodeError as error:
            raise UsageError(f"{what} cannot be written as UTF-8") from error
        if size_bytes > KEY_BYTES_MAX:
            most = KEY_BYTES_MAX - len(self.prefix.encode())
            raise UsageError(f"{what} is too long: at most {most} bytes are allowed")
        return full

    def turn(self, epoch: int) -> str:
        """Return the key of an epoch's turn marker. Only that epoch's activation writes it."""
        return self.turns + base36(epoch)

    def redo_record(self, number: int) -> str:
        """Return the key of a redo record. The numbers in use are consecutive from 0."""
        return f"{self.redo}.{number}" if number else self.redo

    def own(self, full: str) -> str:
        """Remove the agent's prefix from a key."""
        return full[len(self.prefix) :]

    def is_hidden(self, full: str) -> bool:
        """Return whether a key is internal."""
        return full.startswith(HIDDEN, len(self.prefix)) or "\0" in full

    def what(self, full: str) -> str:
        """Describe a key for error messages."""
        return f"agent {self.agent!r}, key {self.own(full)!r:.60}"


class Usage:
    """The estimated size of an agent's keys and values, updated by each turn.

    The local size comes from the last turn marker, and the strong size is counted once. CRDTs are
    charged by their operations, usually too much, until they are counted exactly.
    """

    __slots__ = ("bytes_max", "counted_bytes", "counted_s", "known", "local", "sizes", "strong")

    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self.local = 0
        self.strong = 0
        self.known = False
        """Whether the strong part was counted."""
        self.counted_bytes = 0
        """The total at the last exact count."""
        self.counted_s = float("-inf")
        """The time of the last exact count (monotonic)."""
        self.sizes: dict[str, int] = {}
        """The cached sizes of strong keys with their values; 0 for a missing key."""

    @property
    def total(self) -> int:
        return self.local + self.strong

    def worth_counting(self, now: float) -> bool:
        """Return whether the estimate has changed enough, or long enough ago, for a recount."""
        charged = abs(self.total - self.counted_bytes)
        if charged >= self.bytes_max // 16:
            return True
        return charged > 0 and now - self.counted_s >= COUNT_AGAIN_S

    def wrote(self, sizes: dict[str, int]) -> None:
        """Cache the sizes of the strong keys that a turn wrote."""
        if len(self.sizes) + len(sizes) > SIZES_KEPT:
            self.sizes.clear()
        self.sizes.update(sizes)
