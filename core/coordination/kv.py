"""The API of the strongly consistent key-value store, `host.kv`.

Keys are strings within a namespace, which is "" by default. This module encodes values for writes
and decodes them for reads, and keeps no state.
"""

from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import Any, Literal, TypeForm, overload

from quorate.core.calls.acting_instance import acting_instance, refuse_if_replaced
from quorate.core.calls.background_calls import call_context
from quorate.core.calls.caller import (
    Effect,
    Read,
    Resource,
    current_caller,
    perform,
    read_listing,
    recorded,
    write,
)
from quorate.core.calls.pagination import Page, Pages, check_limit
from quorate.core.calls.retry import OutcomeTracker, Retry
from quorate.core.coordination import shared_updates
from quorate.core.coordination import txn as dsl
from quorate.core.coordination.id_sequences import Numbers
from quorate.core.coordination.kv_results import (
    Deleted,
    Receipt,
    Record,
    TxnResult,
    has_large_results,
    load_results,
    record_of,
    records_of,
    txn_result,
)
from quorate.core.coordination.lease_validity import Leased, lease_id
from quorate.core.coordination.mirror import Followed, follow
from quorate.core.coordination.read_modify_write import UpdateTarget, change, modified
from quorate.core.coordination.ttl import check_ttl
from quorate.core.errors import NotFound, UsageError, WrongType
from quorate.core.group import large_values
from quorate.core.group.fingerprints import intent_of
from quorate.core.group.namespaces import check_namespace, is_reserved, namespace_resource
from quorate.core.group.submitter import Applied
from quorate.core.group.transport import GroupTransport
from quorate.core.group.watch import Watch, first_revision, set_value_type
from quorate.core.machine import commands, ops, results
from quorate.core.machine.commands import Command, Ttl
from quorate.core.machine.large_values import MARK
from quorate.core.machine.machine import Machine
from quorate.core.machine.reads import check_key_count
from quorate.core.machine.records import KvRecord
from quorate.core.structures.tuples import maker
from quorate.core.system.clock import countdown
from quorate.core.system.fence import write_in_flight
from quorate.core.values import typed
from quorate.core.values.stored_values import decode_as, encode_for_key, forget_unread
from quorate.core.values.typed import UNTYPED
from quorate.core.values.typed.defaults import own_copy
from quorate.core.values.value_checks import check_text

__all__ = ["KV", "Deleted", "Level", "Receipt", "Record", "TxnResult", "record_of"]

Level = Literal["linearizable", "local"]
RANGE_KEYS_MAX = 10_000


_new_receipt = maker(Receipt)


def _expiry(ttl: float | None, lease: Leased | int) -> int | Ttl:
    return lease_id(lease) if ttl is None else (check_ttl(ttl, lease_id(lease)), 0)


def distinct(keys: Iterable[str]) -> list[str]:
    """Return the keys of a `get_many` without repetitions. Raises `UsageError`."""
    untyped: object = keys
    if isinstance(untyped, str | bytes) or not hasattr(untyped, "__iter__"):
        raise UsageError(f"keys must be a list of strings, not {keys!r:.60}")
    unique = list(dict.fromkeys(map(check_text, keys)))
    check_key_count(len(unique))
    return unique


class KV:
    """A strongly consistent key-value store, replicated by Raft. Available as `host.kv`.

    A write with a `request_id` is idempotent. For at least an hour, repeating it on any host
    changes nothing and gives the first result, even if that was a rejection. An ID applies to one
    key, or to the transactions of a namespace. Reusing it there for another write raises
    `UsageError`. `update` and `increment` have IDs of their own, so a `put` and an `update` with
    the same ID both take effect.

    Every method raises `UsageError` for invalid arguments. The `outcome` of an `Unavailable` error
    says whether the write happened.

    Example:
        ```python
        await host.kv.put("users/ann", {"age": 3})
        print(await host.kv.get("users/ann"))
        async for record in host.kv.range("users/"):
            print(record.key, record.value)
        ```
    """

    def __init__(self, group: GroupTransport, namespace: str = "") -> None:
        self._group = group
        self._ns = namespace

    def namespace(self, name: str, *, reserved: bool = False) -> KV:
        """Open a separate set of keys.

        Args:
            name: The namespace, of up to 48 bytes.
            reserved: On a host, allow the names that quorate uses itself: `quorate`, `quorate.*`,
                `s:*`, `e:*` and `c:*`.

        Returns:
            A `KV` for the keys of that namespace.

        Raises:
            UsageError: `name` is not a string, or is reserved.
        """
        return KV(self._group, check_namespace(name, reserved=reserved))

    # --- writes ----------------------------------------------------------------------------------

    async def put(
        self,
        key: str,
        value: Any,
        *,
        ttl: float | None = None,
        lease: Leased | int = 0,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Receipt:
        """Write a value. Each write replaces the key's previous expiry.

        Args:
            key: The key to write.
            value: Any supported value, of up to 32 MiB.
            ttl: Seconds after which the key is deleted, from 0.5 s to 100 years.
            lease: A lease, or its ID. The key is deleted when the lease ends.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.
            request_id: An idempotency key. Calls with the same ID and key take effect once.
            retry: A `Retry` or a number of attempts. Retries `Unavailable` errors under one request
                ID, within `timeout`.

        Returns:
            The write's log position and revision.

        Raises:
            UsageError: The value cannot be encoded, or both `ttl` and `lease` are given.
            LimitExceeded: The key or value is too large.
            LeaseExpired: `lease` has ended.
            Unavailable: The cluster did not confirm the write. See the error's `outcome`.
        """
        if call_context.get():
            options: dict[str, Any] = {"ttl": ttl, "lease": lease, "timeout": timeout}
            options |= {"request_id": request_id, "retry": retry}
            return await perform(Effect("put", self._resource, (key, value), options, self.put))
        key = check_text(key)
        encoded = encode_for_key(value, self._ns, key)
        size_bytes = len(encoded) + len(key)
        is_plain = (
            request_id is None and retry is None and ttl is None and not self._group.large.order
        )
        if is_plain and type(lease) is int and size_bytes <= large_values.INLINE_BYTES_MAX:
            if acting_instance.get():
                self._check_writer()
            index, term, answer = await self._group.propose(
                commands.put(key, encoded, lease, self._ns), size_bytes, timeout
            )
        else:
            command = commands.put(key, encoded, _expiry(ttl, lease), self._ns)
            with write_in_flight():
                index, term, answer = await self._write(
                    key, command, size_bytes, timeout, request_id, retry
                )
        if answer[0] == results.FAILED:
            results.raise_for(answer, f"put {key!r}")
        return _new_receipt((term, index, answer[0], "strong"))

    async def _write(
        self,
        key: str | None,
        command: Command,
        size_bytes: int,
        timeout: float | None,
        request_id: str | None,
        retry: Retry | int | None,
        shape: int | None = None,
    ) -> Applied:
        """Propose a write, after its uploads. `key` is None for a transaction."""
        group = self._group
        group.once.name(request_id, None)  # check it before anything is uploaded
        intent = intent_of(command) if request_id and command[0] != ops.DELETE_PREFIX else None
        timeless = None
        if intent is not None and commands.has_ttl(command):
            timeless = intent_of(command, is_timeless=True)
        command, size_bytes, timeout = await group.large.prepare(
            self._ns, command, size_bytes, timeout, retry
        )
        self._check_writer()
        if commands.has_ttl(command):
            commands.validate(command)  # an invalid lease looks like a TTL
            left = countdown(group.clock, group.seconds(timeout))
            command = commands.start_ttls(command, await group.ttl_start_ms(timeout))
            timeout = left()
        scope = f"txn\0{self._ns}" if key is None else f"kv\0{self._ns}\0{key}"
        propose = partial(group.once.propose, shape=shape, intent=intent, timeless=timeless)
        return await propose(scope, command, size_bytes, timeout, request_id, retry)

    def _check_writer(self) -> None:
        """Refuse a replaced agent, but not quorate's own work that has inherited its context."""
        if not is_reserved(self._ns):
            refuse_if_replaced()

    @write("delete")
    async def delete(
        self,
        key: str,
        *,
        version: int | None = None,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Deleted:
        """Delete a key. Without `version`, deleting a missing key is not an error.

        Args:
            key: The key to delete.
            version: Delete the key only if it has this version.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.
            request_id: An idempotency key, as for `put`.
            retry: A `Retry` or a number of attempts, as for `put`.

        Returns:
            A receipt that is true if the key existed. Its `deleted` is then 1, and otherwise 0.

        Raises:
            CompareFailed: The key does not have `version`.
            Unavailable: The cluster did not confirm the write. See the error's `outcome`.
        """
        key = check_text(key)
        forget_unread(self._ns, key)
        command = commands.delete(key, self._ns, version=-1 if version is None else version)
        with write_in_flight():
            index, term, answer = await self._write(
                key, command, len(key), timeout, request_id, retry
            )
        results.raise_for(answer, f"delete {key!r}")
        return Deleted(term, index, answer[0], int(answer[1] > 0))

    @write("delete_prefix")
    async def delete_prefix(
        self,
        prefix: str,
        *,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Deleted:
        """Delete all keys with a prefix, 1,000 at a time.

        The deletion is not atomic: other writes can happen between the batches.

        Args:
            prefix: The prefix of the keys to delete.
            timeout: Seconds to wait for each batch. Defaults to the host's `timeout_s`.
            request_id: An idempotency key, as for `put`.
            retry: A `Retry` or a number of attempts, as for `put`.

        Returns:
            The receipt of the last batch, with the total number of keys in `deleted`. It is true
            if any key was deleted.

        Raises:
            Unavailable: The cluster did not confirm a batch. Earlier batches remain deleted.
        """
        prefix = check_text(prefix, "a prefix")
        forget_unread(self._ns, prefix, is_prefix=True)
        command = commands.delete_prefix(prefix, self._ns)
        deleted = step = 0
        with write_in_flight(), OutcomeTracker() as outcome:
            while True:
                step += 1
                index, term, answer = await self._write(
                    f"{prefix}\0{step}", command, len(prefix), timeout, request_id, retry
                )
                results.raise_for(answer, f"delete {prefix!r}*")
                deleted += answer[1]
                if not answer[2]:
                    return Deleted(term, index, answer[0], deleted)
                outcome.may_be_applied = True

    @write("cas")
    async def cas(
        self,
        key: str,
        value: Any,
        *,
        version: int | None = None,
        revision: int | None = None,
        expected: Any = ...,
        ttl: float | None = None,
        lease: Leased | int = 0,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Receipt:
        """Compare and set: write a value only if the key meets a condition.

        Give exactly one of `version`, `revision` and `expected`. `expected` is compared with the
        whole stored value, as by `quorate.value`. Guard a value that was read with `type=` by its
        revision or version, because its class may lack a stored field or fill in a default.

        Args:
            key: The key to write.
            value: The new value.
            version: The version that the key must have. 0 means that the key must not exist.
            revision: The revision of the key's last write. 0 means that the key must not exist.
            expected: The value that the key must have. None means that the key must not exist.
            ttl: Seconds after which the key is deleted.
            lease: A lease, or its ID. The key is deleted when the lease ends.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.
            request_id: An idempotency key, as for `put`.
            retry: A `Retry` or a number of attempts, as for `put`.

        Returns:
            The write's log position and revision.

        Raises:
            CompareFailed: The condition is false. Nothing was written.
            UsageError: The call does not have exactly one condition.
            LeaseExpired: `lease` has ended.
            Unavailable: The cluster did not confirm the write. See the error's `outcome`.
        """
        key = check_text(key)
        conditions = [version is not None, revision is not None, expected is not ...]
        if sum(conditions) != 1:
            raise UsageError("cas needs exactly one of version=, revision=, expected=")
        compare = (
            dsl.version(key) == version
            if conditions[0]
            else dsl.revision(key) == revision
            if conditions[1]
            else dsl.value(key) == expected
        )
        encoded = encode_for_key(value, self._ns, key)
        operand = compare.operand
        command = commands.compare_and_set(
            key,
            encoded,
            target=compare.target,
            operator=compare.operator,
            operand=operand,
            lease=_expiry(ttl, lease),
            ns=self._ns,
        )
        size_bytes = len(key) + len(encoded) + (len(operand) if type(operand) is bytes else 0)
        index, term, answer = await self._write(
            key, command, size_bytes, timeout, request_id, retry
        )
        results.raise_for(answer, f"compare and set {key!r}")
        return Receipt(term, index, answer[0])

    @overload
    async def update[V = Any, D = None](
        self,
        key: str,
        fn: Callable[[V | D], V],
        *,
        type: TypeForm[V],
        default: D = None,
        ttl: float | None = None,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Receipt: ...
    @overload
    async def update(
        self,
        key: str,
        fn: Callable[[Any], Any],
        *,
        default: Any = None,
        ttl: float | None = None,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Receipt: ...
    @write("update")
    async def update(
        self,
        key: str,
        fn: Callable[[Any], Any],
        *,
        type: Any = None,
        default: Any = None,
        ttl: float | None = None,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Receipt:
        """Atomically replace a key's value with `fn(value)`.

        The update starts again if another writer changes the key first, so `fn` can be called
        several times. An exception from `fn` propagates to the caller. Each call has its own
        revision and watch event. Calls of one process that wait for the same key share a commit,
        unless they have `request_id` or `retry`.

        Args:
            key: The key to update.
            fn: A plain (not async) function from the current value to the new one.
            type: The type to convert the stored value to. The result of `fn` must match it too.
                Stored fields that the type does not read are kept.
            default: `fn` receives a copy of this if the key does not exist.
            ttl: Seconds after which the key is deleted. Ignored if the key already has an expiry.
            timeout: Seconds for the whole update. Defaults to the host's `timeout_s`, which
                restarts after each earlier update of this process, and after up to 1,000 conflicts.
            request_id: An idempotency key, as for `put`.
            retry: A `Retry` or a number of attempts, as for `put`.

        Returns:
            The write's log position and revision.

        Raises:
            WrongType: The stored value or the result of `fn` does not match `type`.
            UsageError: `fn` is async, or its result is None or cannot be encoded.
            NotCommitted: Other writers kept changing the key until the deadline.
            Unavailable: The cluster did not confirm the write. See the error's `outcome`.
        """
        target = self._target(key, ttl)
        modify = partial(modified, fn, default, typed.check_type(type), f"key {key!r}")
        done = await shared_updates.update(self._group, target, modify, timeout, request_id, retry)
        return Receipt(*done[:3])

    @write("increment")
    async def increment(
        self,
        key: str,
        by: int = 1,
        *,
        ttl: float | None = None,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> int:
        """Atomically add to an integer. A missing key counts as 0.

        Args:
            key: The key to update.
            by: The integer to add, which can be negative.
            ttl: Seconds after which the key is deleted. Ignored if the key already has an expiry.
            timeout: Seconds for the whole update. Defaults to the host's `timeout_s`.
            request_id: An idempotency key, as for `put`.
            retry: A `Retry` or a number of attempts, as for `put`.

        Returns:
            The new value.

        Raises:
            WrongType: The key's value or `by` is not an integer.
            Unavailable: The cluster did not confirm the write. See the error's `outcome`.
        """

        def add(number: Any) -> int:
            if type(number) is not int or type(by) is not int:
                raise WrongType(
                    f"key {key!r}: cannot add {by!r:.60} to {number!r:.60}; both must be integers"
                )
            return number + by

        target, modify = self._target(key, ttl), partial(modified, add, 0, None, f"key {key!r}")
        done = await change(self._group, target, modify, timeout, request_id, retry, by)
        return int(done.value)

    @write("extend")
    async def extend(
        self,
        key: str,
        ttl: float,
        *,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Receipt:
        """Postpone a key's expiry. Its value, version and revision stay, and watches see nothing.

        Args:
            key: A key that has a TTL.
            ttl: Seconds from now at which the key is deleted. A later expiry is kept.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.
            request_id: An idempotency key, as for `put`.
            retry: A `Retry` or a number of attempts, as for `put`.

        Returns:
            The log position of the extension, and the group's revision.

        Raises:
            NotFound: The key does not exist, or has expired.
            Refused: The key has no TTL.
            UsageError: `ttl` is out of range.
            Unavailable: The cluster did not confirm the write. See the error's `outcome`.
        """
        command = commands.extend(check_text(key), (check_ttl(ttl, 0), 0), self._ns)
        with write_in_flight():
            index, term, answer = await self._write(
                key, command, len(key), timeout, request_id, retry
            )
        results.raise_for(answer, f"extend {key!r}")
        return Receipt(term, index, answer[0])

    @property
    def _resource(self) -> Resource:
        return namespace_resource(self._ns)

    def _target(self, key: str, ttl: float | None) -> UpdateTarget:
        self._check_writer()
        return UpdateTarget(self._ns, check_text(key), 0 if ttl is None else check_ttl(ttl, 0))

    def sequence(self, key: str, *, block: int = 100) -> Numbers:
        """Create a generator of numbers that are unique in the cluster.

        The generator reserves `block` numbers with each write, so keep and reuse it. Unused numbers
        leave gaps.

        Args:
            key: The key that stores the highest reserved number.
            block: How many numbers to reserve at a time, from 1 to 1,000,000,000.

        Returns:
            The generator. Await its `next()` for each number.

        Raises:
            UsageError: `key` is not a string, or `block` is out of range.
        """
        key = check_text(key)
        resource = self._resource._replace(name=f"{self._resource.name} {key}")
        return Numbers(
            self._group, lambda by, s: self.increment(key, by, timeout=s), block, resource
        )

    @write("txn")
    async def txn(
        self,
        *parts: dsl.If | dsl.Then | dsl.Else,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> TxnResult:
        """Run a transaction, `txn(If(...), Then(...), Else(...))`, atomically at one revision.

        The operations in `Then` run if all comparisons in `If` are true. Otherwise those in `Else`
        run.

        Args:
            *parts: At most one each of `If`, `Then` and `Else`, in any order.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.
            request_id: An idempotency key, which must be unique among the namespace's transactions.
            retry: A `Retry` or a number of attempts, as for `put`.

        Returns:
            The result of each operation of the branch that ran. It is true if `Then` ran.

        Raises:
            UsageError: A part is invalid or repeated.
            WrongType: `<` or `>` met a stored value of another type. Nothing was changed.
            LimitExceeded: The transaction or its results are too large. The error's `outcome` says
                whether the writes were applied.
            LeaseExpired: The lease of a `put` has ended.
            JobLost: The job of a `finish_job` is no longer running under its `token`.
            Unavailable: The cluster did not confirm the transaction. See the error's `outcome`.
        """
        command, then, otherwise = dsl.transaction(self._ns, parts)
        shape = None if request_id is None and retry is None else dsl.shape(command)
        index, term, answer = await self._write(
            None, command, dsl.size_bytes(command), timeout, request_id, retry, shape
        )
        results.raise_for(answer, "transaction")
        if has_large_results(answer):
            answer = await load_results(self._group.large, answer, timeout)
        return txn_result(Receipt(term, index, answer[0]), answer, then, otherwise)

    # --- reads -----------------------------------------------------------------------------------

    @overload
    async def get[V = Any](
        self, key: str, *, type: TypeForm[V], level: Level = ..., timeout: float | None = None
    ) -> V | None: ...
    @overload
    async def get[V = Any, D = None](
        self,
        key: str,
        *,
        type: TypeForm[V],
        default: D,
        level: Level = ...,
        timeout: float | None = None,
    ) -> V | D: ...
    @overload
    async def get(
        self, key: str, *, level: Level = ..., timeout: float | None = None
    ) -> Any | None: ...
    @overload
    async def get(
        self, key: str, *, default: Any, level: Level = ..., timeout: float | None = None
    ) -> Any: ...
    async def get(
        self,
        key: str,
        *,
        type: Any = None,
        level: Level = "linearizable",
        default: Any = None,
        timeout: float | None = None,
    ) -> Any:
        """Read a key's value.

        Args:
            key: The key to read.
            type: The type to convert the value to, such as a dataclass.
            level: `"linearizable"`, or `"local"` for this host's possibly stale copy.
            default: The result if the key does not exist.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Returns:
            The value, or a copy of `default`.

        Raises:
            WrongType: The value does not match `type`, or has an enum member that it does not name.
            UsageError: `default` is an enum member or a `Counter`, and the value would be returned
                in its plain form.
            Unreadable: This host cannot decode the value.
            Unavailable: The cluster did not answer in time.
        """
        typed.check_type(type)
        row = await self._row(check_text(key), level, timeout)
        if row is None:
            return own_copy(default)
        return decode_as(row.value, type, f"key {key!r}", (self._ns, key), default)

    async def get_record(
        self, key: str, *, level: Level = "linearizable", timeout: float | None = None
    ) -> Record | None:
        """Read a key's value together with its version, revisions and lease.

        Args:
            key: The key to read.
            level: `"linearizable"`, or `"local"` for this host's possibly stale copy.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Returns:
            The record, or None if the key does not exist.

        Raises:
            Unavailable: The cluster did not answer in time.
        """
        row = await self._row(check_text(key), level, timeout)
        return None if row is None else record_of(row)

    @recorded
    async def ttl(self, key: str, *, timeout: float | None = None) -> float | None:
        """Read how long a key has left to live.

        Args:
            key: The key to read.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Returns:
            The seconds until the key expires, or None if it is permanent or has a lease.

        Raises:
            NotFound: The key does not exist.
            Unavailable: The cluster did not answer in time.
        """
        group, args = self._group, (check_text(key), self._ns)
        left = countdown(group.clock, group.seconds(timeout))
        deadline_ms = await group.read("linearizable", timeout, Machine.kv_deadline_ms, *args)
        if deadline_ms is None:
            raise NotFound(f"no key {key!r}")
        return (
            max(0, deadline_ms - await group.read_time_ms(left())) / 1000 if deadline_ms else None
        )

    async def _row(self, key: str, level: Level, timeout: float | None) -> KvRecord | None:
        if (caller := current_caller.get()) is not None:
            read = Read(self._resource, key, partial(self._row, key, level, timeout))
            if record := caller.read_key(read, None):
                return await record
        row = await self._group.read(level, timeout, Machine.kv_get, key, self._ns)
        if row is not None and row.value[:1] == MARK:
            row = await self._group.large.current_row(row, self._ns, timeout)
        return row

    async def get_many[V = Any](
        self,
        keys: Iterable[str],
        *,
        type: TypeForm[V] = UNTYPED,
        level: Level = "linearizable",
        timeout: float | None = None,
    ) -> dict[str, V]:
        """Read the values of several keys at one revision, in one round trip.

        Args:
            keys: Up to 1,000 different keys.
            type: The type to convert each value to, such as a dataclass.
            level: `"linearizable"`, or `"local"` for this host's possibly stale copy.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Returns:
            The keys that exist with their values, in the order of `keys`.

        Raises:
            LimitExceeded: There are too many keys, or their values exceed 14 MiB together.
                Values of more than 1 MiB have a separate limit of 128 MiB.
            WrongType: A value does not match `type`.
            Unreadable: This host cannot decode a value.
            Unavailable: The cluster did not answer in time.
        """
        typed.check_type(type)
        group, args = self._group, (distinct(keys), self._ns)

        async def fetch() -> list[KvRecord]:
            first_read = await group.read(level, timeout, Machine.kv_many, *args)
            _, rows = await group.large.current(
                first_read, large_values.all_fitting, timeout, Machine.kv_many, *args
            )
            return list(rows)

        rows = await read_listing(self, sorted(args[0]), fetch)
        return {
            row.key: decode_as(row.value, type, f"key {row.key!r}", (self._ns, row.key))
            for row in rows
        }

    def range(
        self,
        prefix: str = "",
        *,
        after: str = "",
        limit: int | None = None,
        reverse: bool = False,
        level: Level = "linearizable",
        timeout: float | None = None,
    ) -> Pages[Record]:
        """List the records with a key prefix, in key order.

        Args:
            prefix: The prefix of the keys. By default all keys are listed.
            after: List only keys after this one. Pass `page.after` to get the next page.
            limit: Return one page of at most this many records, from 1 to 10,000.
            reverse: List in descending order. `after` then selects the keys below it.
            level: `"linearizable"`, or `"local"` for this host's possibly stale copy.
            timeout: Seconds to wait for each page. Defaults to the host's `timeout_s`.

        Returns:
            The listing. Await it for all records or one page, from one revision. `async for` reads
            any number of records, each page from its own revision.

        Raises:
            UsageError: `limit` is out of range.
            LimitExceeded: The listing was awaited without `limit`, and exceeds 14 MiB. Values of
                more than 1 MiB have a separate limit of 128 MiB.
            Unavailable: The cluster did not answer in time.
        """

        def read(after: str, size: int) -> Awaitable[Page[Record]]:
            check_limit(limit, RANGE_KEYS_MAX)
            check_text(prefix, "a prefix")
            check_text(after)
            query = prefix, after, size, reverse
            return read_listing(
                self, query, partial(self._page, *query, level, timeout, records_of)
            )

        return Pages(read, after, limit, "kv.range", is_snapshot=True)

    async def _page[T](
        self,
        prefix: str,
        after: str,
        size: int,
        reverse: bool,
        level: Level,
        timeout: float | None,
        convert: Callable[[list[KvRecord]], Iterable[T]],
    ) -> Page[T]:
        query = Machine.kv_page_reverse if reverse else Machine.kv_page
        args = (prefix, after, self._ns, size)
        page = await self._group.read(level, timeout, query, *args)
        rows, more, revision = page
        if MARK in [row[1][:1] for row in rows]:
            (listed, more, revision), loaded = await self._group.large.current(
                page, lambda page: large_values.fitting(page[0]), timeout, query, *args
            )
            rows, more = list(loaded), more or len(loaded) < len(listed)
        records, last = convert(rows), rows[-1].key if more else None
        rows.clear()  # free them before the records are built, to avoid a garbage collection
        return Page(records, last, revision + 1)

    def watch[V = Any](
        self,
        prefix: str = "",
        *,
        type: TypeForm[V] = UNTYPED,
        after: int | None = None,
        from_revision: int | None = None,
    ) -> Watch[V]:
        """Watch every change to the keys with a prefix, in order. By default the watch starts now.

        Args:
            prefix: The prefix of the keys. By default all keys are watched.
            type: The type to convert each value to. `Watch` says what happens to other values.
            after: The `cursor` of a page or of another watch to continue from.
            from_revision: The first revision to deliver. Prefer `after`, its synonym.

        Returns:
            An async iterator of `put` and `delete` events.

        Raises:
            UsageError: Both `after` and `from_revision` are given, or the revision is negative.
        """
        first = first_revision(after, from_revision)
        return set_value_type(self._group.watch("kv", prefix, self._ns, first), type)

    async def follow[V = Any](
        self, prefix: str = "", *, type: TypeForm[V] = UNTYPED, timeout: float | None = None
    ) -> Followed[V]:
        """Load the keys with a prefix into a mapping that keeps itself up to date.

        Args:
            prefix: The prefix of the keys. By default all keys are loaded.
            type: The type to convert each value to. `Followed` says what happens to other values.
            timeout: Seconds to wait for each page of keys. Defaults to the host's `timeout_s`.

        Returns:
            A read-only mapping that can be read without `await`.

        Raises:
            Unavailable: The cluster did not answer in time.
        """
        return await follow(
            self._group,
            check_text(prefix, "a prefix"),
            lambda at, size: self._page(prefix, at, size, False, "linearizable", timeout, list),
            lambda cursor: self.watch(prefix, after=cursor),
            typed.check_type(type),
        )
