"""The names of update levels, read levels and partition policies, and their validation."""

from collections.abc import Mapping
from typing import Any, Final, Literal, NamedTuple

from quorate.core.errors import NoQuorum, UsageError
from quorate.core.structures.type_guards import is_int

PlainLevel = Literal["strong", "session", "eventual"]
"""The update levels of values that are not CRDTs."""
UpdateLevel = Literal["strong", "session", "eventual", "crdt"]
ReadLevelName = Literal["latest", "linearizable", "session", "local"]
OnPartition = Literal["pause", "continue", "degraded"]

UPDATE_LEVELS: Final = ("strong", "session", "eventual", "crdt")
READ_LEVELS: Final = ("linearizable", "latest", "session", "local")
STRONG_READ_LEVELS: Final = ("latest", "linearizable")
"""The read levels that ask the Raft group."""
ON_PARTITION: Final = ("pause", "continue", "degraded")

BOUND_MS_MAX: Final = 24 * 3600 * 1000
BOUND_VERSIONS_MAX: Final = 1 << 40


class Bounded(NamedTuple):
    """A read level with bounded staleness, in milliseconds or in updates. Create it with
    `bounded`.
    """

    ms: float | None
    versions: int | None

    def __str__(self) -> str:
        parts = [f"{name}={value:g}" for name, value in self._asdict().items() if value is not None]
        return f"bounded({', '.join(parts)})"


ReadLevel = ReadLevelName | Bounded
StartFrom = Literal["strong", "newest"]
ADVICE: Final = (
    "A strong store needs a majority. To stay available without one, at the risk of stale reads "
    'and lost updates, open the store with consistency="eventual"'
)


def weak_option(options: Mapping[str, Any]) -> str:
    """Return one of `options` that only weak writes have, as it is written, or ""."""
    for name in ("replicas", "wait_for"):
        if (value := options.get(name)) is not None:
            return f"{name}={value!r:.60}"
    if options.get("durable") is False:
        return "durable=False"
    if options.get("merge") is not None:
        return "merge="
    resolver = options.get("resolver")
    return f"resolver={resolver!r}" if resolver in ("siblings", "merge") else ""


def refuse_weak_option(option: str, what: str) -> None:
    """Raise `UsageError` for the `weak_option`, if any, of a plain write that names no level."""
    if option:
        raise UsageError(
            f"{what}: {option} applies only to weak writes, which can lose updates, and no level "
            "is named. Remove the option to write to the disks of a majority, or name "
            'consistency="eventual" or "session"'
        )


def add_advice(error: Exception) -> None:
    """Make the error of a store say how to work without a majority."""
    if type(error) is NoQuorum and "has_advice" not in vars(error):  # queued calls share errors
        vars(error)["has_advice"] = True
        error.args = (f"{error}. {ADVICE}",)


def check_start_from(start_from: StartFrom | None) -> StartFrom | None:
    """Return `start_from`, or raise `UsageError` for an unknown value."""
    if start_from not in (None, "strong", "newest"):
        raise UsageError(f"start_from must be 'strong' or 'newest', not {start_from!r:.60}")
    return start_from


def bounded(*, ms: float | None = None, versions: int | None = None) -> Bounded:
    """Create a read level with bounded staleness.

    If both bounds are given, both apply. A read that cannot meet them raises `StaleReplica`. During
    a network partition, the bound on the majority side covers only the reachable hosts, unless the
    read uses `on_partition="pause"`.

    Args:
        ms: The result includes every update that was acknowledged at least this many milliseconds
            before the read began. Above 0, and at most one day.
        versions: The result lacks at most this many of the updates that were acknowledged before
            the read began.

    Returns:
        A value for `level=`, as in `store.get(key, level=bounded(ms=200))`.

    Raises:
        UsageError: Neither bound is given, or a bound is out of range.
    """
    if ms is None and versions is None:
        raise UsageError("bounded() needs ms=, versions= or both")
    if ms is not None and (not _is_number(ms) or not 0 < ms <= BOUND_MS_MAX):
        raise UsageError(f"bounded(ms=) must be above 0 and at most a day, not {ms!r}")
    if versions is not None and not is_int(versions, 0, BOUND_VERSIONS_MAX):
        raise UsageError(f"bounded(versions=) must be an int of 0 or more, not {versions!r}")
    return Bounded(ms, versions)


def _is_number(value: object) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool)


def check_update_level(level: object, *, crdt: bool, what: str) -> UpdateLevel:
    """Return `level`, or raise `UsageError` if it is not valid for this kind of update.

    A CRDT operation allows any level except `strong`, and a plain write any level except `crdt`.
    `what` starts the error message, as in "store 'carts', key 'ann'".
    """
    if level not in UPDATE_LEVELS:
        raise UsageError(
            f"{what}: unknown consistency level {level!r}; use one of {', '.join(UPDATE_LEVELS)}"
        )
    if crdt and level == "strong":
        raise UsageError(
            f"{what}: a CRDT cannot be updated with consistency='strong'; use crdt, session or "
            "eventual, or store a plain value"
        )
    if not crdt and level == "crdt":
        raise UsageError(
            f"{what}: a plain value cannot be written with consistency='crdt': it does not merge; "
            "use strong, session or eventual, or a typed handle such as store.pn_counter(key)"
        )
    return level  # type: ignore[return-value]


def check_read_level(level: object, *, crdt: bool, what: str) -> ReadLevel:
    """Return `level`, or raise `UsageError` if it is not valid for this kind of read."""
    if isinstance(level, Bounded):
        return level
    if level not in READ_LEVELS:
        raise UsageError(
            f"{what}: there is no read level {level!r}; use one of {', '.join(READ_LEVELS)}, or "
            "bounded(ms=, versions=)"
        )
    if crdt and level in STRONG_READ_LEVELS:
        raise UsageError(f"{what}: a CRDT has no {level} read; use local, session or bounded(ms=)")
    return level  # type: ignore[return-value]


def check_on_partition(policy: object, what: str) -> OnPartition:
    if policy not in ON_PARTITION:
        raise UsageError(
            f"{what}: there is no on_partition={policy!r}; use one of {', '.join(ON_PARTITION)}"
        )
    return policy  # type: ignore[return-value]


def check_flag(name: str, value: object, what: str) -> bool:
    if not isinstance(value, bool):
        raise UsageError(f"{what}: {name}= must be True or False, not {value!r}")
    return value


def check_count(name: str, value: Any, count_max: int, what: str) -> int:
    """Return `value`, or raise `UsageError` unless it is an int from 1 to `count_max`."""
    if not is_int(value, 1, count_max):
        raise UsageError(f"{what}: {name}= must be an int from 1 to {count_max}, not {value!r}")
    return value
