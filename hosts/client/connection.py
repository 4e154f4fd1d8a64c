"""Maintains a client's connection to one host at a time, and fails over to another.

Invariants:
- Calls are sent in the order in which they were made, on the connection that is current then.
  They wait here while the host has no room. Only a wait for a result lets later calls pass.
- This module resends a call only if it is read-only or certainly had no effect.
- A host that is leaving keeps its connection until it has answered the calls that it received.
"""

import asyncio
import logging
import math
from collections import OrderedDict
from collections.abc import Callable, Coroutine
from contextlib import suppress
from contextvars import Context
from types import SimpleNamespace
from typing import Any, Final, cast

from quorate.core.calls.admission import Admission, LineStatistics
from quorate.core.calls.retry import backoff_s
from quorate.core.errors import (
    ConfigError,
    LockLost,
    NotCommitted,
    Overloaded,
    QuorateError,
    RemovedFromCluster,
    Stopped,
    Timeout,
    Unavailable,
    Unsupported,
    UsageError,
)
from quorate.core.group import fingerprints
from quorate.core.group.deadlines import Deadlines
from quorate.core.group.fenced_commands import is_fenced
from quorate.core.group.loop_guard import LoopGuard
from quorate.core.group.transport import TIMEOUT_MAX_S
from quorate.core.system.clock import Clock, Scheduler, fresh_random
from quorate.core.system.fence import current_fence
from quorate.core.system.forks import keep_loop_from_children, tell_children
from quorate.core.system.tasks import cancel_and_wait, start_task
from quorate.core.telemetry import tracing
from quorate.core.values import codec, typed
from quorate.hosts.client import frames
from quorate.hosts.client.admission import ticket_of
from quorate.hosts.client.dial import Connection, Dialler, identity_of
from quorate.hosts.client.pending_call import PendingCall
from quorate.hosts.client.values import pack, unpack

log = logging.getLogger("quorate.client")

NEW_GROUP: Final = "the cluster was restored, recovered or wiped"
PULSE_S: Final = 0.5
IDLE_PULSE_S: Final = 15.0
"""How often an idle client that receives heartbeats shows its host that it is still there."""
SHORT_LEASE_RATIO: Final = 3
"""A lease with a TTL below this multiple of `silence` could expire before its renewal reveals a
one-way fault, so its holder keeps sending pulses."""
CUT_OFF_PULSES: Final = 3
"""A client looks for another host after this many pulses in which its host could not serve."""
AGAIN_S: Final = 0.1
AGAIN_MAX_S: Final = 1.0
GATHER_TURNS_MAX: Final = 4
"""While calls are open, a message waits for this many turns of the loop, if each adds a call."""
READS_AT_ONCE: Final = 32
"""A burst of reads is answered in parts, so that the host serves one while the client handles the
next. One with a write is not: a part would cost a commit, and a pause could lose an outcome."""
ORDER_S: Final = 0.5
"""New calls wait this long for the changes that a leaving host has not answered yet."""
LEADER_S: Final = 2.0
"""How often a client that prefers the leader asks which host that is."""
TRACED: Final = ("agents.", "runs.")
"""Prefixes of the calls that carry a trace context, because they send or store a message."""
FINGERPRINTED: Final = ("group.", "jobs.")
"""Prefixes of the calls whose fingerprint the client computes. For others, the host does."""
VITAL: Final = ("pulse", "leases.renew")
"""Calls that bypass the limits and the send queue, so that a busy client keeps its leases."""
FENCED: Final = (
    *("store.change", "topic.publish", "runs.start", "api."),
    *("jobs.put", "jobs.retry", "jobs.cancel", "jobs.purge"),
)
"""Prefixes of the calls that carry their caller's fence, apart from `group.propose`."""
WAIT_RATIOS: Final = {"group.granted": 0.95, "jobs.ended": 0.9, "run.answer": 0.9}
"""How much of the host's room may be in use when a wait is sent. The rest is for the calls that end
the waits. The work behind a result may need a lock, so waits for locks get more."""


def _takes_fence(name: str, args: tuple[Any, ...]) -> bool:
    return is_fenced(args[0]) if name == frames.PROPOSE else name.startswith(FENCED)


def _context_of(call: PendingCall) -> bytes:
    """Encode the caller's trace and attempt, as far as the host needs them."""
    carried = tracing.capture() if call.name.startswith(TRACED) else None
    if call.changes and not call.name.startswith(FINGERPRINTED):
        caller = fingerprints.caller() if call.caller is None else call.caller
        if caller != fingerprints.UNKNOWN_CALLER:
            carried = {**(carried or {}), fingerprints.CALLER: caller}
    return codec.dumps(carried) if carried else b""


class ClusterLink:
    """A client's connection to the cluster. `timeout_s` is the default timeout of calls."""

    def __init__(self, dialler: Dialler, timeout_s: float, prefer_leader: bool = False) -> None:
        self._dialler, self._prefer_leader = dialler, prefer_leader
        self.timeout_s = timeout_s
        self.fresh_since = 0.0
        """When the last answered pulse was sent. Later answers left the host after that."""
        self.loop = asyncio.get_running_loop()
        self.own_loop = LoopGuard(self.loop, "this client")
        self.rng = fresh_random()
        loop_clock = cast(Clock, SimpleNamespace(monotonic=self.loop.time))
        self.deadlines = Deadlines(loop_clock, cast(Scheduler, self.loop))
        self.connection: Connection | None = None
        self.host_release = ""
        """The release of the host of the latest connection."""
        self.last_error = ""
        """Why there is no connection."""
        self.revision = 0
        """The newest revision that any host has reported."""
        self.closed = self.forked = False
        self.on_connected: Callable[[], object] = lambda: None
        self.group_changes = 0
        """How often the cluster was found to be restored, recovered or wiped."""
        self.first_revision = 0
        """The revision at which the most recently found group began."""
        self.on_new_group: Callable[[], object] = lambda: None
        self.holds_lease_under: Callable[[float], bool] = lambda ttl_s: False
        self._open: dict[int, PendingCall] = {}
        self._open_bytes = self._number = self._connections = 0
        self._unsent: OrderedDict[int, bytes] = OrderedDict()
        queues = {ratio: OrderedDict[int, bytes]() for ratio in WAIT_RATIOS.values()}
        self._deferred = {name: queues[ratio] for name, ratio in WAIT_RATIOS.items()}
        """The waits that have left `_unsent` until there is room. Equal ratios share a queue."""
        self._sent_bytes = 0
        self._is_full = False
        """Whether the unsent calls wait for room on the host."""
        self._backlog = Admission("the connection of this client", LineStatistics())
        self._sent_at = 0.0
        self._sent_on: dict[int, Connection] = {}
        self._to_send = asyncio.Event()
        self._tasks: set[asyncio.Task[Any]] = set()
        keep_loop_from_children(self.loop)
        tell_children(self.on_forked)

    # --- calls ------------------------------------------------------------------------------------

    async def change(self, name: str, timeout_s: float, *args: Any) -> Any:
        """Make a call that takes effect at most once, and return its answer."""
        fence = current_fence.get()
        if fence is None or not _takes_fence(name, args) or not (fence := fence.begin(self)):
            return await self._call(name, timeout_s, args, changes=True)
        if fence.releasing is not None:
            return await self.change(name, await fence.wait_released(timeout_s), *args)
        try:
            return await self._call(name, timeout_s, args, changes=True, fence=fence.claims)
        except LockLost as error:
            named = fence.on_refused()  # the host does not know why the lock was lost
            named.outcome = error.outcome
            raise named from None
        finally:
            fence.end()

    def group_id(self) -> str:
        """Return the ID of the cluster's group, or "" if no host has reported one yet."""
        return self._dialler.group

    def read(self, name: str, timeout_s: float, *args: Any) -> Coroutine[Any, Any, Any]:
        """Make a read-only call, and retry it on other hosts until the deadline."""
        return self._call(name, timeout_s, args, changes=False)

    async def _call(
        self,
        name: str,
        timeout_s: float,
        args: tuple[Any, ...],
        *,
        changes: bool,
        fence: bytes = b"",
    ) -> Any:
        until = self.loop.time() + timeout_s
        while True:
            exchange = self.make(name, timeout_s, changes=changes)
            exchange.fence = fence
            self.send(exchange, args)
            try:
                return await exchange.answer
            except RemovedFromCluster:  # it had no effect, and `_receive_frames` has left that host
                if self.loop.time() + AGAIN_S >= until or not self._dialler.has_alternatives:
                    raise
                await asyncio.sleep(AGAIN_S)
            except Overloaded as refusal:  # a read waits until the host has room for its reply
                wait_s = refusal.retry_after or timeout_s
                if changes or isinstance(refusal, Timeout) or self.loop.time() + wait_s >= until:
                    raise
                await asyncio.sleep(wait_s)
            except NotCommitted:
                if changes or not exchange.lost or self.loop.time() >= until:
                    raise
            finally:
                if not exchange.is_over:
                    exchange.cancel()
            timeout_s = until - self.loop.time()

    def make(
        self, name: str, timeout_s: float, *, changes: bool = False, lasts: bool = False
    ) -> PendingCall:
        """Create a call to pass to `send`. Raises the errors of `check`."""
        self.check()
        self._number += 1
        made = self._open[self._number] = PendingCall(
            self, self._number, name, timeout_s=timeout_s, changes=changes, lasts=lasts
        )
        return made

    def send(self, exchange: PendingCall, args: tuple[Any, ...]) -> PendingCall:
        """Queue a call for sending. A `UsageError` is raised and also ends the call."""
        vital = exchange.name in VITAL
        is_untagged = exchange.name in frames.UNTAGGED_CALLS
        try:
            body = pack(args, exchange.what, is_untagged=is_untagged)
            if not is_untagged:
                exchange.carried = _context_of(exchange)
        except QuorateError as error:
            exchange.fail(error)
            raise
        if exchange.id not in self._open:
            return exchange
        exchange.size_bytes = len(body)
        self._open_bytes += len(body)
        if (
            self._unsent
            and not vital
            and (refusal := self._backlog.on_arrival(ticket_of(exchange)))
        ):
            exchange.refuse(refusal)
        else:
            self._unsent[exchange.id] = body
            if vital:
                self._unsent.move_to_end(exchange.id, last=False)
            self._to_send.set()
        return exchange

    def note(self, frame: frames.Request) -> None:
        """Queue a control frame for a call that was already sent."""
        if (connection := self._sent_on.get(frame.id)) is not None:
            connection.notes.append(frame)
            self._to_send.set()

    def await_report(
        self, call: PendingCall, on_end: Callable[[str | frames.PassedTell], object]
    ) -> None:
        """Follow the tell of a call that is being answered: see `Connection.tells`."""
        connection = self._sent_on[call.id]
        connection.tells[call.id] = on_end
        connection.tells_ended.clear()

    def unsent_error(self, call: PendingCall) -> QuorateError:
        """Return the error for a call that has not been sent by its deadline."""
        is_busy = self._is_full or self._sent_at > call.made_at
        if is_busy and call.id not in self._deferred.get(call.name, ()) and not self.last_error:
            return self._backlog.on_expired(ticket_of(call), self.loop.time())
        return Timeout(f"{call.what} was not sent: {self.last_error or 'the deadline passed'}")

    def forget(self, id_: int) -> None:
        """Remove a call that has ended."""
        exchange = self._open.pop(id_)
        self._open_bytes -= exchange.size_bytes
        self._unsent.pop(id_, None)
        if self._unsent and exchange.sent:
            self._backlog.on_finish(ticket_of(exchange), exchange.sent_at, self.loop.time())
        if waits := self._deferred.get(exchange.name):
            waits.pop(id_, None)
        if self._sent_on.pop(id_, None) is not None:
            self._sent_bytes -= exchange.size_bytes
        if self._is_full or any(self._deferred.values()):
            self._to_send.set()

    def check(self) -> None:
        """Raise `Stopped` if closed, or `UsageError` on another loop or after a fork."""
        if self.forked:
            raise UsageError(
                "this client belongs to the process that forked: call quorate.connect() again in "
                "the child"
            )
        if self.closed:
            raise Stopped("the client is closed")
        self.own_loop.check()

    def on_forked(self) -> None:
        """See `forks.Owner`."""
        self.forked = True

    def spawn(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """Start a task that is cancelled when the link closes."""
        task = start_task(self.loop, work, name="quorate client", context=Context())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    # --- connections ------------------------------------------------------------------------------

    async def open(self) -> None:
        """Connect to a host. Raises `ConfigError`, or `NotCommitted` if none answers in time."""
        connection = await self._find(self.loop.time() + self.timeout_s, Unavailable)
        self._become_connected(connection)
        self.spawn(self._keep(connection))

    async def _find(self, until: float, patient: type[QuorateError]) -> Connection:
        failures = 0
        while True:
            try:
                return await self._dialler.find(self.revision)
            except patient as error:
                self.last_error, failures = str(error), failures + 1
                if self.loop.time() + backoff_s(failures, AGAIN_S, AGAIN_MAX_S) >= until:
                    raise
            if self._dialler.refusals.have_lasted(self.loop.time()):
                for exchange in [call for call in self._open.values() if not call.sent]:
                    exchange.fail(ConfigError(f"{exchange.what} was not sent: {self.last_error}"))
            await asyncio.sleep(backoff_s(failures, AGAIN_S, AGAIN_MAX_S, self.rng.random()))

    def _become_connected(self, connection: Connection) -> None:
        self.connection, self.last_error = connection, ""
        self.host_release = connection.release
        if connection.is_new_group:
            self._change_group(connection)
        self.revision = max(self.revision, connection.revision)
        self._connections += 1
        log.info("connected to host %r at %s", connection.host_id, connection.address)
        self.on_connected()

    def _change_group(self, connection: Connection) -> None:
        """Forget the old group before anything is sent to the new one."""
        log.warning(
            "host %r belongs to a new group: %s. Watches raise Compacted, and leases, locks and "
            "leaderships of this client are lost",
            *(connection.host_id, NEW_GROUP),
        )
        self.group_changes += 1
        self.revision, self.first_revision = 0, connection.identity.first_revision
        for exchange in [call for call in self._open.values() if call.is_waiting]:
            exchange.break_off(NEW_GROUP)  # it may carry a cursor of the old group
        self.on_new_group()

    def _calls_on(self, connection: Connection) -> list[PendingCall]:
        return [self._open[id_] for id_, carrier in self._sent_on.items() if carrier is connection]

    async def _keep(self, present: Connection) -> None:
        while True:
            better = await self._use(present)
            if better is None:  # jitter, because all clients of that host reconnect at once
                await asyncio.sleep(AGAIN_S * self.rng.random())
            present = better or await self._find(math.inf, QuorateError)
            self._become_connected(present)

    async def _use(self, present: Connection) -> Connection | None:
        """Carry calls until the host leaves or is lost. Return a better host, if one was found."""
        carrying = [
            self.spawn(self._receive_frames(present)),
            self.spawn(self._send_frames(present)),
        ]
        watching = [
            self.spawn(self._confirm_silence(present)),
            self.spawn(present.leaving.wait()),
            self.spawn(self._feel(present)),
        ]
        if self._prefer_leader:
            watching.insert(0, self.spawn(self._follow_leader(present)))
        await asyncio.wait([*carrying, *watching], return_when=asyncio.FIRST_COMPLETED)
        if present.leaving.is_set() and not watching[-1].done():
            for task in watching:
                task.cancel()
            await self._leave(present, carrying)
            return present.successor
        ends = await cancel_and_wait([*carrying, *watching])
        unable = "it reaches no majority, or cannot keep up with it"
        why = next((end for end in ends if isinstance(end, Exception)), unable)
        self.connection, self.last_error = None, f"host {present.host_id!r} was lost: {why}"
        log.info("%s", self.last_error)
        await self._hang_up(present, self.last_error)
        return ends[-1] if isinstance(ends[-1], Connection) else present.successor

    async def _confirm_silence(self, present: Connection) -> None:
        """Raise before `silence` has passed, if another host confirms that this one is gone."""
        while True:
            await present.silent.wait()
            if successor := await self._dialler.replace_if_lost(present, self.revision):
                present.successor = successor
                raise ConnectionError(f"it is silent, also towards host {successor.host_id!r}")
            await asyncio.sleep(AGAIN_S)

    async def _follow_leader(self, present: Connection) -> None:
        """Connect to the leader when another host leads, and then leave `present` in order."""
        has_warned = False
        while True:
            try:
                address = (await self.read("group.leader", LEADER_S)).rpartition("://")[2]
                # Hosts on different machines may announce the same address, such as 127.0.0.1.
                if address not in ("", str(present.address)):
                    find = self._dialler.find(self.revision, or_cut_off=False, only=address)
                    present.successor = await find
                    return present.leaving.set()
            except QuorateError as error:
                if not has_warned and not self.closed:
                    log.warning("prefer_leader: staying with host %r: %s", present.host_id, error)
                has_warned = True
            await asyncio.sleep(LEADER_S)

    async def _leave(self, old: Connection, carrying: list[asyncio.Task[Any]]) -> None:
        """Take reads and waits back from a host that is leaving, and let it answer the changes."""
        self.connection, self.last_error = None, f"host {old.host_id!r} is leaving"
        log.info("%s", self.last_error)
        calls = self._calls_on(old)
        for exchange in calls:
            if not exchange.changes:
                exchange.recall()
        self.spawn(self._finish(old, carrying))
        if changes := [call.over for call in calls if call.changes]:
            await asyncio.wait(changes, timeout=ORDER_S)

    async def _finish(self, old: Connection, carrying: list[asyncio.Task[Any]]) -> None:
        if self._calls_on(old) or old.tells:
            lasting = self._while_it_answers(old) if old.successor else self._during_grace(old)
            carrying = [*carrying, self.spawn(self._until_answered(old)), self.spawn(lasting)]
            await asyncio.wait(carrying, return_when=asyncio.FIRST_COMPLETED)
        await cancel_and_wait(carrying)
        await self._hang_up(old, f"host {old.host_id!r} left before it answered")

    async def _until_answered(self, old: Connection) -> None:
        if calls := [call.over for call in self._calls_on(old)]:
            await asyncio.wait(calls)
        if old.tells:
            await old.tells_ended.wait()

    async def _during_grace(self, old: Connection) -> None:
        await asyncio.sleep(old.grace_s + self._dialler.silence_s)
        if old.grace_s and old.tells:  # the host's agents get longer to finish than its calls
            await self._while_it_answers(old)

    async def _while_it_answers(self, old: Connection) -> None:
        """Keep a connection open for its remaining calls, and return if its host falls silent."""
        heard = -1
        while heard != old.frames_heard:
            heard = old.frames_heard
            await old.send([frames.Request(frames.CALL, 0, 0, "pulse", pack((0,), "a pulse"))])
            await asyncio.sleep(self._dialler.silence_s)

    async def _hang_up(self, connection: Connection, why: str) -> None:
        connection.end_tells(list(connection.tells), why)
        for exchange in self._calls_on(connection):
            exchange.break_off(why)
        await connection.close()

    async def _receive_frames(self, connection: Connection) -> None:
        while True:
            replies = await connection.receive()
            self.revision = max(self.revision, connection.revision)
            cuts = ()
            if len(replies) > READS_AT_ONCE and not any(
                call.changes for reply in replies if (call := self._open.get(reply.id))
            ):
                cuts = range(READS_AT_ONCE, len(replies) - READS_AT_ONCE // 2, READS_AT_ONCE)
            for at, reply in enumerate(replies):
                if at in cuts:
                    await asyncio.sleep(0)  # the callers so far make their next calls
                    await asyncio.sleep(0)  # and those are sent
                if (exchange := self._open.get(reply.id)) is not None:
                    exchange.on_reply(reply, connection.explain)
                elif reply.kind == frames.TOLD:
                    reports = list[int | tuple[int, int]]
                    connection.end_tells(typed.read(unpack(reply.body), reports, "ended tells"))
                is_removed = reply.kind == frames.ERROR and isinstance(
                    unpack(reply.body), RemovedFromCluster
                )
                if is_removed and self._dialler.has_alternatives:
                    connection.leaving.set()

    def _take_next(self, connection: Connection) -> tuple[int, bytes] | None:
        """Remove and return the ID and body of the next call, if the host has room for it."""
        while self._unsent:
            exchange = self._open[next(iter(self._unsent))]
            self._is_full = (
                len(self._sent_on) >= connection.calls_max
                or self._sent_bytes + exchange.size_bytes > frames.CALLS_BYTES_MAX
            )
            if self._is_full and exchange.name not in VITAL:
                return None
            body = self._unsent.pop(exchange.id)
            waits = self._deferred.get(exchange.name)
            if waits is None or (not waits and self._has_room(connection, exchange.name)):
                return exchange.id, body
            waits[exchange.id] = body
        self._is_full = False
        for name, waits in self._deferred.items():
            if waits and self._has_room(connection, name):
                return waits.popitem(last=False)
        return None

    def _has_room(self, connection: Connection, wait: str) -> bool:
        return len(self._sent_on) < WAIT_RATIOS[wait] * connection.calls_max

    async def _send_frames(self, connection: Connection) -> None:
        while True:
            if batch := self._take_batch(connection):
                await connection.send(batch)
                continue
            if self._backlog.late_flows and not self._unsent:
                self._backlog.on_empty(self.loop.time())
            self._to_send.clear()
            await self._to_send.wait()
            # Callers that one message has answered can take a few turns to make their next calls.
            for _ in range(GATHER_TURNS_MAX if self._sent_on else 0):
                before = self._number
                await asyncio.sleep(0)
                if self._number == before:
                    break

    def _take_batch(self, connection: Connection) -> list[frames.Request]:
        """Return the frames of the next message. Their calls then count as sent."""
        batch: list[frames.Request] = []
        size_bytes = 0
        while len(batch) < frames.BATCH_FRAMES_MAX and size_bytes < frames.BATCH_BYTES:
            if connection.notes:
                batch.append(connection.notes.popleft())
            elif connection.leaving.is_set() or not (call := self._take_next(connection)):
                break
            elif frame := self._start(connection, *call):
                batch.append(frame)
                size_bytes += len(frame.body) + len(frame.carried) + len(frame.fence)
        return batch

    def _start(self, connection: Connection, id_: int, body: bytes) -> frames.Request | None:
        """Mark a call as sent and return its frame, or fail a call that must not be sent."""
        exchange, now = self._open[id_], self.loop.time()
        if exchange.name not in connection.calls:
            return exchange.fail(connection.explain(Unsupported(f"{exchange.what} was not sent")))
        # The shared timer is coarse. A timeout of 0 still gets one try, as on a host.
        if exchange.until <= now and exchange.until != exchange.made_at:
            return exchange.fail(self.unsent_error(exchange))
        self._sent_at = exchange.sent_at = now
        if self._backlog.late_flows and (
            refusal := self._backlog.on_start(ticket_of(exchange), now)
        ):
            return exchange.fail(refusal)
        exchange.on_sent()
        self._sent_on[id_] = connection
        self._sent_bytes += len(body)
        left_ms = int(1000 * min(max(0, exchange.until - now), TIMEOUT_MAX_S))
        return frames.Request(
            frames.CALL, id_, left_ms, exchange.name, body, exchange.carried, exchange.fence
        )

    async def _feel(self, connection: Connection) -> Connection:
        """Send pulses, and return a connection to a better host if this one loses its majority.

        Raises an error if the host is silent or out of service. Silence is counted in pulses, so
        that a stall of the client's own loop is not blamed on the host.
        """
        cut_off, checked = 0, connection.frames_sent
        while True:
            await self._wait_for_pulse(connection, checked)
            checked, sent_at = connection.frames_sent + 1, self.loop.time()
            pulse = self.send(self.make("pulse", TIMEOUT_MAX_S), (0,))
            silent_s = 0.0
            while not pulse.over.done():
                if silent_s >= self._dialler.silence_s:
                    raise ConnectionError(f"it did not respond for {silent_s:g} s")
                heard = connection.frames_heard
                await asyncio.wait([pulse.over], timeout=PULSE_S)
                silent_s = silent_s + PULSE_S if heard == connection.frames_heard else 0.0
                if silent_s:
                    connection.silent.set()
            with suppress(Overloaded):
                connection.on_pulse(pulse.answer.result())
                self.fresh_since = sent_at
            if not self._dialler.group:
                with suppress(Unavailable):  # the host had no group when the client connected
                    identity = identity_of(await self.read("group.identity", PULSE_S, 0))
                    self._dialler.group = identity.group
            cut_off = 0 if connection.serves else cut_off + 1
            if cut_off >= CUT_OFF_PULSES:
                cut_off = 0
                with suppress(QuorateError):
                    return await self._dialler.find(self.revision, or_cut_off=False)

    async def _wait_for_pulse(self, connection: Connection, checked: int) -> None:
        """Return when the next pulse is due. Heartbeats postpone it while this client is idle.

        `checked` is the number of frames that the host is known to have received.
        """
        until = self.loop.time() + IDLE_PULSE_S
        await asyncio.sleep(PULSE_S)
        short_s = SHORT_LEASE_RATIO * self._dialler.silence_s
        while connection.serves and self._dialler.group and not self.holds_lease_under(short_s):
            left_s = min(until, connection.heartbeat_at + PULSE_S) - self.loop.time()
            if left_s <= 0 or self._open or connection.frames_sent != checked:
                return
            await asyncio.sleep(left_s)

    async def close(self) -> None:
        """End all calls and close the connection. Safe to call twice."""
        self.closed, self.connection = True, None
        for exchange in list(self._open.values()):
            exchange.break_off("the client is closed", Stopped)
        self.deadlines.stop()
        await cancel_and_wait(self._tasks)
        await self._dialler.close()

    def statistics(self) -> dict[str, Any]:
        return {
            "host": None if self.connection is None else self.connection.host_id,
            "calls": len(self._open),
            "calls_bytes": self._open_bytes,
            "refused_total": self._backlog.statistics.refused,
            "connections_total": self._connections,
            "group_changes_total": self.group_changes,
        }
