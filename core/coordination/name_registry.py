"""The name registry, `host.registry`. A name has one binding at a time, each with a higher epoch.

Changes go through the Raft group, and lookups read this host's memory by default. A caller that
unregisters with its epoch cannot remove a later binding of the same name.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, NamedTuple, TypeForm
from weakref import WeakValueDictionary

from quorate.core.calls.caller import read_listing, read_value, recorded
from quorate.core.calls.pagination import Page, Pages, check_limit
from quorate.core.calls.retry import OutcomeTracker, Retry
from quorate.core.coordination.kv import Level
from quorate.core.coordination.leases import Lease, Leases
from quorate.core.coordination.mirror import Followed, follow
from quorate.core.coordination.name_keeper import (
    HEALTH_CHECK_S,
    THRESHOLD_CHECKS_MAX,
    KeptName,
    NameKeeper,
)
from quorate.core.errors import NotFound, UsageError
from quorate.core.group.namespaces import namespace_resource
from quorate.core.group.transport import GroupTransport
from quorate.core.group.watch import Watch, first_revision, set_value_type
from quorate.core.machine import argument_checks, commands, patterns, results
from quorate.core.machine.commands import Policy
from quorate.core.machine.machine import Machine
from quorate.core.machine.records import Registration
from quorate.core.values import codec
from quorate.core.values.typed import UNTYPED, check_type
from quorate.core.values.value_checks import check_text

NO_EPOCH = 1 << 62
"""No binding has this epoch."""
LIST_NAMES_MAX = 10_000

SCOPE = "name\0"
"""With a name appended, the scope of a request ID."""


class Name(NamedTuple):
    """A registered name."""

    name: str
    value: Any
    """The registered value, such as an address."""
    meta: Any
    epoch: int
    """A number that grows with every registration of the name."""
    revision: int
    lease: int
    """The ID of the lease that ends the binding, or 0 if the binding is permanent."""
    outcome: str = "registered"
    """What `register` did: `registered`, `existing` or `replaced`."""


def name_of(row: Registration, outcome: str = "registered") -> Name:
    return Name(
        row.name,
        codec.show_value(row.value, "name", row.name),
        codec.show_value(row.meta, "the metadata of", row.name) if row.meta else None,
        row.epoch,
        row.revision,
        row.lease,
        outcome,
    )


def _encode_meta(meta: Any) -> bytes:
    return b"" if meta is None else codec.encode_value(meta)


class Registry:
    """A registry of names for service discovery. Available as `host.registry`.

    Lookups read this host's memory by default, so they can be slightly stale. Request IDs work as
    in `KV`, and an ID applies to one name.

    Example:
        ```python
        await host.registry.keep_registered("search/1", "10.0.0.4:9000", {"zone": "a"})
        members = await host.registry.follow("search/")
        print(members["search/1"])
        ```
    """

    _resource = namespace_resource("")

    def __init__(
        self,
        group: GroupTransport,
        leases: Leases,
        call: Callable[[Callable[[], object]], Awaitable[object]],
        holder: str | None = None,
    ) -> None:
        """`call` runs a program's function, which may block."""
        self._call = call
        self._group = group
        self._leases = leases
        self._holder = holder
        self._own_leases = WeakValueDictionary[int, Lease]()
        self._shared_keeper = NameKeeper(group, leases, holder, self._own_leases, insists=False)
        self._keepers: dict[str, NameKeeper] = {}
        """The keeper of each name of `keep_registered`."""

    async def keep_registered(
        self,
        name: str,
        value: Any,
        meta: Any = None,
        *,
        check: Callable[[], object] | None = None,
        failure_threshold: int = 1,
        success_threshold: int = 1,
        holder: str | None = None,
        timeout: float | None = None,
    ) -> Name:
        """Register a name, and keep it registered for as long as this host or client runs.

        Unlike `register`, this waits for a name that is taken, and binds it again whenever it is
        free. It is never taken from a different holder. `unregister` or a graceful stop releases it
        at once. If this call fails or is cancelled, the name is not kept.

        Args:
            name: The name to register.
            value: Any supported value, such as an address.
            meta: Metadata, which `update_meta` can change later.
            check: A health check, async or plain, which is called every second. The name is bound
                only while it passes, by returning None or a true value within the default timeout.
            failure_threshold: How many checks in a row must fail before the name is removed.
            success_threshold: How many checks in a row must pass before the name is bound, for the
                first time or again.
            holder: An identity that only this process and its restarts use, such as a pod's name.
                The call takes the name over from an earlier process with the same identity. A host
                has one by default. A client without one waits for the earlier lease to expire.
            timeout: Seconds to wait for the cluster and for the name to be free. Defaults to
                `timeout_s` plus twice the session lease, which outlasts a crashed holder, plus the
                time between the checks that must pass.

        Returns:
            The first binding. A later one has a higher epoch.

        Raises:
            NameTaken: A different holder still has the name after `timeout`.
            Timeout: `check` has not passed within `timeout`.
            UsageError: This host or client already keeps the name, `check` is not callable, or a
                threshold is below 1 or is given without `check`.
            Unavailable: The cluster did not confirm the registration in time.
        """
        if check_text(name, "a name") in self._keepers and self._keepers[name].names:
            raise UsageError(f"this process already keeps the name {name!r}: unregister it first")
        if check is not None and not callable(check):
            raise UsageError(f"check= takes a function, not {check!r:.60}")
        argument_checks.integer("failure_threshold", failure_threshold, 1, THRESHOLD_CHECKS_MAX)
        argument_checks.integer("success_threshold", success_threshold, 1, THRESHOLD_CHECKS_MAX)
        if check is None and (failure_threshold, success_threshold) != (1, 1):
            raise UsageError("a threshold counts the results of check=: give that too")
        holder = self._holder if holder is None else check_text(holder, "a holder")
        seconds = self._group.seconds(timeout)
        if timeout is None:
            seconds += 2 * self._leases.session_ttl_s + (success_threshold - 1) * HEALTH_CHECK_S
        unbound = Registration(
            name, 0, 0, codec.encode_value(value, marks_enums=True), _encode_meta(meta), 0
        )
        keeper = NameKeeper(self._group, self._leases, holder, self._own_leases, insists=True)
        keeper.add(unbound)
        if check is not None:
            keeper.monitor(name, partial(self._call, check), failure_threshold, success_threshold)
        self._keepers[name] = keeper
        try:
            return name_of(await keeper.wait_registered(seconds))
        except BaseException:
            self._close_keeper(name, keeper)
            raise

    async def register(
        self,
        name: str,
        value: Any,
        meta: Any = None,
        *,
        on_conflict: Policy = "fail",
        lease: Lease | int | None = None,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Name:
        """Bind a name to a value for as long as this host or client runs.

        If the name expires during an outage, it is bound again afterwards, under a higher epoch,
        unless a successor has it. A restarted host replaces the binding of its earlier process.

        Args:
            name: The name to register.
            value: Any supported value, such as an address.
            meta: Metadata, which `update_meta` can change later.
            on_conflict: What to do if the name is taken. `"fail"` raises `NameTaken`,
                `"use_existing"` returns the current binding, and `"replace"` replaces it under a
                higher epoch.
            lease: A lease, or lease ID, that ends the binding for good. 0 makes the binding
                permanent.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.
            request_id: An idempotency key, as for `KV.put`.
            retry: A `Retry` or a number of attempts, as for `KV.put`.

        Returns:
            The name's binding. Its `outcome` says what the call did.

        Raises:
            NameTaken: The name is taken, and `on_conflict` is `"fail"`.
            LeaseExpired: The lease has ended.
            Unavailable: The cluster did not confirm the change. See the error's `outcome`.
        """
        encoded, encoded_meta = codec.encode_value(value, marks_enums=True), _encode_meta(meta)
        commands.validate(commands.name_register(name, encoded, encoded_meta, 0, on_conflict))
        keeper, once = self._shared_keeper, self._group.once
        named = once.name(request_id, retry)
        intent = request_id and [*map(codec.canonical, (encoded, encoded_meta)), on_conflict]
        size_bytes = len(name) + len(encoded) + len(encoded_meta) + 16

        async def attempt(left_s: float) -> Name:
            held = await keeper.lease(left_s) if lease is None else lease
            is_replacing = lease is None and await keeper.remove_predecessor(name, left_s)
            if (kept := keeper.names.get(name)) and not kept.is_wanted:
                del keeper.names[name]  # or its removal could hit the new binding
            with OutcomeTracker(may_be_applied=is_replacing):
                command = commands.name_register(
                    name, encoded, encoded_meta, self._leases.require(held), on_conflict
                )
                _, _, answer = await once.propose(
                    SCOPE + name, command, size_bytes, left_s, named, intent=intent
                )
                _, outcome, row = results.raise_for(answer, f"register {name!r}")
            binding = Registration(*row)
            if keeper.owns(binding) and (outcome != "existing" or name not in keeper.names):
                keeper.add(binding, may_be_gone=request_id is not None)
            return name_of(
                binding, "replaced" if is_replacing and outcome != "existing" else outcome
            )

        return await once.again(attempt, timeout=timeout, request_id=named, retry=retry)

    def _kept(self, name: str, epoch: int) -> tuple[NameKeeper, KeptName | None]:
        """Return the keeper of a name, and its record unless `epoch` names another binding."""
        keeper = self._keepers.get(check_text(name, "a name"), self._shared_keeper)
        kept = keeper.names.get(name)
        if kept and name not in self._keepers and epoch not in (0, kept.first_epoch):
            return keeper, kept if epoch == kept.binding.epoch else None
        return keeper, kept

    def _close_keeper(self, name: str, keeper: NameKeeper) -> None:
        keeper.close()
        if self._keepers.get(name) is keeper:
            del self._keepers[name]

    async def unregister(
        self,
        name: str,
        *,
        epoch: int = 0,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> bool:
        """Remove a name's binding.

        A name that was registered without `lease=` is removed only if this host or client has
        bound it, or if `epoch` names the binding. The caller stops keeping it, even if this fails.

        Args:
            name: The name to unregister.
            epoch: Remove only the binding with this epoch. For the caller's own name, the epoch
                that `register` returned stays valid after an outage.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.
            request_id: An idempotency key, as for `KV.put`.
            retry: A `Retry` or a number of attempts, as for `KV.put`.

        Returns:
            Whether a binding was removed.

        Raises:
            NotFound: The binding has another epoch than `epoch`.
            Unavailable: The cluster did not confirm the change. See the error's `outcome`.
        """
        keeper, kept = self._kept(name, epoch)
        is_insisting, once = name in self._keepers, self._group.once
        named = once.name(request_id, retry)

        async def removable_epoch(left_s: float) -> int:
            if epoch and not kept:
                return epoch
            binding = await self._group.read("linearizable", left_s, Machine.name, name)
            if binding is None:
                return NO_EPOCH
            if keeper.owns(binding) or not (
                kept or await keeper.belongs_to_a_process(binding, left_s)
            ):
                return binding.epoch
            return NO_EPOCH

        async def attempt(left_s: float) -> Any:
            command = commands.name_unregister(name, await removable_epoch(left_s))
            return (await once.propose(SCOPE + name, command, len(name), left_s, named))[2]

        if kept:
            kept.is_wanted = False
            del keeper.names[name]
        try:
            answer = await once.again(attempt, timeout=timeout, request_id=named, retry=retry)
        except BaseException:
            if kept:
                keeper.remove_later(kept)
            raise
        finally:
            if is_insisting:
                self._close_keeper(name, keeper)
        try:
            return results.raise_for(answer, f"unregister {name!r}")[1] > 0
        except NotFound:  # the name has another binding
            if epoch and not is_insisting:
                raise
            return False

    async def update_meta(
        self,
        name: str,
        meta: Any,
        *,
        epoch: int = 0,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Name:
        """Replace the metadata of a binding.

        Args:
            name: The registered name.
            meta: The new metadata.
            epoch: Change only the binding with this epoch. By default any binding is changed.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.
            request_id: An idempotency key, as for `KV.put`.
            retry: A `Retry` or a number of attempts, as for `KV.put`.

        Returns:
            The updated binding.

        Raises:
            NotFound: The name is not registered, as while its health check fails, or the binding
                has another epoch than `epoch`.
            Unavailable: The cluster did not confirm the change. See the error's `outcome`.
        """
        keeper, kept = self._kept(name, epoch)
        if kept and epoch and epoch == kept.first_epoch:
            epoch = kept.binding.epoch
        encoded = _encode_meta(meta)
        command = commands.name_update_meta(name, encoded, epoch)
        size_bytes = len(name) + len(encoded)
        intent = request_id and codec.canonical(encoded)
        _, _, answer = await self._group.once.propose(
            SCOPE + name, command, size_bytes, timeout, request_id, retry, intent=intent
        )
        binding = Registration(*results.raise_for(answer, f"name {name!r}")[1])
        if kept and keeper.owns(binding) and binding.revision > kept.binding.revision:
            kept.binding = binding
        return name_of(binding)

    async def whereis(
        self, name: str, *, level: Level = "local", timeout: float | None = None
    ) -> Name | None:
        """Look up a name.

        Args:
            name: The name to look up.
            level: `"local"` for this host's possibly stale copy, or `"linearizable"`.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Returns:
            The binding, or None if the name is not registered.

        Raises:
            Unavailable: The cluster did not answer in time.
        """
        check_text(name, "a name")
        row = await read_value(
            self, f"name {name}", lambda: self._group.read(level, timeout, Machine.name, name)
        )
        return None if row is None else name_of(row)

    def list(
        self,
        pattern: str | None = None,
        *,
        prefix: str = "",
        limit: int | None = None,
        after: str = "",
        level: Level = "local",
        timeout: float | None = None,
    ) -> Pages[Name]:
        """List bindings in name order.

        Args:
            pattern: A pattern that names must match, in which `*` matches any characters.
            prefix: A prefix that names must have.
            limit: Return one page of at most this many bindings, from 1 to 10,000.
            after: List only names after this one. Pass `page.after` to get the next page.
            level: `"local"` for this host's possibly stale copy, or `"linearizable"`.
            timeout: Seconds to wait for each page. Defaults to the host's `timeout_s`.

        Returns:
            The listing, as for `kv.range`. Await it, or use `async for`.

        Raises:
            UsageError: `limit` is out of range.
            Unavailable: The cluster did not answer in time.
        """

        async def read(after: str, size: int) -> Page[Name]:
            check_limit(limit, LIST_NAMES_MAX)
            for text in (prefix, after, "" if pattern is None else pattern):
                check_text(text, "a part of a name")
            args = (prefix, pattern, after, size)
            rows, more, revision = await read_listing(
                self, args, lambda: self._group.read(level, timeout, Machine.names_page, *args)
            )
            return Page(map(name_of, rows), rows[-1].name if more else None, revision + 1)

        return Pages(read, after, limit, "registry.list", is_snapshot=True)

    def find(
        self,
        text: str,
        *,
        limit: int | None = None,
        after: str = "",
        level: Level = "local",
        timeout: float | None = None,
    ) -> Pages[Name]:
        """List the bindings whose name contains a substring, in name order.

        Args:
            text: The substring, which must not contain `*`.
            limit: Return one page of at most this many bindings, from 1 to 10,000.
            after: List only names after this one. Pass `page.after` to get the next page.
            level: `"local"` for this host's possibly stale copy, or `"linearizable"`.
            timeout: Seconds to wait for each page. Defaults to the host's `timeout_s`.

        Returns:
            The listing, as for `kv.range`. Await it, or use `async for`.

        Raises:
            UsageError: `text` contains `*`, or `limit` is out of range.
            Unavailable: The cluster did not answer in time.
        """
        if "*" in check_text(text, "a part of a name"):
            raise UsageError(f"{text!r} contains '*': use list(pattern) for patterns")
        pattern = patterns.containing(text)
        return self.list(pattern, limit=limit, after=after, level=level, timeout=timeout)

    @recorded
    async def count(
        self, prefix: str = "", *, level: Level = "local", timeout: float | None = None
    ) -> int:
        """Count the registered names.

        Args:
            prefix: Count only the names with this prefix.
            level: `"local"` for this host's possibly stale copy, or `"linearizable"`.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Returns:
            The number of names.

        Raises:
            Unavailable: The cluster did not answer in time.
        """
        return await self._group.read(level, timeout, Machine.names_count, prefix)

    def watch[V = Any](
        self,
        prefix: str = "",
        *,
        type: TypeForm[V] = UNTYPED,
        after: int | None = None,
        from_revision: int | None = None,
    ) -> Watch[V]:
        """Watch every change to the names with a prefix, in order. By default the watch starts now.

        Args:
            prefix: The prefix of the names. By default all names are watched.
            type: The type to convert each value to. `Watch` says what happens to other values.
            after: The `cursor` of a page or of another watch to continue from.
            from_revision: The first revision to deliver. Prefer `after`, its synonym.

        Returns:
            An async iterator of `registered`, `updated` and `removed` events.

        Raises:
            UsageError: Both `after` and `from_revision` are given, or the revision is negative.
        """
        return set_value_type(
            self._group.watch("name", prefix, None, first_revision(after, from_revision)), type
        )

    async def follow[V = Any](
        self, prefix: str = "", *, type: TypeForm[V] = UNTYPED, timeout: float | None = None
    ) -> Followed[V]:
        """Load the names with a prefix into a mapping that keeps itself up to date.

        Args:
            prefix: The prefix of the names. By default all names are loaded.
            type: The type to convert each value to. `Followed` says what happens to other values.
            timeout: Seconds to wait for each page of names. Defaults to the host's `timeout_s`.

        Returns:
            A read-only mapping of names to their values, which can be read without `await`.

        Raises:
            Unavailable: The cluster did not answer in time.
        """

        async def read(after: str, size: int) -> Page[tuple[str, bytes]]:
            args = prefix, None, after, size
            page = await self._group.read("linearizable", timeout, Machine.names_page, *args)
            rows, more, revision = page
            last = rows[-1].name if more else None
            return Page(((row.name, row.value) for row in rows), last, revision + 1)

        return await follow(
            self._group,
            check_text(prefix, "a part of a name"),
            read,
            lambda cursor: self.watch(prefix, after=cursor),
            check_type(type),
            "registry.follow",
        )
