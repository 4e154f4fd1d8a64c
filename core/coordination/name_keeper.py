"""Keeps names registered on one lease, and binds them again after that lease has expired.

The names of `Registry.register` share a keeper. Each name of `keep_registered` has its own.

Invariants:

- A binding is removed only by its epoch or by its lease's end, so a command that arrives late
  cannot harm another holder.
- A keeper removes another lease's binding only if the group records the keeper's own identity as
  that lease's holder, and only for a name's first registration. Two live processes with one
  identity therefore take a name at most once each.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from dataclasses import dataclass
from itertools import batched
from typing import Any, Final
from weakref import WeakValueDictionary

from quorate.core.calls.background_calls import call_context
from quorate.core.coordination.kv import KV
from quorate.core.coordination.leases import STOPPED, Lease, Leases
from quorate.core.errors import (
    Compacted,
    LeaseExpired,
    NameTaken,
    QuorateError,
    Stopped,
    Timeout,
    Unavailable,
)
from quorate.core.group.transport import GroupTransport
from quorate.core.machine import commands, results
from quorate.core.machine.machine import Machine
from quorate.core.machine.records import Event, Registration
from quorate.core.structures.prefix_index import common_prefix
from quorate.core.system.tasks import resolve, retrieve_error
from quorate.core.telemetry.error_logging import log

HOLDERS: Final = "quorate-holders"
"""Maps a keeper's lease to its identity. Clients write to it, so the namespace is not reserved."""
RETRY_S: Final = 0.5
HEALTH_CHECK_S: Final = 1.0
THRESHOLD_CHECKS_MAX: Final = 3600
COMMAND_OVERHEAD_BYTES: Final = 16
CHECKED_NAMES_MAX: Final = 100
"""How many names are checked at a time."""

Check = Callable[[], Awaitable[object]]


@dataclass(slots=True)
class KeptName:
    """A name's latest binding. The epochs are 0 until it is first registered."""

    binding: Registration
    first_epoch: int
    is_wanted: bool = True
    """False from the start of `unregister` until the binding is known to be gone."""


class NameKeeper:
    """Holds one lease, and watches the names on it in a background task.

    Args:
        group: The access to the group.
        leases: Grants the lease, and cancels the task when the process stops.
        holder: The identity that this process shares with its predecessors, or None.
        own_leases: The leases of all keepers of this process, to which this one adds its own.
        insists: Whether a name is bound again whenever it is free. Otherwise it is given up once
            someone else has removed or taken it.
    """

    def __init__(
        self,
        group: GroupTransport,
        leases: Leases,
        holder: str | None,
        own_leases: WeakValueDictionary[int, Lease],
        *,
        insists: bool,
    ) -> None:
        self._group = group
        self._leases = leases
        self._holders = KV(group, HOLDERS)
        self._holder = holder
        self._own_leases = own_leases
        self._insists = insists
        self.names: dict[str, KeptName] = {}
        self._lease: Lease | None = None
        self._renewal: asyncio.Task[Lease] | None = None
        self._task: asyncio.Task[None] | None = None
        self._monitor: asyncio.Task[None] | None = None
        self._is_healthy = True
        self._watched_prefix: str | None = None
        self._first: asyncio.Future[Registration] = group.own_loop.loop.create_future()
        self._obstacle: QuorateError = Timeout("the name was not registered in time")

    # --- the lease --------------------------------------------------------------------------------

    async def lease(self, timeout: float | None) -> Lease:
        """Return the lease, after resuming or replacing it if it is lost."""
        if self._lease is not None and not self._lease.lost:
            return self._lease
        if self._renewal is None or self._renewal.done():
            self._renewal = self._leases.keepers.spawn(self._renew(timeout))
            self._renewal.add_done_callback(retrieve_error)
        renewal = self._renewal
        await asyncio.wait([renewal])  # a cancelled caller leaves it running for the others
        if renewal.cancelled():
            raise Stopped("the name was not registered, because its process is stopping")
        return renewal.result()

    async def _renew(self, timeout: float | None) -> Lease:
        call_context.set(None)  # the lease outlives the turn or step that asked for it
        lease = None
        if self._lease is not None:
            # After an outage the group still has the lease, and followers need not see a gap.
            await self._group.read("linearizable", timeout, Machine.names_count, "")
            lease = await self._leases.resume(self._lease)
        if lease is None:
            lease = await self._leases.grant(self._leases.session_ttl_s, timeout=timeout)
            try:
                await self._holders.put(str(lease.id), self._holder, lease=lease, timeout=timeout)
            except BaseException:
                self._drop(lease)
                raise
        self._lease = self._own_leases[lease.id] = lease
        lease.when_lost(self._restart)
        if self._task is None or self._task.done():
            self._restart()
        return lease

    def _drop(self, lease: Lease | None) -> None:
        if lease is not None and lease.lost != STOPPED:  # a killed host releases nothing
            self._leases.drop(lease)

    def close(self) -> None:
        """Stop keeping the names, and end the lease in the background with what remains on it."""
        tasks, self._task = (self._task, self._renewal, self._monitor), None
        for task in filter(None, tasks):
            task.cancel()
        self._drop(self._lease)
        self._lease = None
        self.names.clear()

    # --- calls of the registry --------------------------------------------------------------------

    def owns(self, binding: Registration) -> bool:
        """Return whether a binding is on this keeper's lease."""
        return self._lease is not None and binding.lease == self._lease.id

    async def belongs_to_a_process(self, binding: Registration, timeout: float | None) -> bool:
        """Return whether a binding is on the lease of any keeper in the cluster."""
        key = str(binding.lease)
        return await self._group.read("local", timeout, Machine.kv_get, key, HOLDERS) is not None

    async def remove_predecessor(self, name: str, timeout: float | None) -> bool:
        """Remove the binding of an earlier process with this identity. Call `lease` first."""
        if self._holder is None:
            return False
        # The lease was granted after the predecessor's commands, so local reads have seen them.
        binding = await self._group.read("local", timeout, Machine.name, name)
        if binding is None or ((own := self._own_leases.get(binding.lease)) and not own.lost):
            return False
        holder = await self._holders.get(str(binding.lease), level="local", timeout=timeout)
        if holder == self._holder:
            await self._propose(commands.name_unregister(name, binding.epoch), timeout)
        return holder == self._holder

    def add(self, binding: Registration, *, may_be_gone: bool = False) -> None:
        """Keep a name from now on. `may_be_gone` is for the result of a repeated request."""
        self.names[binding.name] = KeptName(binding, binding.epoch)
        if self._watched_prefix is None or not binding.name.startswith(self._watched_prefix):
            self._restart()
        elif may_be_gone:
            self._leases.keepers.spawn(self._check(binding.name)).add_done_callback(retrieve_error)

    def remove_later(self, kept: KeptName) -> None:
        """Have the task remove a name whose `unregister` has failed."""
        if self._task is not None and self.names.setdefault(kept.binding.name, kept) is kept:
            self._restart()

    async def wait_registered(self, timeout_s: float) -> Registration:
        """Return the first binding of a keeper that insists, or raise what has prevented it."""
        until = self._group.clock.monotonic() + timeout_s
        while not self._first.done():
            if (task := self._task) is None:
                raise Stopped("the name was unregistered, or its process is stopping")
            left_s = until - self._group.clock.monotonic()
            ends: list[asyncio.Future[Any]] = [self._first, task]
            done, _ = await asyncio.wait(ends, timeout=left_s, return_when="FIRST_COMPLETED")
            if not done or (task.done() and not task.cancelled()):
                raise self._obstacle
        return self._first.result()

    # --- the health check -------------------------------------------------------------------------

    def monitor(self, name: str, check: Check, failures: int, successes: int) -> None:
        """Bind the names after `successes` passes in a row, until `failures` failures in a row."""
        self._is_healthy = False
        self._monitor = self._leases.keepers.spawn(
            self._run_checks(name, check, failures, successes)
        )

    async def _run_checks(self, name: str, check: Check, failures: int, successes: int) -> None:
        call_context.set(None)  # the task outlives the turn or step that started it
        seconds = self._group.seconds(None)
        contrary = 0
        while True:
            checking = self._leases.keepers.spawn(_why_failed(check))
            try:
                await asyncio.wait([checking], timeout=seconds)
                why = checking.result() if checking.done() else f"took more than {seconds:g} s"
            finally:
                checking.cancel()
            if why:
                self._obstacle = Timeout(f"the health check of the name {name!r} {why}")
            contrary = contrary + 1 if self._is_healthy == bool(why) else 0
            if not why and 0 < contrary < successes:
                passed = f"has passed only {contrary} of {successes} times"
                self._obstacle = Timeout(f"the health check of the name {name!r} {passed}")
            if why and self._is_healthy and not checking.done():
                # A check that hangs in a thread is not repeated, so its time counts as failures.
                await asyncio.wait([checking], timeout=(failures - contrary) * HEALTH_CHECK_S)
                contrary = contrary if checking.done() else failures
            if contrary >= (failures if why else successes):
                contrary = 0
                self._is_healthy = not why
                if why:
                    log.warning("%s, so the name is not listed until it passes", self._obstacle)
                self._restart()
            await asyncio.wait([checking])  # such checks must not pile up
            await asyncio.sleep(HEALTH_CHECK_S)

    # --- the background task ----------------------------------------------------------------------

    def _restart(self, why_lost: str = "") -> None:
        """Replace the task by one that begins with a check of all names."""
        if why_lost != STOPPED:
            if self._task is not None:
                self._task.cancel()
            self._watched_prefix = ""  # the new task covers the names that are added until it runs
            self._task = self._leases.keepers.spawn(self._keep())
            self._task.add_done_callback(self._on_task_ended)

    def _on_task_ended(self, task: asyncio.Task[None]) -> None:
        if task is self._task:
            self.close()

    async def _keep(self) -> None:
        call_context.set(None)  # the task outlives the turn or step that started it
        what = f"the registration of the name {min(self.names, default='')!r:.60}"
        try:
            while True:
                try:
                    await self._check_and_watch(what)
                except QuorateError as error:
                    self._obstacle = error
                    is_transient = isinstance(error, Unavailable | LeaseExpired | Compacted)
                    is_awaited = self._insists and not self._first.done()
                    if self._group.stopped or (is_awaited and not is_transient):
                        return
                    self._group.error_log.ended(what, error)
                    await asyncio.sleep(RETRY_S)
        finally:
            self._group.error_log.succeeded(what)

    async def _check_and_watch(self, what: str) -> None:
        """Check all names, and then each one that changes."""
        if not self.names:
            self._watched_prefix = None
            await self._group.own_loop.create_future()
        self._watched_prefix = common_prefix(self.names)
        changes = self._group.watch("name", self._watched_prefix, None, None)
        names: Collection[str] = self.names
        while names:
            try:
                await self._check_all([*names])
                self._group.error_log.succeeded(what)
            except NameTaken as error:
                self._obstacle = error
                self._group.error_log.failed(what, error, every_s=self._leases.session_ttl_s)
            names = ()
            with suppress(TimeoutError):
                # A name that stays taken is reported again.
                async with asyncio.timeout(self._leases.session_ttl_s if self._insists else None):
                    while self.names and not names:
                        names = self._changed(await changes.take_page())

    def _changed(self, events: list[Event]) -> set[str]:
        known = ((event, self.names.get(event.key)) for event in events)
        return {
            event.key for event, kept in known if kept and event.revision > kept.binding.revision
        }

    async def _check_all(self, names: list[str]) -> None:
        for batch in batched(names, CHECKED_NAMES_MAX, strict=False):
            for error in await asyncio.gather(*map(self._check, batch), return_exceptions=True):
                if error is not None:
                    raise error

    async def _check(self, name: str) -> None:
        """Adopt, restore or give up a name's binding. Raises `NameTaken` if the keeper insists."""
        lease = await self.lease(None)
        kept = self.names.get(name)
        binding = await self._group.read("linearizable", None, Machine.name, name)
        if kept is None or self.names.get(name) is not kept:
            return
        is_bound = binding is not None and binding.lease == lease.id
        if binding is not None and is_bound:
            kept.binding = binding  # so that `update_meta` outlasts this binding
        elif kept.is_wanted and self._is_healthy:
            is_bound = await self._bind(kept, lease)
        is_withdrawn = kept.is_wanted and not self._is_healthy
        if is_withdrawn:
            kept.binding = kept.binding._replace(lease=0)  # so that it does not count as lost
        elif is_bound and kept.is_wanted:
            kept.first_epoch = kept.first_epoch or kept.binding.epoch
            resolve(self._first, kept.binding)
            return
        if is_bound:
            await self._propose(commands.name_unregister(name, kept.binding.epoch), None)
        if not is_withdrawn and self.names.get(name) is kept:
            del self.names[name]

    async def _bind(self, kept: KeptName, lease: Lease) -> bool:
        """Register a name that is not on the lease. Return False if it must be given up."""
        name, _, _, value, meta, last_lease = kept.binding
        if not await self._leases.keep(lease.id, self._group.seconds(None)):
            self._leases.on_gone([lease.id])  # a client would learn this only from a renewal
            raise LeaseExpired(f"the lease of the name {name!r} has expired")
        if last_lease == lease.id and not self._insists:  # someone has removed or replaced it
            return False
        if last_lease:
            log.warning("the name %r was lost, and is registered again if it is free", name)
            kept.binding = kept.binding._replace(lease=0)
        elif not kept.first_epoch:
            await self.remove_predecessor(name, None)
        answer = await self._propose(commands.name_register(name, value, meta, lease.id), None)
        if results.failure_code(answer) == "name_taken" and not self._insists:
            log.warning("the name %r has a new holder, and is not registered again", name)
            return False
        kept.binding = Registration(*results.raise_for(answer, f"register {name!r}")[2])
        return True

    async def _propose(self, command: commands.Command, timeout: float | None) -> Any:
        size_bytes = sum(len(part) for part in command if isinstance(part, str | bytes))
        return (await self._group.propose(command, size_bytes + COMMAND_OVERHEAD_BYTES, timeout))[2]


async def _why_failed(check: Check) -> str:
    """Run a health check, and return "" if it passes."""
    try:
        result = await check()
        return "" if result is None or result else f"returned {result!r:.60}"
    except (Exception, SystemExit, asyncio.CancelledError) as error:
        return f"raised {error!r:.200}"
