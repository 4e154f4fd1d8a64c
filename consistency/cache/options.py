"""The options of a cache, and the validation of its names, keys and dependencies."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Literal, NamedTuple, Protocol, runtime_checkable

from quorate.consistency.cache.records import (
    CACHE_KEY_BYTES_MAX,
    CACHE_NAME_BYTES_MAX,
    DEPENDENCIES_MAX,
    VALUE_BYTES_MAX,
)
from quorate.core.errors import ConfigError, LimitExceeded, UsageError
from quorate.core.values.value_checks import check_text

Level = Literal["linearizable", "local"]
TTL_S_MAX = 30 * 24 * 3600.0


@runtime_checkable
class StoreLike(Protocol):
    """The interface of a store in `depends_on`."""

    @property
    def name(self) -> str: ...

    def versions_seen(self, key: str) -> dict[int, int]:
        """Return the version vector of the key on this host."""
        ...


class DependencyKey(NamedTuple):
    """A dependency of a cached value: a key of `host.kv` or of a store."""

    namespace: str
    key: str
    store: StoreLike | None


@dataclass(frozen=True, slots=True)
class CacheOptions:
    """The options of one cache; times in seconds."""

    ttl_s: float = 60.0
    """The default time for which a value is fresh."""
    jitter_ratio: float = 0.1
    """Each TTL is shortened randomly by up to this fraction, to spread out expiries."""
    stale_s: float = 0.0
    """How long an expired value is still served while it is refreshed."""
    error_ttl_s: float = 0.0
    """How long a failure is cached. 0 disables the caching of failures."""
    entries_max: int = 10_000
    bytes_max: int = 64 << 20
    """The limit on the total size of keys and encoded values."""
    value_bytes_max: int = VALUE_BYTES_MAX
    level: Level = "linearizable"
    lease_s: float = 3.0
    """The lease of a computing host. Another caller takes over when it expires."""
    sweep_grace_s: float = 5.0
    """How long other hosts wait for the computing host to remove an expired entry."""

    def __post_init__(self) -> None:
        positive(self.ttl_s, "ttl_s")
        for name in ("stale_s", "error_ttl_s", "sweep_grace_s"):
            if not 0 <= getattr(self, name) <= TTL_S_MAX:
                raise ConfigError(f"{name} must be 0 to {TTL_S_MAX:g} seconds")
        if not 0 <= self.jitter_ratio < 1:
            raise ConfigError("jitter_ratio must be at least 0 and below 1")
        for name in ("entries_max", "bytes_max"):
            if getattr(self, name) < 1:
                raise ConfigError(f"{name} must be at least 1")
        if not 1 <= self.value_bytes_max <= VALUE_BYTES_MAX:
            raise ConfigError(f"value_bytes_max must be 1 to {VALUE_BYTES_MAX}")
        if self.level not in ("linearizable", "local"):
            raise ConfigError(f"level must be 'linearizable' or 'local', not {self.level!r}")
        if not self.lease_s >= 1:
            raise ConfigError(
                "lease_s must be at least 1, because shorter leases expire during leader elections"
            )


def positive(value: float, name: str) -> float:
    """Return `value`, or raise `ConfigError` unless it is above 0 and at most `TTL_S_MAX`."""
    if not 0 < value <= TTL_S_MAX:
        raise ConfigError(f"{name} must be above 0 and at most {TTL_S_MAX:g} seconds")
    return value


def make_options(given: dict[str, Any]) -> CacheOptions:
    """Build `CacheOptions`, also accepting `ttl`, `stale` and `error_ttl`. Raises `ConfigError`."""
    named = {"ttl": "ttl_s", "stale": "stale_s", "error_ttl": "error_ttl_s"}
    try:
        return CacheOptions(**{named.get(name, name): value for name, value in given.items()})
    except TypeError as error:
        raise ConfigError(f"cache: {error}") from None


def check_name(name: str) -> str:
    """Return `name`, or raise `UsageError` if it is not a valid cache name."""
    name = check_text(name, "a cache's name")
    if not name or not name.isprintable() or len(name.encode()) > CACHE_NAME_BYTES_MAX:
        raise UsageError(f"a cache's name is 1 to {CACHE_NAME_BYTES_MAX} printable bytes: {name!r}")
    return name


def check_key(key: object) -> str:
    """Return `key`, or raise `UsageError` if it is not a valid cache key."""
    text = check_text(key, "a cache's key")
    if len(text.encode()) > CACHE_KEY_BYTES_MAX:
        raise LimitExceeded(f"a cache's key has at most {CACHE_KEY_BYTES_MAX} bytes")
    return text


def dependencies(depends_on: Sequence[Any]) -> tuple[DependencyKey, ...]:
    """Parse `depends_on`, whose items are `"key"`, `("namespace", "key")` or `(store, "key")`."""
    if isinstance(depends_on, str | bytes) or len(depends_on) > DEPENDENCIES_MAX:
        raise UsageError(f"depends_on is a list of at most {DEPENDENCIES_MAX} keys")
    return tuple(map(_wanted, depends_on))


def _wanted(one: Any) -> DependencyKey:
    if isinstance(one, str):
        return DependencyKey("", one, None)
    try:
        where, key = one
    except TypeError, ValueError:
        where = key = None
    if isinstance(key, str) and isinstance(where, str):
        return DependencyKey(where, key, None)
    if isinstance(key, str) and isinstance(where, StoreLike):
        return DependencyKey(f"s:{getattr(where, '_storage_name', where.name)}", key, where)
    raise UsageError(f"depends_on takes keys, (namespace, key) and (store, key), not {one!r:.80}")
