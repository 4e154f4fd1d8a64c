"""Builds, validates, encodes and decodes commands and command batches.

A command is a tuple `(op, *arguments)` of plain values. A batch is the CBOR list `[version,
session, ack_low, [[sequence, op, *arguments], ...]]` from one client session. If a command has a
fence (`fences.py`), a fifth field lists the fence of each command, or the one fence of all.

A higher version or an unknown operation comes from a newer release, and raises
`UnsupportedCommand`, which stops the host before it can diverge (hazard S15 of
`docs/internals/raft.md`). No other defect in a batch raises, and every host handles it in the same
way.
"""

from collections.abc import Sequence
from typing import Any, Final, Literal

from quorate.core.errors import InvariantBroken, LimitExceeded, Unsupported, UsageError
from quorate.core.machine import limits, ops
from quorate.core.machine.checks import CHECKS
from quorate.core.values import codec
from quorate.core.version import COMMAND_VERSION as COMMAND_VERSION

# `COMMAND_VERSION` grows with every new operation, argument, limit or meaning. These are the
# versions at which the state machine changed. An old log still needs the behaviour before them.
INITIAL_VERSION: Final = 3
"""The version of an empty state."""
REQUESTS_VERSION: Final = 4
TIME_VERSION: Final = 5
FORGET_VERSION: Final = 8
TOMBSTONES_VERSION: Final = 9
KEY_ORDER_VERSION: Final = 9
KNOWN_JOBS_VERSION: Final = 9
FINISH_JOB_VERSION: Final = 9
SHARED_BATCH_VERSION: Final = 10
FINISH_TOKEN_VERSION: Final = 10
HASH_COMPARE_VERSION: Final = 11
DICT_ORDER_VERSION: Final = 11
FIRST_ATTEMPT_VERSION: Final = 11
FAILED_VERSION: Final = 11
NAMED_ZONE_VERSION: Final = 12
EXPIRED_EVENT_VERSION: Final = 12

Command = tuple[Any, ...]
"""`(op, *arguments)`"""

Ttl = tuple[int, int]
"""In place of a put's lease: (milliseconds to live, the cluster time from which they count)."""

Policy = Literal["fail", "use_existing", "replace"]
Target = Literal["version", "value", "decoded", "create", "mod", "lease", "exists", "count", "held"]
Operator = Literal["=", "!=", "<", ">"]


class UnsupportedCommand(InvariantBroken):
    """The log contains a command that this release does not know. The host must be upgraded."""


# --- sessions -------------------------------------------------------------------------------------


def open_session(base_index: int) -> Command:
    """Open the batch's session. This must precede the session's other commands.

    `base_index` is an index that this host has applied. A late copy of this command for a session
    that has since been closed has an outdated `base_index`, and is rejected.
    """
    return (ops.OPEN_SESSION, base_index)


def close_session() -> Command:
    """Discard the batch's session and its results."""
    return (ops.CLOSE_SESSION,)


# --- keys and values ------------------------------------------------------------------------------


def put(key: str, value: bytes, lease: int | Ttl = 0, ns: str = "") -> Command:
    """Write an encoded value. A key with a lease is deleted when the lease ends."""
    return (ops.PUT, ns, key, value, lease)


def delete(key: str, ns: str = "", *, version: int = -1) -> Command:
    """Delete a key; with a version >= 0, only if the key has exactly this version."""
    return (ops.DELETE, ns, key, version)


def delete_prefix(
    prefix: str, ns: str = "", *, keys_max: int = limits.DELETE_PREFIX_KEYS_MAX
) -> Command:
    """Delete the first `keys_max` keys with the prefix. The result says whether more remain."""
    return (ops.DELETE_PREFIX, ns, prefix, keys_max)


def increment(key: str, by: int, lease: int | Ttl = 0, ns: str = "") -> Command:
    """Add to an integer. `lease` applies only if the key has no expiry."""
    return (ops.INCREMENT, ns, key, by, lease)


def extend(key: str, ttl: Ttl, ns: str = "") -> Command:
    """Move a key's deadline to the end of `ttl`, if that is later. It has the layout of a put."""
    return (ops.EXTEND, ns, key, None, ttl)


def compare_and_set(
    key: str,
    value: bytes,
    *,
    target: Target = "version",
    operator: Operator = "=",
    operand: int | bytes | bool | None = 0,
    lease: int | Ttl = 0,
    ns: str = "",
) -> Command:
    """Write if the comparison is true. By default, write only if the key does not exist."""
    return (ops.COMPARE_AND_SET, ns, key, value, lease, target, operator, operand)


def put_stamped(
    key: str, value: bytes | None, stamp: int, ns: str, *, version: int = -1
) -> Command:
    """Write a stamped record, or a tombstone if `value` is None.

    The stored stamp is the higher of `stamp` and the current stamp + 1. If `version` is 0 or more,
    the key must have exactly that version.
    """
    return (ops.PUT_STAMPED, ns, key, value, stamp, version)


def collect_tombstones(ns: str, versions: Sequence[tuple[str, int]]) -> Command:
    """Delete the tombstone of each (key, version), unless the key has been written since."""
    return (ops.COLLECT_TOMBSTONES, ns, list(versions))


def get(key: str, ns: str = "") -> Command:
    """Read a key. This is valid only inside a transaction."""
    return (ops.GET, ns, key)


def range_(
    start: str,
    stop: str | None = None,
    ns: str = "",
    *,
    keys_max: int = limits.TXN_RANGE_KEYS_MAX,
) -> Command:
    """Read the keys with start <= key < stop, or to the namespace's end. Only for transactions.

    With a `keys_max` of 0, the transaction reads all of them or is refused.
    """
    return (ops.RANGE, ns, start, stop, keys_max)


def compare(
    key: str, target: Target, operator: Operator, operand: int | bytes | bool | None, ns: str = ""
) -> Command:
    """Build one condition of a transaction.

    A missing key has version, create, mod and lease 0, and the value None. `count` counts the keys
    that start with `key`. `held` ignores the key, and tests whether the fence `operand` is held.
    """
    return (ns, key, target, operator, operand)


def txn(
    compares: Sequence[Command], then: Sequence[Command], otherwise: Sequence[Command] = ()
) -> Command:
    """Run `then` if all comparisons are true and `otherwise` if not, atomically at one revision."""
    return (ops.TXN, list(compares), list(then), list(otherwise))


# --- leases, locks, elections, names --------------------------------------------------------------


def lease_grant(ttl_ms: int, lease: int = 0) -> Command:
    """Grant a lease with the ID `lease`. If that is 0, the state machine chooses the ID."""
    return (ops.LEASE_GRANT, ttl_ms, lease)


def lease_revoke(lease: int, *, by_holder: bool = True) -> Command:
    """End a lease and remove everything attached to it.

    Unless this is done `by_holder`, its locks stay taken until the holder releases them or the
    lease would have expired.
    """
    return (ops.LEASE_REVOKE, lease) if by_holder else (ops.LEASE_REVOKE, lease, True)


def lease_expire(lease: int, generation: int, term: int = 0) -> Command:
    """Expire a lease that has run out by the leader's clock.

    The command is ignored if the lease has been granted again, or if its entry has another `term`
    (0 matches any term).
    """
    return (ops.LEASE_EXPIRE, lease, generation, term)


def lock_acquire(name: str, lease: int, owner: bytes = b"", *, wait: bool = True) -> Command:
    """Take the lock for (lease, owner), or join its queue if `wait` is set. This is idempotent."""
    return (ops.LOCK_ACQUIRE, name, lease, owner, b"", wait)


def lock_release(name: str, lease: int, owner: bytes = b"", *, token: int = 0) -> Command:
    """Release the lock or leave its queue. With a token, release only that grant."""
    return (ops.LOCK_RELEASE, name, lease, owner, token)


def election_campaign(
    name: str, lease: int, value: bytes = b"", owner: bytes = b"", *, wait: bool = True
) -> Command:
    """Become the leader with `value`, or join the queue of candidates."""
    return (ops.ELECTION_CAMPAIGN, name, lease, owner, value, wait)


def election_resign(name: str, lease: int, owner: bytes = b"", *, term: int = 0) -> Command:
    """Resign or leave the queue. With a term, resign only from that term."""
    return (ops.ELECTION_RESIGN, name, lease, owner, term)


def election_proclaim(name: str, term: int, value: bytes) -> Command:
    """Change the leader's value. This is rejected unless `term` is the current term."""
    return (ops.ELECTION_PROCLAIM, name, term, value)


def shards_exchange(
    name: str,
    count: int,
    lease: int,
    owner: bytes = b"",
    released: Sequence[tuple[int, int]] = (),
    stays: bool = True,
) -> Command:
    """Join or leave a group, release each (shard, token), and take free shards for `owner`."""
    return (ops.SHARDS_EXCHANGE, name, count, lease, owner, list(released), stays)


def name_register(
    name: str, value: bytes, meta: bytes = b"", lease: int = 0, policy: Policy = "fail"
) -> Command:
    """Bind a name to a value. `policy` says what to do if the name is taken."""
    return (ops.NAME_REGISTER, name, value, meta, lease, policy)


def name_unregister(name: str, epoch: int = 0) -> Command:
    """Unbind a name; with an epoch, only that registration."""
    return (ops.NAME_UNREGISTER, name, epoch)


def name_update_meta(name: str, meta: bytes, epoch: int = 0) -> Command:
    """Change a registration's metadata; with an epoch, only of that registration."""
    return (ops.NAME_UPDATE_META, name, meta, epoch)


# --- request IDs ----------------------------------------------------------------------------------


def once(request: bytes, shape: int, command: Command, fingerprint: bytes = b"") -> Command:
    """Run `command`, or return the stored result if `request` has already been applied.

    `shape` identifies the structure of the result. Reusing a request with another shape is
    rejected, and so is a `fingerprint` that `request_ids.is_repeat` does not accept.
    """
    return (ops.ONCE, request, (shape, fingerprint) if fingerprint else shape, command)


def turn_requests(generation: int) -> Command:
    """Start the next generation of request IDs if `generation` is the current one.

    The command also deletes a batch of the IDs that are older than the previous generation.
    """
    return (ops.TURN_REQUESTS, generation)


def forget_requests(requests: Sequence[bytes]) -> Command:
    """Delete the records of requests that will never be repeated."""
    return (ops.FORGET_REQUESTS, list(requests))


# --- large values ---------------------------------------------------------------------------------


def put_chunk(upload: bytes, chunks: int, position: int, data: bytes) -> Command:
    """Store one of the `chunks` parts of an upload. They can arrive in any order."""
    return (ops.PUT_CHUNK, upload, chunks, position, data)


def with_uploads(references: Sequence[bytes], command: Command) -> Command:
    """Run `command`, which writes these references, only if their uploads are complete."""
    return (ops.WITH_UPLOADS, list(references), command) if references else command


# --- cluster time ---------------------------------------------------------------------------------


def tick(term: int, era: int, ms: int, wall_offset_ms: int | None, version: int = 0) -> Command:
    """Record the cluster time and delete a batch of expired keys. Ignored in another `term`.

    A `version`, from 6, records that every member supports the commands of that version.
    """
    command = (ops.TICK, term, era, ms, wall_offset_ms)
    return (*command, version) if version else command


_WITH_EXPIRY: Final = (ops.PUT, ops.COMPARE_AND_SET, ops.INCREMENT, ops.EXTEND)


def has_ttl(command: Sequence[Any]) -> bool:
    """Return whether a valid command holds a put with a `Ttl`."""
    op = command[0]
    if op in (ops.ONCE, ops.WITH_UPLOADS):
        return has_ttl(command[-1])
    if op == ops.TXN:
        return any(map(has_ttl, (*command[2], *command[3])))
    return op in _WITH_EXPIRY and type(command[4]) is not int


def start_ttls(command: Sequence[Any], now_ms: int) -> Command:
    """Return a valid command with each `Ttl` in it counting from the cluster time `now_ms`."""
    op = command[0]
    if op in (ops.ONCE, ops.WITH_UPLOADS):
        return (*command[:-1], start_ttls(command[-1], now_ms))
    if op == ops.TXN:
        return (
            *command[:2],
            *([start_ttls(operation, now_ms) for operation in branch] for branch in command[2:]),
        )
    if has_ttl(command):
        return (*command[:4], (command[4][0], now_ms), *command[5:])
    return tuple(command)


# --- checking, encoding, decoding -----------------------------------------------------------------


def validate(command: Command) -> None:
    """Raise `UsageError` or `LimitExceeded` if the state machine would reject the command."""
    check = CHECKS.get(command[0]) if command else None
    if check is None:
        raise Unsupported(f"{command[:1]!r} is not a command of version {COMMAND_VERSION}")
    try:
        check((0, *command))
    except UsageError:
        raise
    except (ValueError, TypeError) as error:
        raise UsageError(f"command {command[0]} has wrong arguments: {error}") from error


def encode_batch(
    session: int,
    ack_low: int,
    commands: Sequence[Command],
    version: int = INITIAL_VERSION,
    fences: Sequence[bytes] = (),
) -> bytes:
    """Encode a batch of `(sequence, op, *arguments)` commands. Raises `LimitExceeded`.

    `ack_low` tells the state machine to discard the results of all lower sequences.
    """
    if len(commands) > limits.BATCH_COMMANDS_MAX:
        raise LimitExceeded(
            f"{len(commands)} commands in a batch, {limits.BATCH_COMMANDS_MAX} at most: split it"
        )
    batch = [version, session, ack_low, commands]
    return codec.dumps([*batch, fences] if fences else batch)


Batch = tuple[int, int, list[list[Any]], Sequence[bytes]]
"""(session, ack_low, commands, fences); each command has a sequence and a known operation."""

_KNOWN = frozenset(CHECKS)
_IDS_MAX = limits.IDS_MAX


def decode_batch(data: bytes) -> Batch | None:
    """Decode a batch from the log, or return None if it is malformed.

    Commands without a valid sequence are skipped. Raises `UnsupportedCommand` for a higher version
    or an unknown operation.
    """
    try:
        version, session, ack_low, commands, *more = codec.loads(data)
    except ValueError, TypeError:
        return _unreadable(data)
    if type(version) is not int or version < 1:
        return None
    if version > COMMAND_VERSION:
        raise _unsupported(f"version {version}")
    if (
        type(session) is not int
        or type(ack_low) is not int
        or type(commands) is not list
        or not 0 < session <= limits.IDS_MAX
        or not 0 <= ack_low <= limits.IDS_MAX
        or len(commands) > limits.BATCH_COMMANDS_MAX  # pyright: ignore[reportUnknownArgumentType]
    ):
        return None
    picked = _picked(commands)  # pyright: ignore[reportUnknownArgumentType]
    if not more:
        return session, ack_low, picked, ()
    fences: Any = more[0]
    is_valid = len(more) == 1 and fences.__class__ is list and len(fences) in (1, len(picked))
    return (
        (session, ack_low, picked, fences) if is_valid and {*map(type, fences)} == {bytes} else None
    )


def version_of(batch: bytes) -> int:
    """Return the version of an encoded batch without decoding it, or 0 if it has another form."""
    return batch[1] if batch[:1] in (b"\x84", b"\x85") and b"\0" <= batch[1:2] < b"\x18" else 0


def _picked(commands: list[Any]) -> list[list[Any]]:
    good: list[list[Any]] = []
    for command in commands:
        if type(command) is list and len(command) >= 2:  # pyright: ignore[reportUnknownArgumentType]
            sequence: Any = command[0]  # pyright: ignore[reportUnknownVariableType]
            op: Any = command[1]  # pyright: ignore[reportUnknownVariableType]
            if type(sequence) is int and type(op) is int and 0 < sequence <= _IDS_MAX:  # pyright: ignore[reportUnknownArgumentType]
                if op not in _KNOWN:
                    raise _unsupported(f"operation {op}")
                good.append(command)  # pyright: ignore[reportUnknownArgumentType]
    return good


def _unreadable(data: bytes) -> None:
    """Raise if a malformed batch has a higher version, whose structure may simply be different."""
    try:
        batch = codec.loads(data)
    except ValueError:
        return
    if type(batch) is list and batch and type(batch[0]) is int and batch[0] > COMMAND_VERSION:  # pyright: ignore[reportUnknownArgumentType]
        raise _unsupported(f"version {batch[0]}")


def _unsupported(what: str) -> UnsupportedCommand:
    return UnsupportedCommand(
        f"the log holds a command batch with {what}, but this host supports only version "
        f"{COMMAND_VERSION}: stop it and upgrade it, because its state would otherwise diverge"
    )
