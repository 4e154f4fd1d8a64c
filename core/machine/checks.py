"""Stateless validation of commands, with one check for each operation.

A check takes `[sequence, op, *arguments]` and raises `UsageError`, or another `ValueError` for a
wrong number of arguments. The proposing host runs it to give the caller an error message. Every
state machine runs it again on the log and uses only the verdict. Like the limits, the checks are
part of the command version.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final

from quorate.core.errors import LimitExceeded, UsageError
from quorate.core.machine import limits, ops
from quorate.core.machine.agents.agent_checks import AGENT_CHECKS
from quorate.core.machine.argument_checks import SHARD_SEPARATOR
from quorate.core.machine.argument_checks import integer as _int
from quorate.core.machine.argument_checks import name as _name
from quorate.core.machine.argument_checks import namespace as _namespace
from quorate.core.machine.argument_checks import octets as _bytes
from quorate.core.machine.argument_checks import text as _text
from quorate.core.machine.jobs.job_commands import JOB_CHECKS, check_id, check_queue
from quorate.core.machine.large_values import is_reference
from quorate.core.machine.lease_attachments import REVOKED

Check = Callable[[Sequence[Any]], None]

COMPARE_TARGETS: Final = frozenset(
    ("version", "value", "decoded", "create", "mod", "lease", "exists")
)
COMPARE_OPERATORS: Final = frozenset(("=", "!=", "<", ">"))
POLICIES: Final = frozenset(("fail", "use_existing", "replace"))

_KEY_BYTES_MAX = limits.KEY_BYTES_MAX
_VALUE_BYTES_MAX = limits.VALUE_BYTES_MAX
_IDS_MAX = limits.IDS_MAX
_NAMESPACE_BYTES_MAX = limits.NAMESPACE_BYTES_MAX
_STAMPS_MAX = limits.STAMPS_MAX


def _put(command: Sequence[Any]) -> None:
    _, _, ns, key, value, lease = command
    if ns != "":
        _namespace(ns)
    if type(key) is not str or not key.isascii() or not 0 < len(key) <= _KEY_BYTES_MAX:
        _name(key, "key")
    if type(value) is not bytes or len(value) > _VALUE_BYTES_MAX:
        _bytes("value", value, _VALUE_BYTES_MAX)
    if type(lease) is not int or not 0 <= lease <= _IDS_MAX:
        _lease_or_ttl(lease)


def _lease_or_ttl(lease: Any) -> None:
    if type(lease) in (list, tuple) and len(lease) == 2:
        _int("ttl in ms", lease[0], 1, limits.KEY_TTL_MS_MAX)
        _int("start of the ttl", lease[1], 0, limits.TIME_MS_MAX)
    else:
        _int("lease", lease)


def plain_puts(commands: list[list[Any]], op: int) -> bool:
    """Return whether all commands are valid puts of one kind, with consecutive sequences.

    `op` is `PUT` or `PUT_STAMPED`. A put with a lease or an expected version is not plain.
    """
    check, plain = (_put, 0) if op == ops.PUT else (_put_stamped, -1)
    try:
        sequences, kinds, spaces, keys, values, *stamps, conditions = zip(*commands, strict=True)
        is_mixed = any(len({*map(type, field)}) > 1 for field in (values, conditions, *stamps))
        if is_mixed or {*kinds} != {op} or {*conditions} != {plain}:
            return False
        # Each limit is a range, so the extremes of each field stand for all commands.
        value, longest = max(values, key=len), max(map(str.encode, keys), key=len).decode()
        for ns in {*spaces}:
            check([0, op, ns, min(keys), value, *map(min, stamps), conditions[0]])
        check([0, op, "", longest, value, *map(max, stamps), conditions[0]])
    except ValueError, TypeError:
        return False
    return sequences == tuple(range(sequences[0], sequences[0] + len(commands)))


def _put_stamped(command: Sequence[Any]) -> None:
    _, _, ns, key, value, stamp, version = command
    if type(ns) is not str or not ns.isascii() or len(ns) > _NAMESPACE_BYTES_MAX or "\0" in ns:
        _namespace(ns)
    if type(key) is not str or not key.isascii() or not 0 < len(key) <= _KEY_BYTES_MAX:
        _name(key, "key")
    if value is not None and (type(value) is not bytes or len(value) > _VALUE_BYTES_MAX):
        _bytes("value", value, _VALUE_BYTES_MAX)
    if type(stamp) is not int or not 0 <= stamp <= _STAMPS_MAX:
        _int("stamp", stamp, 0, _STAMPS_MAX)
    if type(version) is not int or not -1 <= version <= _IDS_MAX:
        _int("expected version", version, ops.REPORT_VALUE)


def _increment(command: Sequence[Any]) -> None:
    _, _, ns, key, by, lease = command
    _put((0, 0, ns, key, b"", lease))
    _int("amount", by, -_IDS_MAX)


def _extend(command: Sequence[Any]) -> None:
    _, _, ns, key, value, (ttl_ms, start_ms) = command
    _put((0, 0, ns, key, b"", (ttl_ms, start_ms)))
    if value is not None or type(command[5]) not in (list, tuple):
        raise UsageError("an extension takes a TTL, and no value")


def _get(command: Sequence[Any]) -> None:
    _, _, ns, key = command
    _namespace(ns)
    _name(key, "key")


def _delete(command: Sequence[Any]) -> None:
    _, _, ns, key, version = command
    _namespace(ns)
    _name(key, "key")
    _int("expected version", version, -1)


def _delete_prefix(command: Sequence[Any]) -> None:
    _, _, ns, prefix, keys_max = command
    _namespace(ns)
    _text("prefix", prefix, _KEY_BYTES_MAX, 0)
    _int("number of keys", keys_max, 1, limits.DELETE_PREFIX_KEYS_MAX)


def _range(command: Sequence[Any]) -> None:
    _, _, ns, start, stop, keys_max = command
    _namespace(ns)
    _text("start of the range", start, _KEY_BYTES_MAX, 0)
    if stop is not None:
        _text("stop of the range", stop, _KEY_BYTES_MAX + 4, 0)
    _int("number of keys", keys_max, 0, limits.TXN_RANGE_KEYS_MAX)


def _compare_and_set(command: Sequence[Any]) -> None:
    _, _, ns, key, value, lease, target, operator, operand = command
    _put((0, 0, ns, key, value, lease))
    _compare((ns, key, target, operator, operand))


def _compare(compare: Any) -> None:
    if not isinstance(compare, list | tuple):
        raise UsageError(f"a compare must be a list, not {type(compare).__name__}")
    ns, key, target, operator, operand = compare  # pyright: ignore[reportUnknownVariableType]
    _namespace(ns)
    _name(key, "key")
    if type(target) is not str or target not in COMPARE_TARGETS:  # pyright: ignore[reportUnknownArgumentType]
        raise UsageError(
            f"cannot compare {target!r}: use one of {', '.join(sorted(COMPARE_TARGETS))}"
        )
    if type(operator) is not str or operator not in COMPARE_OPERATORS:  # pyright: ignore[reportUnknownArgumentType]
        raise UsageError(f"the operator {operator!r} is unknown: use one of = != < >")
    if target in ("value", "decoded"):
        _bytes("compared value", b"" if operand is None else operand, _VALUE_BYTES_MAX)
        if operand is None and operator not in ("=", "!="):
            raise UsageError("a missing value can only be compared with = or !=")
    elif target == "exists":
        if type(operand) is not bool or operator not in ("=", "!="):  # pyright: ignore[reportUnknownArgumentType]
            raise UsageError("exists is compared with True or False, by = or !=")
    else:
        _int(f"compared {target}", operand)


def _txn_compare(compare: Any) -> None:
    if type(compare) in (list, tuple) and len(compare) == 5 and compare[2] == "held":
        _bytes("claim", compare[4], _VALUE_BYTES_MAX)
        compare = (*compare[:2], "exists", compare[3], True)
    if type(compare) not in (list, tuple) or len(compare) != 5 or compare[2] != "count":
        _compare(compare)
        return
    ns, prefix, _, operator, operand = compare
    _text("prefix", prefix, _KEY_BYTES_MAX, 0)
    _int("compared count", operand, 0, limits.TXN_RANGE_KEYS_MAX)
    _compare((ns, "any", "version", operator, operand))


def _finish_job(command: Sequence[Any]) -> None:
    _, _, queue, id_, token = command if len(command) > 4 else (*command, 0)
    check_queue(queue)
    check_id(id_)
    _int("token", token)


_TXN_CHECKS: Final[dict[int, Check]] = {
    ops.PUT: _put,
    ops.GET: _get,
    ops.DELETE: _delete,
    ops.RANGE: _range,
    ops.JOB_FINISH: _finish_job,
}


def _txn(command: Sequence[Any]) -> None:
    _, _, compares, then, otherwise = command
    for what, part in (("compares", compares), ("then", then), ("else", otherwise)):
        if not isinstance(part, list | tuple):
            raise UsageError(f"the {what} of a transaction must be a list")
        if len(part) > limits.TXN_OPS_MAX:  # pyright: ignore[reportUnknownArgumentType]
            raise LimitExceeded(
                f"the {what} of the transaction has {len(part)} operations, "  # pyright: ignore[reportUnknownArgumentType]
                f"{limits.TXN_OPS_MAX} at most: split it"
            )
    for compare in compares:
        _txn_compare(compare)
    for operation in (*then, *otherwise):
        _txn_operation(operation)


def _txn_operation(operation: Any) -> None:
    if not isinstance(operation, list | tuple) or not operation or type(operation[0]) is not int:  # pyright: ignore[reportUnknownArgumentType]
        raise UsageError("an operation of a transaction must be a command")
    check = _TXN_CHECKS.get(operation[0])
    if check is None:
        raise UsageError("a transaction takes put, get, delete, range and finish_job only")
    check((0, *operation))  # pyright: ignore[reportUnknownArgumentType]
    if operation[0] == ops.DELETE and operation[3] != -1:
        raise UsageError("a delete in a transaction takes no version: put it into the compares")


def _lease_grant(command: Sequence[Any]) -> None:
    _, _, ttl_ms, lease = command
    _int("time to live in ms", ttl_ms, limits.LEASE_TTL_MS_MIN, limits.LEASE_TTL_MS_MAX)
    _int("lease", lease)


def _lease_revoke(command: Sequence[Any]) -> None:
    _, _, lease, *more = command
    _int("lease", lease, 1)
    if more not in ([], [True]):
        raise UsageError("a revocation takes only a lease, and whether its locks stay taken")


def _lease_expire(command: Sequence[Any]) -> None:
    _, _, lease, generation, term = command
    _int("lease", lease, 1, REVOKED + _IDS_MAX)
    _int("generation", generation)
    _int("term", term)


def _acquire(command: Sequence[Any]) -> None:
    _, _, name, lease, owner, value, wait = command
    _name(name)
    _int("lease", lease, 1)
    _bytes("owner", owner, limits.OWNER_BYTES_MAX)
    _bytes("value", value, limits.LOCATION_BYTES_MAX)
    if type(wait) is not bool:
        raise UsageError("wait must be True or False")


def _release(command: Sequence[Any]) -> None:
    _, _, name, lease, owner, token = command
    _name(name)
    _int("lease", lease, 1)
    _bytes("owner", owner, limits.OWNER_BYTES_MAX)
    _int("token", token)


def _proclaim(command: Sequence[Any]) -> None:
    _, _, name, term, value = command
    _name(name)
    _int("term", term, 1)
    _bytes("value", value, limits.LOCATION_BYTES_MAX)


def _shards_exchange(command: Sequence[Any]) -> None:
    _, _, name, count, lease, owner, released, stays = command
    _text("name", name, limits.SHARDS_NAME_BYTES_MAX)
    if SHARD_SEPARATOR in name:
        raise UsageError(f"the name {name!r:.60} must not contain {SHARD_SEPARATOR!r}")
    _int("number of shards", count, 1, limits.SHARDS_MAX)
    _acquire((0, 0, name, lease, owner, b"", stays))
    _int("number of released shards", len(released), 0, limits.SHARDS_MAX)
    for shard, token in released:
        _int("shard", shard)
        _int("token", token)


def _register(command: Sequence[Any]) -> None:
    _, _, name, value, meta, lease, policy = command
    _name(name)
    _bytes("value", value, limits.LOCATION_BYTES_MAX)
    _bytes("metadata", meta, limits.META_BYTES_MAX)
    _int("lease", lease)
    if type(policy) is not str or policy not in POLICIES:
        raise UsageError(f"the policy {policy!r} is unknown: use fail, use_existing or replace")


def _unregister(command: Sequence[Any]) -> None:
    _, _, name, epoch = command
    _name(name)
    _int("epoch", epoch)


def _update_meta(command: Sequence[Any]) -> None:
    _, _, name, meta, epoch = command
    _name(name)
    _bytes("metadata", meta, limits.META_BYTES_MAX)
    _int("epoch", epoch)


def _open_session(command: Sequence[Any]) -> None:
    _, _, base_index = command
    _int("base index", base_index)


def _close_session(command: Sequence[Any]) -> None:
    _, _ = command


def _request_key(request: object) -> None:
    if type(request) is not bytes or len(request) != limits.REQUEST_KEY_BYTES:
        raise UsageError(f"a request key must have {limits.REQUEST_KEY_BYTES} bytes")


def _once(command: Sequence[Any]) -> None:
    sequence, _, request, shape, inner = command
    if type(shape) in (list, tuple):
        shape, fingerprint = shape
        _bytes("fingerprint", fingerprint, limits.FINGERPRINT_BYTES_MAX)
    _int("shape", shape)
    _request_key(request)
    if not isinstance(inner, list | tuple) or not inner or type(inner[0]) is not int:  # pyright: ignore[reportUnknownArgumentType]
        raise UsageError("a request ID must be attached to a command")
    if inner[0] in _NEVER_ONCE or inner[0] not in CHECKS:
        raise UsageError(f"command {inner[0]} takes no request id")
    CHECKS[inner[0]]((sequence, *inner))  # pyright: ignore[reportUnknownArgumentType]


def _turn_requests(command: Sequence[Any]) -> None:
    _, _, generation = command
    _int("generation", generation)


def _collect_tombstones(command: Sequence[Any]) -> None:
    _, _, ns, versions = command
    _namespace(ns)
    _int("number of tombstones", len(versions), 0, limits.TOMBSTONES_MAX)
    for key, version in versions:
        _name(key, "key")
        _int("version", version)


def _forget_requests(command: Sequence[Any]) -> None:
    _, _, requests = command
    _int("number of requests", len(requests), 0, limits.REQUESTS_SWEPT_ROWS)
    for request in requests:
        _request_key(request)


def _tick(command: Sequence[Any]) -> None:
    _, _, term, era, ms, wall_offset_ms, *more = command
    if more:
        (version,) = more
        _int("command version", version, 1)
    _int("term", term, 1)
    _int("era", era, 1, term)
    _int("time", ms, 1, limits.TIME_MS_MAX)
    if wall_offset_ms is not None:
        _int("offset of the wall clock", wall_offset_ms, -limits.TIME_MS_MAX, limits.TIME_MS_MAX)


def _put_chunk(command: Sequence[Any]) -> None:
    _, _, upload, chunks, position, data = command
    if type(upload) is not bytes or len(upload) != limits.UPLOAD_ID_BYTES:
        raise UsageError(f"an upload ID must have {limits.UPLOAD_ID_BYTES} bytes")
    _int("number of chunks", chunks, 1, limits.UPLOAD_CHUNKS_MAX)
    _int("position of the chunk", position, 0, chunks - 1)
    _bytes("chunk", data, limits.CHUNK_BYTES_MAX)


def _with_uploads(command: Sequence[Any]) -> None:
    sequence, _, references, inner = command
    if type(references) not in (list, tuple) or type(inner) not in (list, tuple) or not inner:
        raise UsageError("uploads must be a list that is attached to a command")
    _int("number of uploads", len(references), 0, limits.COMMAND_UPLOADS_MAX)
    if not all(type(reference) is bytes and is_reference(reference) for reference in references):
        raise UsageError("an upload must be named by its reference")
    op = inner[0]
    if type(op) is not int or op in _NEVER_ONCE or op == ops.WITH_UPLOADS or op not in CHECKS:
        raise UsageError(f"command {op!r:.60} takes no uploads")
    CHECKS[op]((sequence, *inner))


_NEVER_ONCE: Final = frozenset(
    (ops.OPEN_SESSION, ops.CLOSE_SESSION, ops.LEASE_EXPIRE, ops.ONCE, ops.TURN_REQUESTS, ops.TICK)
) | {ops.FORGET_REQUESTS, ops.COLLECT_TOMBSTONES}

CHECKS: Final[dict[int, Check]] = {
    ops.OPEN_SESSION: _open_session,
    ops.CLOSE_SESSION: _close_session,
    ops.PUT: _put,
    ops.DELETE: _delete,
    ops.DELETE_PREFIX: _delete_prefix,
    ops.COMPARE_AND_SET: _compare_and_set,
    ops.INCREMENT: _increment,
    ops.EXTEND: _extend,
    ops.PUT_STAMPED: _put_stamped,
    ops.COLLECT_TOMBSTONES: _collect_tombstones,
    ops.TXN: _txn,
    ops.LEASE_GRANT: _lease_grant,
    ops.LEASE_REVOKE: _lease_revoke,
    ops.LEASE_EXPIRE: _lease_expire,
    ops.LOCK_ACQUIRE: _acquire,
    ops.LOCK_RELEASE: _release,
    ops.ELECTION_CAMPAIGN: _acquire,
    ops.ELECTION_RESIGN: _release,
    ops.ELECTION_PROCLAIM: _proclaim,
    ops.SHARDS_EXCHANGE: _shards_exchange,
    ops.NAME_REGISTER: _register,
    ops.NAME_UNREGISTER: _unregister,
    ops.NAME_UPDATE_META: _update_meta,
    ops.ONCE: _once,
    ops.TURN_REQUESTS: _turn_requests,
    ops.FORGET_REQUESTS: _forget_requests,
    ops.TICK: _tick,
    ops.PUT_CHUNK: _put_chunk,
    ops.WITH_UPLOADS: _with_uploads,
    **AGENT_CHECKS,
    **JOB_CHECKS,
}
"""The check for each operation that can be proposed as a command of its own."""
