"""Store definitions, replica settings and limits, and their validation."""

import sys
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Literal, NamedTuple

from quorate.consistency.replica.states import RegisterEntry
from quorate.core.errors import ConfigError, LimitExceeded, UsageError

Resolver = Literal["lww", "siblings", "merge"]
RESOLVERS: tuple[Resolver, ...] = ("lww", "siblings", "merge")
KEY_BYTES_MAX = 448
STORE_NAME_BYTES_MAX = 46
VALUE_BYTES_MAX = 1 << 20
SIBLINGS_MAX = 64


class StoreDef(NamedTuple):
    """The definition of a store. `merge` is not replicated: a host without it keeps siblings."""

    name: str
    resolver: Resolver = "lww"
    merge: Callable[[list[Any]], Any] | None = None
    replicas: int = 3

    def check(self) -> StoreDef:
        """Return the definition, or raise `ConfigError` if it is invalid."""
        check_store_name(self.name)
        if self.resolver not in RESOLVERS:
            raise ConfigError(
                f"store {self.name!r}: no resolver {self.resolver!r}; use one of "
                f"{', '.join(RESOLVERS)}"
            )
        if not 1 <= self.replicas <= 64:
            raise ConfigError(f"store {self.name!r}: replicas must be 1 to 64 (is {self.replicas})")
        return self


def check_store_name(name: object) -> str:
    """Return `name`, or raise `ConfigError` unless it is 1 to 46 bytes of printable text."""
    if not isinstance(name, str) or not name or not name.isprintable():
        raise ConfigError(f"a store's name must be a non-empty printable string, not {name!r}")
    if len(name.encode()) > STORE_NAME_BYTES_MAX:
        raise ConfigError(f"store {name!r}: the name has over {STORE_NAME_BYTES_MAX} bytes")
    return str.__str__(name)


def check_key(key: object) -> str:
    """Return `key`, or raise `UsageError` unless it is a string of 1 to 448 bytes."""
    if not isinstance(key, str) or not key:
        raise UsageError(f"a key must be a non-empty string, not {key!r}")
    if len(key) > KEY_BYTES_MAX or not key.isascii():
        try:
            size_bytes = len(key.encode())
        except UnicodeEncodeError as error:
            raise UsageError(f"key {key[:40]!r}... cannot be written as UTF-8") from error
        if size_bytes > KEY_BYTES_MAX:
            raise LimitExceeded(
                f"key {key[:40]!r}... has {size_bytes} bytes; at most {KEY_BYTES_MAX} are allowed"
            )
    return key if type(key) is str else str.__str__(key)


@dataclass(frozen=True, slots=True)
class ReplicaConfig:
    """Limits and intervals of one replica."""

    flush_s: float = 4.0
    """The longest time for which an update is normally only in memory and in the log."""
    flush_keys: int = 50_000
    flush_slice_keys: int = 100
    flush_pause_s: float = 0.01
    """The pause between two slices, unless a caller waits or `flush_keys` keys are unflushed."""
    cache_bytes_max: int = 128 << 20
    """The estimated memory of the unmodified key states that all stores keep together."""
    cache_keys_max: int = sys.maxsize
    """A further limit on the number of those states."""
    batch_updates_max: int = 4_000
    batch_bytes_max: int = 1 << 20
    """The size at which a batch is closed. A larger operation is logged and pushed in parts."""
    part_bytes: int = 256 << 10
    parts_bytes_max: int = 64 << 20
    """The memory limit for buffering the parts of a large update until the last one arrives."""
    gather_bytes_min: int = 8 << 10
    gather_bytes_max: int = 64 << 10
    """After a commit of this size, the next commit starts at least `gather_s` later. The delay is
    proportionally shorter after a smaller commit, and zero below `gather_bytes_min`. A busy host
    thus syncs less often, while a few sequential callers are not delayed.
    """
    gather_s: float = 0.008
    unsynced_bytes_max: int = 64 << 20
    """The limit on local updates that wait for the disk. Beyond it, updates raise `Overloaded`."""
    push_bytes_max: int = 128 << 10
    """The size of one push message. A single record may be larger."""
    push_longest_bytes: int = 15 << 20
    """The largest record that fits in a message. Only earlier versions wrote larger records, and
    their owners are told to repair by anti-entropy.
    """
    push_window_bytes: int = 4 << 20
    """The limit on unacknowledged bytes pushed to one peer."""
    notices_per_s: float = 500.0
    notices_burst: int = 128
    """The rate limit on pushes that have no updates for their peer, over all peers."""
    retained_bytes_max: int = 256 << 20
    """The limit on local log records that are kept for lagging owners. Beyond it, the oldest are
    dropped and those owners need anti-entropy.
    """
    retained_records_max: int = 200_000
    retry_s: float = 0.25
    silence_s: float = 3.0
    """A push that is not acknowledged within this time is resent."""
    know_s: float = 0.5
    """The interval between progress reports to the peers."""
    vouch_wait_s: float = 2.0
    """How long after a restart updates wait for all members to vouch for the data folder."""
    drift_max_ms: int = 1_000
    conflicts_max: int = 10_000
    """Conflicts kept per store."""


class Conflict(NamedTuple):
    """Concurrent updates of a key, or the use of one key as two types."""

    store: str
    key: str
    resolver: str
    at_ms: int
    winner: RegisterEntry | None
    losers: list[RegisterEntry]
    reason: Literal["concurrent", "type", "siblings", "overwritten", "hidden"]
