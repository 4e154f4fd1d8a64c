"""The name registry, `host.registry`. A name has one binding at a time, each with a higher epoch.

Changes go through the Raft group, and lookups read this host's memory by default. A caller that
unregisters with its epoch cannot remove a later binding of the same name.
"""

from __future__ import annotations

from typing import Any, NamedTuple
from weakref import WeakValueDictionary

from quorate.core import codec
from quorate.core.error_logging import log
from quorate.core.errors import NotFound, UsageError
from quorate.core.group.kv import Level
from quorate.core.group.leases import REVOKED, STOPPED, Lease, Leases
from quorate.core.group.mirror import Followed, follow
from quorate.core.group.name_keeper import NameKeeper
from quorate.core.group.transport import GroupTransport
from quorate.core.group.watch import Watch, first_revision, set_value_type
from quorate.core.machine import commands, patterns, results
from quorate.core.machine.commands import Policy
from quorate.core.machine.limits import LEASE_ATTACHMENTS_MAX
from quorate.core.machine.machine import Machine
from quorate.core.machine.records import Registration
from quorate.core.pagination import Page, Pages, check_limit
from quorate.core.retry import Retry
from quorate.core.typed import UNTYPED, TypeForm, V, check_type
from quorate.core.value_checks import check_text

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

    def __init__(self, group: GroupTransport, leases: Leases, holder: str | None = None) -> None:
        self._group = group
        self._leases = leases
        self._holder = holder
        self._keepers: dict[str, NameKeeper] = {}
        self._leased_names = WeakValueDictionary[str, Lease]()
        """The lease of each name that `register` has bound, to log the names that are lost."""

    async def keep_registered(
        self,
        name: str,
        value: Any,
        meta: Any = None,
        *,
        holder: str | None = None,
        timeout: float | None = None,
    ) -> Name:
        """Register a name, and keep it registered for as long as this host or client runs.

        If the name is lost, as after a long pause, it is registered again as soon as it is free.
        It is never taken from a different holder. `unregister` or a graceful stop releases it at
        once. If this call fails or is cancelled, the name is not kept.

        Args:
            name: The name to register.
            value: Any supported value, such as an address.
            meta: Metadata, which `update_meta` can change later.
            holder: An identity that only this process and its restarts use, such as a pod's name.
                The call takes the name over from an earlier process with the same identity. A host
                has one by default. A client without one waits for the earlier lease to expire.
            timeout: Seconds to wait for the cluster and for the name to be free. Defaults to
                `timeout_s` plus twice the session lease, which outlasts a crashed holder.

        Returns:
            The first binding. A later one has a higher epoch.

        Raises:
            NameTaken: A different holder still has the name after `timeout`.
            UsageError: This host or client already keeps the name.
            Unavailable: The cluster did not confirm the registration in time.
        """
        if check_text(name, "a name") in self._keepers and not self._keepers[name].task.done():
            raise UsageError(f"this process already keeps the name {name!r}: unregister it first")
        holder = self._holder if holder is None else check_text(holder, "a holder")
        seconds = self._group.seconds(timeout)
        if timeout is None:
            seconds += 2 * self._leases.session_ttl_s
        keeper = self._keepers[name] = NameKeeper(
            self._group, self._leases, name, codec.encode_value(value), _encode_meta(meta), holder
        )
        try:
            return name_of(await keeper.wait_registered(seconds))
        except BaseException:
            keeper.task.cancel()
            if self._keepers.get(name) is keeper:
                del self._keepers[name]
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
        """Bind a name to a value, once. For service discovery, use `keep_registered`.

        If the lease is lost, so is the name, and a warning is logged.

        Args:
            name: The name to register.
            value: Any supported value, such as an address.
            meta: Metadata, which `update_meta` can change later.
            on_conflict: What to do if the name is taken. `"fail"` raises `NameTaken`,
                `"use_existing"` returns the current binding, and `"replace"` replaces it under a
                higher epoch.
            lease: The lease, or lease ID, that ends the binding. Defaults to the host's session
                lease. 0 makes the binding permanent.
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
        check_text(name, "a name")
        seconds = self._group.seconds(timeout)
        held = await self._leases.session(timeout=seconds) if lease is None else lease
        encoded = codec.encode_value(value)
        encoded_meta = _encode_meta(meta)
        command = commands.name_register(
            name, encoded, encoded_meta, self._leases.require(held), on_conflict
        )
        size_bytes = len(name) + len(encoded) + len(encoded_meta) + 16
        _, _, answer = await self._group.once.propose(
            SCOPE + name, command, size_bytes, seconds, request_id, retry
        )
        _, outcome, row = results.raise_for(answer, f"register {name!r}")
        if outcome != "existing":
            self._leased_names.pop(name, None)
            if isinstance(held, Lease):
                self._track(name, held)
        return name_of(Registration(*row), outcome)

    def _track(self, name: str, lease: Lease) -> None:
        self._leased_names[name] = lease
        if len(self._leased_names) > LEASE_ATTACHMENTS_MAX:  # others may have unregistered them
            del self._leased_names[next(iter(self._leased_names))]
        lease.when_lost(self._log_lost_names)

    def _log_lost_names(self, why: str) -> None:
        names = [name for name, lease in self._leased_names.items() if lease.lost == why]
        for name in names:
            del self._leased_names[name]
        if names and why not in (REVOKED, STOPPED):
            log.warning(
                "these names are lost with their lease (%s): %.2000s. To register a name again "
                "automatically, use registry.keep_registered()",
                why,
                names,
            )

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

        If this host or client keeps the name registered, it stops doing so, and removes only its
        own binding, whatever the epoch.

        Args:
            name: The name to unregister.
            epoch: Remove only the binding with this epoch. By default any binding is removed.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.
            request_id: An idempotency key, as for `KV.put`.
            retry: A `Retry` or a number of attempts, as for `KV.put`.

        Returns:
            Whether the name was registered.

        Raises:
            NotFound: The binding has another epoch than `epoch`.
            Unavailable: The cluster did not confirm the change. See the error's `outcome`.
        """
        check_text(name, "a name")
        keeper = self._keepers.get(name)
        try:
            if keeper is not None:
                epoch = await keeper.stop() or NO_EPOCH
            command = commands.name_unregister(name, epoch)
            _, _, answer = await self._group.once.propose(
                SCOPE + name, command, len(name), timeout, request_id, retry
            )
        finally:
            if keeper is not None:
                keeper.drop_lease()
        # Only now, so that a repeat after an error still spares the bindings of others.
        if keeper is not None and self._keepers.get(name) is keeper:
            del self._keepers[name]
        try:
            _, removed_epoch = results.raise_for(answer, f"unregister {name!r}")
        except NotFound:  # the name has another binding
            if keeper is None:
                raise
            return False
        self._leased_names.pop(name, None)
        return removed_epoch > 0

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
            NotFound: The name is not registered, or the binding has another epoch than `epoch`.
            Unavailable: The cluster did not confirm the change. See the error's `outcome`.
        """
        check_text(name, "a name")
        encoded = _encode_meta(meta)
        command = commands.name_update_meta(name, encoded, epoch)
        size_bytes = len(name) + len(encoded)
        _, _, answer = await self._group.once.propose(
            SCOPE + name, command, size_bytes, timeout, request_id, retry
        )
        return name_of(Registration(*results.raise_for(answer, f"name {name!r}")[1]))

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
        row = await self._group.read(level, timeout, Machine.name, check_text(name, "a name"))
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
            rows, more, revision = await self._group.read(
                level, timeout, Machine.names_page, prefix, pattern, after, size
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

    def watch(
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

    async def follow(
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
        return await follow(
            self._group,
            prefix,
            lambda after, limit: self.list(
                prefix=prefix, after=after, limit=limit, level="linearizable", timeout=timeout
            ),
            lambda cursor: self.watch(prefix, after=cursor),
            check_type(type),
            "registry.follow",
        )
