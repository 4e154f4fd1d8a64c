"""Keeps a name registered for as long as its process runs, for `Registry.keep_registered`.

Each kept name has a lease of its own, and is removed only by that lease's end or by its epoch. A
command that arrives late therefore cannot harm another holder.

Invariants:

- A keeper ends another lease only if the group records the keeper's own identity as its holder.
- It does so only until its first registration, so two live processes with one identity take the
  name at most once each.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from quorate.core.background_calls import call_context
from quorate.core.error_logging import log
from quorate.core.errors import (
    Compacted,
    LeaseExpired,
    NameTaken,
    QuorateError,
    Stopped,
    Timeout,
    Unavailable,
)
from quorate.core.group.kv import KV
from quorate.core.group.leases import STOPPED, Lease, Leases
from quorate.core.group.transport import GroupTransport
from quorate.core.machine import commands, results
from quorate.core.machine.machine import Machine
from quorate.core.machine.records import Registration
from quorate.core.tasks import cancel_and_wait

HOLDERS: Final = "quorate-holders"
"""Maps a lease ID to its holder. The namespace is not reserved, because clients write to it."""
RETRY_S: Final = 0.5
COMMAND_OVERHEAD_BYTES: Final = 16


class NameKeeper:
    """Registers one name in a background task, and again whenever the name is free."""

    def __init__(
        self,
        group: GroupTransport,
        leases: Leases,
        name: str,
        value: bytes,
        meta: bytes,
        holder: str | None,
    ) -> None:
        self._group = group
        self._leases = leases
        self._holders = KV(group, HOLDERS)
        self._name = name
        self._value = value
        self._meta = meta
        self._holder = holder
        self._lease: Lease | None = None
        self._is_registered = False
        self._epoch = 0
        self._owns_lease = True
        self._first: asyncio.Future[Registration] = group.own_loop.create_future()
        self._obstacle: QuorateError = Timeout(f"name {name!r} was not registered in time")
        self.task = leases.keepers.spawn(self._keep())

    async def wait_registered(self, timeout_s: float) -> Registration:
        """Return the first binding, or raise what has prevented it."""
        ends: list[asyncio.Future[Registration] | asyncio.Task[None]] = [self._first, self.task]
        await asyncio.wait(ends, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
        if self.task.cancelled():
            raise Stopped(f"name {self._name!r} was unregistered, or its process is stopping")
        if not self._first.done():
            raise self._obstacle
        return self._first.result()

    async def stop(self) -> int:
        """Stop keeping the name, but not its lease. Return the last binding's epoch, or 0."""
        self._owns_lease = False
        await cancel_and_wait([self.task])
        return self._epoch

    def drop_lease(self) -> None:
        """End the lease in the background, and with it any binding that remains."""
        if self._lease and self._lease.lost != STOPPED:  # a killed host releases nothing
            self._leases.drop(self._lease)

    async def _keep(self) -> None:
        call_context.set(None)  # the task outlives the turn or step that started it
        what = f"the registration of the name {self._name!r:.60}"
        try:
            while True:
                try:
                    await self._check_and_wait(what)
                except QuorateError as error:
                    self._obstacle = error
                    is_transient = isinstance(error, Unavailable | LeaseExpired | Compacted)
                    if self._group.stopped or not (is_transient or self._first.done()):
                        return
                    self._group.error_log.ended(what, error)
                    await asyncio.sleep(RETRY_S)
        finally:
            self._group.error_log.succeeded(what)
            if self._owns_lease:
                self.drop_lease()

    async def _check_and_wait(self, what: str) -> None:
        """Register the name if necessary, and wait until it changes or its lease may be lost."""
        changes = self._group.watch("name", self._name, None, None)
        try:
            binding = await self._register()
        except NameTaken as error:
            self._obstacle = error
            self._group.error_log.failed(what, error, every_s=self._leases.session_ttl_s)
        except LeaseExpired:
            if self._lease is not None:  # a client would learn this only from its next renewal
                self._leases.on_gone([self._lease.id])
            raise
        else:
            self._group.error_log.succeeded(what)
            self._is_registered, self._epoch = True, binding.epoch
            self._meta = binding.meta  # so that `update_meta` outlasts this binding
            if not self._first.done():
                self._first.set_result(binding)
        assert self._lease is not None
        with suppress(TimeoutError):
            async with asyncio.timeout(self._lease.remaining):
                while all(event.key != self._name for event in await changes.take_page()):
                    pass

    async def _register(self) -> Registration:
        """Return this keeper's binding, and create it if there is none. Raises `NameTaken`."""
        group = self._group
        if self._lease is not None and self._lease.lost:
            # After an outage the group still has the lease, and followers need not see a gap.
            self._lease = await self._leases.resume(self._lease)
        binding = await group.read("linearizable", None, Machine.name, self._name)
        if binding and self._lease and binding.lease == self._lease.id:
            return binding
        if self._is_registered:
            self._is_registered = False
            log.warning("the name %r is lost, and will be registered again once free", self._name)
        self._lease = self._lease or await self._leases.grant(self._leases.session_ttl_s)
        if self._holder is not None:
            await self._holders.put(str(self._lease.id), self._holder, lease=self._lease)
            if binding and not self._first.done():
                await self._end_if_predecessor(binding.lease)
        command = commands.name_register(self._name, self._value, self._meta, self._lease.id)
        size_bytes = len(self._name) + len(self._value) + len(self._meta) + COMMAND_OVERHEAD_BYTES
        _, _, answer = await group.propose(command, size_bytes, None)
        return Registration(*results.raise_for(answer, f"register {self._name!r}")[2])

    async def _end_if_predecessor(self, lease: int) -> None:
        if await self._holders.get(str(lease), level="linearizable") == self._holder:
            await self._group.propose(commands.lease_revoke(lease), COMMAND_OVERHEAD_BYTES, None)
