"""The building blocks of transactions: `If(version("k") == 3), Then(put("k", 1)), Else(get("k"))`.

These objects only describe a transaction, and `KV.txn` runs it. In comparisons, a missing key has
version, revision and lease 0, and the value None.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from itertools import chain
from typing import Any, NoReturn, cast
from zlib import crc32

from quorate.core.calls.pagination import check_limit
from quorate.core.coordination.lease_validity import Leased, lease_id
from quorate.core.coordination.ttl import check_ttl
from quorate.core.errors import UsageError
from quorate.core.machine import commands, ops
from quorate.core.machine.commands import Command, Operator, Target
from quorate.core.machine.compares import is_orderable
from quorate.core.machine.limits import TXN_RANGE_KEYS_MAX, VALUE_BYTES_MAX
from quorate.core.values import codec
from quorate.core.values.stored_values import unread_in_turn, with_unread
from quorate.core.values.value_checks import check_text


@dataclass(frozen=True, slots=True)
class Compare:
    """A condition for `If`, such as `version(key) == 3` or `exists(key)`."""

    key: str
    target: Target
    operator: Operator
    operand: int | bytes | bool | None

    def __bool__(self) -> bool:
        raise UsageError(
            "a comparison has no truth value until the transaction runs: pass it to If(...), and "
            "separate several with commas instead of `and`"
        )

    def __invert__(self) -> Compare:
        """Negate an equality or existence condition, as in `~exists(key)`."""
        opposite: dict[Operator, Operator] = {"=": "!=", "!=": "="}
        if self.operator not in opposite:
            raise UsageError(
                f"{self.operator} cannot be negated: keep the comparison, and swap Then and Else"
            )
        return Compare(self.key, self.target, opposite[self.operator], self.operand)

    def to_command(self, ns: str) -> Command:
        return commands.compare(self.key, self.target, self.operator, self.operand, ns)


@dataclass(frozen=True, slots=True)
class IsHeld:
    """The condition `lock.held` for `If`. `claim` returns the lock's present fence."""

    name: str
    claim: Callable[[], bytes]
    operator: Operator = "="

    def __bool__(self) -> bool:
        raise UsageError(
            "lock.held is a condition for If(...), which the cluster evaluates; in Python, test "
            "`not lock.lost`"
        )

    def __invert__(self) -> IsHeld:
        return IsHeld(self.name, self.claim, "!=" if self.operator == "=" else "=")

    def to_command(self, ns: str) -> Command:
        return commands.compare(self.name, "held", self.operator, self.claim(), ns)


class Subject:
    """A property of a key or prefix. Compare it with `==`, `!=`, `<` or `>` to get a condition."""

    __slots__ = ("_encode", "_key", "_target")

    def __init__(self, key: str, target: Target, encode: Callable[[Any], Any]) -> None:
        self._key = key
        self._target: Target = target
        self._encode = encode

    def _compare(self, operator: Operator, operand: Any) -> Compare:
        if self._target == "decoded" and operator in "<>":
            _check_orderable(operator, operand)
        return Compare(self._key, self._target, operator, self._encode(operand))

    def __eq__(self, other: object) -> Compare:  # type: ignore[override]  # pyright: ignore[reportIncompatibleMethodOverride]
        return self._compare("=", other)

    def __ne__(self, other: object) -> Compare:  # type: ignore[override]  # pyright: ignore[reportIncompatibleMethodOverride]
        return self._compare("!=", other)

    def __lt__(self, other: Any) -> Compare:
        return self._compare("<", other)

    def __gt__(self, other: Any) -> Compare:
        return self._compare(">", other)

    def __ge__(self, other: Any) -> NoReturn:
        raise UsageError(
            "a transaction has no >= or <=: for whole numbers, write `> 0` in place of `>= 1`; "
            "otherwise test the opposite with < or >, and swap Then and Else"
        )

    __le__ = __ge__
    __hash__ = None  # type: ignore[assignment]


def _number(operand: Any) -> int:
    if type(operand) is not int:
        raise UsageError(
            f"versions, revisions and counts are compared with an int, not {type(operand).__name__}"
        )
    return operand


def _check_orderable(operator: Operator, operand: Any) -> None:
    encoded = codec.encode_value(operand)
    if len(encoded) > VALUE_BYTES_MAX or not is_orderable(codec.decode_value(encoded)):
        raise UsageError(
            f"value(key) {operator} takes a number or a string of up to 1 MiB, not "
            f"{operand!r:.60}: read the key, compare it in Python, and guard its revision"
        )


def _encoded(operand: Any) -> bytes | None:
    return None if operand is None else codec.encode_value(operand)


def version(key: str) -> Subject:
    """Compare a key's version in `If`, as in `version("k") == 3`.

    Args:
        key: The key to compare.

    Returns:
        A comparable for the number of writes since the key was created, or 0 for a missing key.
    """
    return Subject(key, "version", _number)


def revision(key: str) -> Subject:
    """Compare the revision of a key's last write in `If`, as in `revision("k") < 100`.

    Args:
        key: The key to compare.

    Returns:
        A comparable for that revision, which is 0 for a missing key.
    """
    return Subject(key, "mod", _number)


def created(key: str) -> Subject:
    """Compare the revision at which a key was created in `If`, as in `created("k") == 7`.

    Args:
        key: The key to compare.

    Returns:
        A comparable for that revision, which is 0 for a missing key.
    """
    return Subject(key, "create", _number)


def value(key: str) -> Subject:
    """Compare a key's whole value in `If`, as in `value("k") == "done"`.

    Values are equal as in Python: 1 equals 1.0 and True, and up to 1 MiB the order of a dict does
    not matter. `<` and `>` compare two numbers or two strings, and are false for a missing key.

    An object that was read with `type=` differs from the stored value if its class lacks a stored
    field or has filled in a default. Guard such a value with `revision` or `version`.

    Args:
        key: The key to compare.

    Returns:
        A comparable for the value. `== None` is true for a missing key, but not for a stored None.
    """
    return Subject(key, "decoded", _encoded)


def count(prefix: str) -> Subject:
    """Compare the number of keys with a prefix in `If`, as in `count("users/") < 10`.

    Args:
        prefix: The prefix of the keys to count.

    Returns:
        A comparable for the count. Compare it with a number from 0 to 1,000.
    """
    return Subject(prefix, "count", _number)


def exists(key: str) -> Compare:
    """Test whether a key exists in `If`.

    Args:
        key: The key to test.

    Returns:
        A condition that is true if the key exists. `~exists(key)` is its negation.
    """
    return Compare(key, "exists", "=", True)


@dataclass(frozen=True, slots=True)
class Put:
    """A write in a transaction, created by `put`."""

    key: str
    encoded: bytes
    lease: int = 0
    ttl_ms: int = 0
    value: object = field(default=None, compare=False, repr=False)

    def to_command(self, ns: str) -> Command:
        lease = (self.ttl_ms, 0) if self.ttl_ms else self.lease
        unread = unread_in_turn(ns, self.key)
        if unread and codec.encode_value(self.value, marks_enums=True) != self.encoded:
            raise UsageError(
                f"the value of put({self.key!r:.60}) has changed since that call, so the stored "
                "fields that its type lacks cannot be kept: call put() after the last change"
            )
        return commands.put(self.key, with_unread(self.encoded, self.value, unread), lease, ns)


@dataclass(frozen=True, slots=True)
class Get:
    """A read in a transaction, created by `get`. It does not see the writes that follow it."""

    key: str

    def to_command(self, ns: str) -> Command:
        return commands.get(self.key, ns)


@dataclass(frozen=True, slots=True)
class Delete:
    """A deletion in a transaction, created by `delete`."""

    key: str

    def to_command(self, ns: str) -> Command:
        return commands.delete(self.key, ns)


@dataclass(frozen=True, slots=True)
class GetPrefix:
    """A range read in a transaction, created by `get_prefix`."""

    key: str
    limit: int

    def to_command(self, ns: str) -> Command:
        return commands.range_(self.key, _behind(self.key), ns, keys_max=self.limit)


def _behind(prefix: str) -> str | None:
    """Return the first string after all that start with `prefix`, or None if there is none."""
    prefix = prefix.rstrip("\U0010ffff")
    if not prefix:
        return None
    following = ord(prefix[-1]) + 1
    return prefix[:-1] + chr(0xE000 if following == 0xD800 else following)  # skip the surrogates


@dataclass(frozen=True, slots=True)
class FinishJob:
    """The completion of a job in a transaction, created by `finish_job`."""

    queue: str
    key: str
    token: int | None = None

    def to_command(self, ns: str) -> Command:
        return (ops.JOB_FINISH, self.queue, self.key, *(() if self.token is None else [self.token]))


Operation = Put | Get | GetPrefix | Delete | FinishJob


def put(key: str, value: Any, *, ttl: float | None = None, lease: Leased | int = 0) -> Put:
    """Describe a write for `Then` or `Else`.

    Args:
        key: The key to write.
        value: Any supported value.
        ttl: Seconds after the transaction at which the key is deleted.
        lease: A lease, or its ID. The key is deleted when the lease ends.

    Returns:
        The operation. Its result is the key's new version.

    Raises:
        UsageError: `value` cannot be encoded, or `ttl` is out of range or is given with `lease`.
        LeaseExpired: `lease` is already lost.
    """
    held = lease_id(lease)
    data = codec.encode_value(value, marks_enums=True)
    return Put(key, data, held, 0 if ttl is None else check_ttl(ttl, held), value)


def get(key: str) -> Get:
    """Describe a read for `Then` or `Else`.

    Args:
        key: The key to read.

    Returns:
        The operation. Its result is a `Record`, or None if the key does not exist.
    """
    return Get(key)


def get_prefix(prefix: str, *, limit: int | None = None) -> GetPrefix:
    """Describe a range read for `Then` or `Else`.

    Args:
        prefix: The prefix of the keys to read.
        limit: Read one page of at most this many records, up to 1,000. By default all records are
            read, and the transaction is refused before it writes if its reads exceed 1 MiB.

    Returns:
        The operation. Its result is a `Page` of records, with `after` set if it reached `limit`.

    Raises:
        UsageError: `limit` is out of range.
    """
    check_limit(limit, TXN_RANGE_KEYS_MAX)
    return GetPrefix(check_text(prefix, "a prefix"), limit or 0)


def delete(key: str) -> Delete:
    """Describe a deletion for `Then` or `Else`.

    Args:
        key: The key to delete. It need not exist.

    Returns:
        The operation. Its result is whether the key existed.
    """
    return Delete(key)


def finish_job(queue: str, id: str, *, token: int | None = None) -> FinishJob:
    """Describe the completion of a running job, with the result None, for `Then` or `Else`.

    The job is then done if and only if the branch's writes are stored. The worker's own report is
    ignored.

    Args:
        queue: The name of the queue.
        id: The ID of the job.
        token: The `job.token` of the caller's take. If the job is no longer running under it, the
            transaction runs neither branch and raises `JobLost`. Without a token, it does not
            matter which worker has the job.

    Returns:
        The operation. Its result is False if the job is not running or the queue is a pipeline.
    """
    return FinishJob(queue, id, token)


class _Part:
    """The operations or comparisons of one part of a transaction."""

    __slots__ = ("parts",)

    def __init__(self, *parts: Any) -> None:
        for part in parts:
            self._check(part)
        self.parts: tuple[Any, ...] = parts

    def _check(self, part: Any) -> None:
        if not isinstance(part, Operation):
            raise UsageError(
                f"{type(self).__name__} takes put(...), get(...), get_prefix(...), delete(...) "
                f"and finish_job(...), not {part!r}"
            )

    def to_commands(self, ns: str) -> list[Command]:
        return [part.to_command(ns) for part in self.parts]


class If(_Part):
    """The conditions of a transaction, such as `If(version("a") == 3, ~exists("b"))`.

    `Then` runs if all the conditions are true, or if there are none. An argument that is not a
    condition raises `UsageError`.
    """

    __slots__ = ()

    def _check(self, part: Any) -> None:
        if not isinstance(part, Compare | IsHeld):
            raise UsageError(
                f'If takes compares such as version("key") == 3 or exists("key"), not {part!r}'
            )


class Then(_Part):
    """The operations that a transaction runs, in order, if all its conditions are true.

    The arguments come from `put`, `get`, `get_prefix`, `delete` and `finish_job`.
    """

    __slots__ = ()


class Else(_Part):
    """The operations that a transaction runs, in order, if any of its conditions is false.

    The arguments come from `put`, `get`, `get_prefix`, `delete` and `finish_job`.
    """

    __slots__ = ()


def size_bytes(command: Command) -> int:
    """Estimate the size of a transaction in a batch."""
    fields = chain.from_iterable(chain.from_iterable(command[1:]))
    return sum(1 + (len(field) if isinstance(field, str | bytes) else 0) for field in fields)


def shape(command: Command) -> int:
    """Return a checksum of the operation types and keys, which determine the result's structure."""
    _, _, then, otherwise = command
    outline = [[[part[0], part[2]] for part in parts] for parts in (then, otherwise)]
    return crc32(codec.dumps(outline))


def transaction(ns: str, parts: Sequence[Any]) -> tuple[Command, Sequence[Any], Sequence[Any]]:
    """Build the command from at most one each of `If`, `Then` and `Else`, in any order.

    Returns the command and the operations of both branches.
    """
    found: dict[type[Any], _Part] = {}
    for part in parts:
        kind = cast(type[Any], type(part))
        if kind not in (If, Then, Else):
            raise UsageError(
                f"a transaction is made of If(...), Then(...), Else(...), not {part!r}"
            )
        if kind in found:
            raise UsageError(f"a transaction has one {kind.__name__}(...) at most")
        found[kind] = part
    then, otherwise = found.get(Then, Then()), found.get(Else, Else())
    command = commands.txn(
        found.get(If, If()).to_commands(ns), then.to_commands(ns), otherwise.to_commands(ns)
    )
    return command, then.parts, otherwise.parts
