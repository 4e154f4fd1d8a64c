"""The options of store calls, and their validation.

An unknown or invalid option raises `UsageError` before anything is written.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple, TypedDict

from quorate.consistency.guarantees import levels
from quorate.consistency.guarantees.levels import Bounded, OnPartition, ReadLevel, UpdateLevel
from quorate.consistency.guarantees.session import Session, check_session
from quorate.consistency.replica.definitions import SIBLINGS_MAX
from quorate.consistency.store.keyspace import Keyspace, UpdateRequest
from quorate.core.calls.retry import Retry, retry_of
from quorate.core.errors import NotCommitted, UsageError
from quorate.core.group.idempotency import check_request_id
from quorate.core.structures.suggestions import did_you_mean


class UpdateOptions(TypedDict, total=False):
    """The keyword options of store updates. All are optional.

    Attributes:
        session: The session that records the update.
        on_partition: What to do without a majority. `continue` accepts non-strong updates, `pause`
            raises `Partitioned`, and `degraded` also makes a strong update as an eventual one.
            Defaults to the store's setting.
    """

    consistency: UpdateLevel | None
    """`strong`, `session`, `eventual` or, for CRDTs, `crdt`. Defaults to the store's level. With
    `wait_for`, `replicas` or `durable=False`, the store or the call must name a weak level, except
    for CRDTs.
    """
    timeout: float | None
    """Seconds to wait. Defaults to the host's `timeout_s`."""
    session: Session | None
    wait_for: int
    """Acknowledge once this many hosts have the update on disk. Defaults to 1."""
    durable: bool
    """If False, acknowledge from memory, so that a crash of the host can lose the update."""
    on_partition: OnPartition
    replicas: int
    """An upper limit for `wait_for`. The update is still replicated to all owners of the key."""
    request_id: str | None
    """Makes the update idempotent: calls with the same key and ID within an hour apply it once. At
    non-strong levels, this holds on the hosts that have received the first update.
    """
    retry: Retry | int | None
    """A policy or a number of attempts. Retries `Unavailable` under one ID until the deadline."""


class ReadOptions(TypedDict, total=False):
    """The keyword options of store reads. All are optional.

    Attributes:
        session: The session that records the read.
        timeout: Seconds to wait. Defaults to the host's `timeout_s`.
        on_partition: With `degraded`, a `latest` or linearizable read in a minority returns the
            local value. With `pause`, a bounded read fails unless its bound covers all members.
    """

    level: ReadLevel | None
    """`latest`, `linearizable` (only strong writes), `session`, `local` or `bounded(ms=,
    versions=)`. Defaults to `session` if a session is given, `latest` in a strong store, and
    `local` otherwise.
    """
    session: Session | None
    timeout: float | None
    on_partition: OnPartition


UPDATE_NAMES = tuple(UpdateOptions.__annotations__)
QUICK_NAMES = frozenset(("session", "timeout"))
READ_NAMES = tuple(ReadOptions.__annotations__)
READ_NAMES_SET = frozenset(READ_NAMES)
WAIT_FOR_HOSTS_MAX = 64


class Defaults(NamedTuple):
    """The default options of a `Store` object."""

    consistency: UpdateLevel
    on_partition: OnPartition = "continue"
    durable: bool = True
    siblings_max: int = SIBLINGS_MAX
    is_implicit: bool = False
    """Whether the store is strong only because no level was named."""
    weak_option: str = ""
    """An option of such a store that only weak writes have."""

    def check_level_named(self, options: Mapping[str, Any], what: str) -> None:
        """Raise `UsageError` if a plain write has an option of weak writes, but names no level."""
        if self.is_implicit and not options.get("consistency"):
            levels.refuse_weak_option(self.weak_option or levels.weak_option(options), what)


def check_names(options: Mapping[str, Any], known: tuple[str, ...], what: str) -> None:
    for name in options:
        if name not in known:
            hint = did_you_mean(name, known, f"the options are {', '.join(known)}")
            raise UsageError(f"{what}: there is no option {name!r}; {hint}")


def wanted(
    core: Keyspace, defaults: Defaults, key: str, options: Mapping[str, Any], *, crdt: bool
) -> UpdateRequest:
    """Validate the options of an update.

    Raises `UsageError`, or `NotCommitted` if the key has fewer owners than `wait_for`.
    """
    if QUICK_NAMES.issuperset(options) and defaults.durable and not defaults.weak_option:
        given: Any = options.get("session")
        own = _default_level(defaults.consistency, given, crdt)
        if (crdt or own != "crdt") and (given is None or type(given) is Session):
            until = core.plane.until(options.get("timeout"))
            return UpdateRequest(own, until, given, 1, True, defaults.on_partition)
    what = core.what(key)  # formatting is slow, so the fast path above avoids it
    check_names(options, UPDATE_NAMES, what)
    session = check_session(options.get("session"), what)
    if not crdt:
        defaults.check_level_named(options, what)
    level = options.get("consistency") or _default_level(defaults.consistency, session, crdt)
    level = levels.check_update_level(level, crdt=crdt, what=what)
    wait_for = levels.check_count("wait_for", options.get("wait_for", 1), WAIT_FOR_HOSTS_MAX, what)
    if (replicas := options.get("replicas")) is not None:
        levels.check_count("replicas", replicas, core.definition.replicas, what)
    most = replicas or core.definition.replicas
    if wait_for > most:
        raise UsageError(f"{what}: wait_for={wait_for}, but only {most} hosts store the key")
    durable = levels.check_flag("durable", options.get("durable", defaults.durable), what)
    if session is not None and not durable:
        raise UsageError(
            f"{what}: an update in a session must be durable, or a crash would leave the session "
            "waiting for it; omit durable=False or session="
        )
    if wait_for > 1:
        if not durable:
            raise UsageError(f"{what}: wait_for= counts disks, so it requires durable=True")
        homes = core.holders(key)
        if wait_for > len(homes):
            raise NotCommitted(
                f"{what}: wait_for={wait_for}, but its owners are only {', '.join(homes)}; nothing "
                "was changed"
            )
    policy = levels.check_on_partition(options.get("on_partition", defaults.on_partition), what)
    until = core.plane.until(options.get("timeout"))
    made = UpdateRequest(level, until, session, wait_for, durable, policy, replicas)
    return requested(made, options.get("request_id"), options.get("retry"))


def requested(
    wanted: UpdateRequest, request_id: str | None, retry: Retry | int | None
) -> UpdateRequest:
    """Add a request ID and a retry policy to `wanted`. Raises `UsageError`."""
    again = retry_of(retry)
    if request_id is None:
        return wanted._replace(retry=again) if again else wanted
    return wanted._replace(request_id=check_request_id(request_id), retry=again or Retry(1))


def refuse_local_options(what: str, wanted: UpdateRequest) -> None:
    """Reject durability options on a strong update, which is always durable on a majority."""
    if wanted.on_partition == "degraded":
        return
    if not wanted.durable or wanted.wait_for != 1 or wanted.replicas is not None:
        raise UsageError(
            f"{what}: durable=, wait_for= and replicas= are for session, eventual and crdt updates;"
            " a strong one is on the disks of a majority"
        )


def _default_level(own: UpdateLevel, session: Session | None, crdt: bool) -> UpdateLevel:
    if crdt:
        return "session" if session is not None or own == "session" else "crdt"
    return "session" if session is not None and own == "eventual" else own


class ReadRequest(NamedTuple):
    """The validated options of one read."""

    level: ReadLevel
    session: Session | None
    on_partition: OnPartition
    until: float


def wanted_read(
    core: Keyspace, defaults: Defaults, key: str, options: Mapping[str, Any], *, crdt: bool
) -> ReadRequest:
    """Validate the options of a read. Raises `UsageError`."""
    session: Any = options.get("session")
    level: Any = options.get("level")
    if level is None:
        own = "latest" if defaults.consistency == "strong" and not crdt else "local"
        level = own if session is None else "session"
    policy: Any = options.get("on_partition", defaults.on_partition)
    if (
        not READ_NAMES_SET.issuperset(options)
        or (session is not None and type(session) is not Session)
        or (crdt and level in levels.STRONG_READ_LEVELS)
        or (level == "session" and session is None)
        or not (type(level) is Bounded or level in levels.READ_LEVELS)
        or policy not in levels.ON_PARTITION
    ):
        _refuse_read(core.what(key), options, level, policy, crdt=crdt)
    return ReadRequest(level, session, policy, core.plane.until(options.get("timeout")))


def _refuse_read(
    what: str, options: Mapping[str, Any], level: Any, policy: Any, *, crdt: bool
) -> None:
    """Raise the error for invalid read options. Separate, so that valid reads format nothing."""
    check_names(options, READ_NAMES, what)
    session = check_session(options.get("session"), what)
    levels.check_read_level(level, crdt=crdt, what=what)
    if level == "session" and session is None:
        raise UsageError(f"{what}: level='session' needs session=, from host.session()")
    levels.check_on_partition(policy, what)
