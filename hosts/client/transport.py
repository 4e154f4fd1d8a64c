"""Carries a client's Raft commands and reads, for keys, names, leases, locks and elections.

A client tracks its leases by its own clock, as a host does, so they do not depend on any one host.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from typing import Any, Unpack, cast

from quorate.core.calls.background_calls import call_context, resend
from quorate.core.errors import QuorateError, UsageError
from quorate.core.group.fenced_commands import is_fenced, is_repeatable
from quorate.core.group.idempotency import IdempotentProposer, WriteKeywords
from quorate.core.group.large_values import LargeValueTransfer
from quorate.core.group.request_id_release import FORGET_TIMEOUT_S
from quorate.core.group.submitter import Applied
from quorate.core.group.transport import ID_BITS, check_timeout
from quorate.core.group.wait_queue import ClaimId, ClaimLease
from quorate.core.group.watch import Watch
from quorate.core.machine import commands
from quorate.core.machine.machine import Machine
from quorate.core.machine.records import ElectionRecord
from quorate.core.machine.watches import Space
from quorate.core.system.clock import Clock, Scheduler, SystemClock
from quorate.core.system.fence import current_fence, refuse_if_lost
from quorate.core.telemetry.error_logging import (
    CLIENT_ERRORS_MAX,
    CLIENT_REPORT_S,
    FailureLog,
    PersistentErrors,
)
from quorate.hosts.client.connection import FENCED, ClusterLink, log
from quorate.hosts.client.subscriptions import RemoteStream, wait_for


class RemoteTransport:
    """The `GroupTransport` of a client."""

    def __init__(self, link: ClusterLink) -> None:
        self.link = link
        self.clock: Clock = SystemClock()
        self.scheduler = cast(Scheduler, link.loop)
        self.rng = link.rng
        self.own_loop = link.own_loop
        self.once = IdempotentProposer(self, self._forget)
        self.error_log = PersistentErrors(self.clock.monotonic, lambda: True)
        self.error_log.report = self._on_lasting_error
        self._reporting: asyncio.Task[None] | None = None
        self.failures = FailureLog(self.scheduler)
        self.waiting_updates: dict[Any, Any] = {}
        self.large = LargeValueTransfer(self)

    def _on_lasting_error(self, text: str) -> None:
        log.warning("%s", text)
        if not self.link.closed and (self._reporting is None or self._reporting.done()):
            self._reporting = self.link.spawn(self._report_errors())

    async def _report_errors(self) -> None:
        """Keep the current host informed of this client's lasting errors, for its health."""
        while errors := self.error_log.current()[:CLIENT_ERRORS_MAX]:
            rows = [(one["what"], one["error"], one["for_s"]) for one in errors]
            with suppress(QuorateError):  # the error is in the log, and the next round repeats it
                await self.link.read("group.lasting_errors", CLIENT_REPORT_S, rows)
            await asyncio.sleep(CLIENT_REPORT_S)

    @property
    def leader(self) -> str | None:
        """The connected host, which forwards requests to the leader."""
        return None if self.link.connection is None else self.link.connection.host_id

    @property
    def stopped(self) -> bool:
        return self.link.closed

    @property
    def applied_index(self) -> int:
        return 0 if self.link.connection is None else self.link.connection.applied_index

    @property
    def group_changes(self) -> int:
        return self.link.group_changes

    def group_id(self) -> str:
        return self.link.group_id()

    def new_id(self) -> int:
        return self.rng.getrandbits(ID_BITS) or 1

    def seconds(self, timeout: float | None) -> float:
        return self.link.timeout_s if timeout is None else check_timeout(timeout)

    def ask(self, name: str, timeout: float | None, *args: Any) -> Awaitable[Any]:
        """Send a request that changes nothing, with a caller's timeout or the default."""
        return self.link.read(name, self.seconds(timeout), *args)

    async def read_time_ms(self, timeout: float | None) -> int:
        """Return the cluster time."""
        return await self.ask("group.time", timeout)

    async def ttl_start_ms(self, timeout: float | None) -> int:
        """Return 0, which the host replaces by its time."""
        return 0

    async def propose(
        self, command: commands.Command, size_bytes: int, timeout: float | None
    ) -> Applied:
        if call_context.get():
            return await resend(self.propose, command, size_bytes, timeout=timeout)
        commands.validate(command)
        if current_fence.get() is not None and is_fenced(command) and not is_repeatable(command):
            refuse_if_lost(self)
        return await self.link.change("group.propose", self.seconds(timeout), command)

    def read[*Ts, T](
        self, level: str, timeout: float | None, query: Callable[[Machine, *Ts], T], *args: *Ts
    ) -> Coroutine[Any, Any, T]:
        return self.link.read("group.read", self.seconds(timeout), level, query.__name__, args)

    def watch(self, space: Space, prefix: str, namespace: str | None, first: int | None) -> Watch:
        return RemoteWatch(self, space, prefix, namespace=namespace, first=first)

    async def renew(self, leader: str, leases: list[int], timeout_s: float) -> Any:
        return await self.link.read("leases.renew", timeout_s, leases)

    async def wait_granted(self, place: ClaimId, lease: ClaimLease) -> int | None:
        waiting = asyncio.ensure_future(wait_for(self.link, "group.granted", *place))

        def on_lost(why: str) -> None:
            waiting.cancel()

        lease.when_lost(on_lost)
        try:
            await asyncio.wait([waiting])
            return None if waiting.cancelled() else waiting.result()
        finally:
            lease.no_longer(on_lost)
            waiting.cancel()

    async def wait_elected(
        self, name: str, seen: tuple[int, bytes] | None
    ) -> ElectionRecord | None:
        return await wait_for(self.link, "group.elected", name, seen, self.link.revision)

    async def write(self, name: str, *args: Any, **change: Unpack[WriteKeywords]) -> Any:
        """Call a mutating method on the host.

        The client makes the retries under one request ID, so that they can continue on another
        host.
        """
        if unknown := change.keys() - WriteKeywords.__annotations__:
            raise UsageError(f"{name}: there is no option {min(unknown)!r}")
        if name.startswith(FENCED) and not change.get("request_id"):
            refuse_if_lost(self)
        named = change["request_id"] = self.once.name(change.get("request_id"), change.get("retry"))
        self.once.tracker.add_record(named, self._forget, named)
        return await self.once.again(
            lambda left_s: self.link.change(name, left_s, named, *args), **change
        )

    def release(self, names: list[str]) -> None:
        """Have the host call `RequestTracker.release` soon."""
        for name in names:
            self.once.tracker.forget_soon(self._forget, name)

    def _forget(self, records: list[bytes | str]) -> None:
        """Release request keys and IDs. Nobody awaits the answer, since they also expire."""
        self.link.send(self.link.make("group.forget", FORGET_TIMEOUT_S), (records,))


class RemoteWatch(Watch):
    """A watch that reads from a host.

    By default it starts at the newest revision the client knows.
    """

    def __init__(
        self,
        transport: RemoteTransport,
        space: Space,
        prefix: str,
        *,
        namespace: str | None,
        first: int | None,
    ) -> None:
        link, self._large = transport.link, transport.large
        self._begin(space, prefix, first, link.revision)
        self._pages: RemoteStream = RemoteStream(
            link, "group.watch", space, prefix, namespace, cursor=self._next
        )

    async def _fill(self) -> None:
        self._page = await anext(self._pages)
        self._at, self._next = 0, self._pages.cursor
