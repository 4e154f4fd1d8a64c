"""Validates the options of reads and writes of an agent's state."""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple, TypedDict, cast

from quorate.consistency.guarantees import levels
from quorate.consistency.guarantees.levels import ReadLevel, UpdateLevel
from quorate.consistency.guarantees.session import Session, check_session
from quorate.consistency.store.options import check_names
from quorate.core.errors import UsageError

LEVELS: Final[dict[str, int]] = {"crdt": 1, "eventual": 2, "session": 3, "strong": 4}
"""The write levels, from weakest to strongest."""
WRITE_NAMES: Final = ("consistency", "wait_for", "durable", "session", "timeout")
READ_NAMES: Final = ("level", "session", "timeout")
HOSTS_MAX: Final = 64


class WriteOptions(TypedDict, total=False):
    """The options of a write to an agent's state."""

    consistency: UpdateLevel | None
    """`strong`, `session`, `eventual`, or `crdt` for CRDTs. Defaults to the level that the turn's
    caller requested, or else to the class's `consistency`, or else to `strong`. A plain write
    with `wait_for` or `durable=False` needs a weak level from one of these.
    """
    wait_for: int
    """The commit waits until this many hosts have the turn on disk. 1 means only this host."""
    durable: bool
    """If False, the reply may be sent before this write is on disk."""
    session: Session | None
    """Orders the turn after everything that the session has seen, and adds it to the session."""
    timeout: float | None
    """Seconds for the call itself. The commit has the turn's deadline instead."""


class ReadOptions(TypedDict, total=False):
    """The options of a read of an agent's state."""

    level: ReadLevel | None
    """Rarely needed: the default and every other level of a store return the agent's newest
    write. Only `linearizable` differs, because it ignores the writes that are not strong.
    """
    session: Session | None
    timeout: float | None


class WriteSpec(NamedTuple):
    """The validated options of one write."""

    level: UpdateLevel
    durable: bool = True
    wait_for: int = 1
    session: Session | None = None


PLAIN: Final[dict[str, WriteSpec]] = {level: WriteSpec(level) for level in levels.UPDATE_LEVELS}
"""The options of a write that specifies only its level."""


def parse_write(options: Mapping[str, Any], own: str, what: str, *, crdt: bool) -> WriteSpec:
    """Validate the options of a write. `own` is the default level. Raises `UsageError`."""
    if crdt and own == "eventual":
        own = "crdt"
    if not options:
        return PLAIN[own]
    if len(options) == 1 and not crdt:
        found = PLAIN.get(options.get("consistency", ""))
        if found is not None and found.level != "crdt":
            return found
    check_names(options, WRITE_NAMES, what)
    session = check_session(options.get("session"), what)
    level = options.get("consistency")
    if level is None:
        level = cast(UpdateLevel, "session" if session is not None and own == "eventual" else own)
    else:
        level = levels.check_update_level(level, crdt=crdt, what=what)
    wait_for = levels.check_count("wait_for", options.get("wait_for", 1), HOSTS_MAX, what)
    durable = levels.check_flag("durable", options.get("durable", True), what)
    if level == "strong" and (not durable or wait_for > 1):
        raise UsageError(
            f"{what}: durable= and wait_for= apply only to session, eventual and crdt writes; a "
            "strong write is always on the disks of a majority"
        )
    if not durable and (wait_for > 1 or session is not None):
        raise UsageError(
            f"{what}: wait_for= and session= need a durable write: remove durable=False"
        )
    return WriteSpec(level, durable, wait_for, session)


def read_level(options: Mapping[str, Any], own: str, what: str, *, crdt: bool) -> ReadLevel:
    """Return the level of a read. `own` is the default write level. Raises `UsageError`."""
    level: Any = None
    if options:
        check_names(options, READ_NAMES, what)
        check_session(options.get("session"), what)
        level = options.get("level")
    if level is None:
        return "latest" if own == "strong" and not crdt else "local"
    return levels.check_read_level(level, crdt=crdt, what=what)
