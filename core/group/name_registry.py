"""The name registry, `host.registry`. A name has one binding at a time, each with a higher epoch.

Changes go through the Raft group, and lookups read this host's memory by default. A caller that
unregisters with its epoch cannot remove a later binding of the same name.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from quorate.core import codec
from quorate.core.errors import UsageError
from quorate.core.group.kv import Level
from quorate.core.group.leases import Lease, Leases
from quorate.core.group.transport import GroupTransport
from quorate.core.group.watch import Watch, first_revision, set_value_type
from quorate.core.machine import commands, patterns, results
from quorate.core.machine.commands import Policy
from quorate.core.machine.machine import Machine
from quorate.core.machine.records import Registration
from quorate.core.pagination import Page, Pages
from quorate.core.retry import Retry
from quorate.core.typed import UNTYPED, TypeForm, V
from quorate.core.value_checks import check_text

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


class Registry:
    """A registry of names for service discovery. Available as `host.registry`.

    Lookups read this host's memory by default, so they can be slightly stale. Request IDs work as
    in `KV`, and an ID applies to one name.

    Example:
        ```python
        await host.registry.register("search:1", "10.0.0.4:9000", {"zone": "a"})
        found = await host.registry.whereis("search:1", level="linearizable")
        print(found.value, found.epoch)
        ```
    """

    def __init__(self, group: GroupTransport, leases: Leases) -> None:
        self._group = group
        self._leases = leases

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
        """Bind a name to a value.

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
        encoded_meta = b"" if meta is None else codec.encode_value(meta)
        command = commands.name_register(
            name, encoded, encoded_meta, self._leases.require(held), on_conflict
        )
        size_bytes = len(name) + len(encoded) + len(encoded_meta) + 16
        _, _, answer = await self._group.once.propose(
            SCOPE + name, command, size_bytes, seconds, request_id, retry
        )
        _, outcome, row = results.raise_for(answer, f"register {name!r}")
        return name_of(Registration(*row), outcome)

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
        command = commands.name_unregister(name, epoch)
        _, _, answer = await self._group.once.propose(
            SCOPE + name, command, len(name), timeout, request_id, retry
        )
        return results.raise_for(answer, f"unregister {name!r}")[1] > 0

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
        encoded = b"" if meta is None else codec.encode_value(meta)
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
        limit: int = 1000,
        after: str = "",
        level: Level = "local",
        timeout: float | None = None,
    ) -> Pages[Name]:
        """List bindings in name order.

        Args:
            pattern: A pattern that names must match, in which `*` matches any characters.
            prefix: A prefix that names must have.
            limit: The maximum number of bindings in a page, from 1 to 10,000.
            after: List only names after this one. Pass `page.after` to get the next page.
            level: `"local"` for this host's possibly stale copy, or `"linearizable"`.
            timeout: Seconds to wait for each page. Defaults to the host's `timeout_s`.

        Returns:
            The pages. Await the result for the first page, or use `async for` for every binding.

        Raises:
            UsageError: `limit` is out of range.
            Unavailable: The cluster did not answer in time.
        """

        async def read(after: str) -> Page[Name]:
            if not 0 < limit <= LIST_NAMES_MAX:
                raise UsageError(f"limit must be 1 to {LIST_NAMES_MAX}, not {limit!r}")
            for text in (prefix, after, "" if pattern is None else pattern):
                check_text(text, "a part of a name")
            rows, more, revision = await self._group.read(
                level, timeout, Machine.names_page, prefix, pattern, after, limit
            )
            return Page(map(name_of, rows), rows[-1].name if more else None, revision + 1)

        return Pages(read, after)

    def find(
        self,
        text: str,
        *,
        limit: int = 1000,
        after: str = "",
        level: Level = "local",
        timeout: float | None = None,
    ) -> Pages[Name]:
        """List the bindings whose name contains a substring, in name order.

        Args:
            text: The substring, which must not contain `*`.
            limit: The maximum number of bindings in a page, from 1 to 10,000.
            after: List only names after this one. Pass `page.after` to get the next page.
            level: `"local"` for this host's possibly stale copy, or `"linearizable"`.
            timeout: Seconds to wait for each page. Defaults to the host's `timeout_s`.

        Returns:
            The pages. Await the result for the first page, or use `async for` for every binding.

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
