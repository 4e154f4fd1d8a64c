"""Tracks the open calls and outgoing frames of one client, independently of the socket.

Invariants: Calls start in the order of their arrival, and each ends with exactly one final frame.
All state for a client is bounded, and is released when its connection closes.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from contextlib import nullcontext, suppress
from typing import Any, Final

from quorate.core.calls.admission import FULL_RETRY_AFTER_S
from quorate.core.errors import (
    Forbidden,
    NotCommitted,
    OutcomeUnknown,
    Overloaded,
    QuorateError,
    RemovedFromCluster,
    Unavailable,
    Unsupported,
)
from quorate.core.group import fingerprints
from quorate.core.group.signals import Signal
from quorate.core.system.fence import LOST, Fence, Grant, current_fence
from quorate.core.system.tasks import resolve
from quorate.core.telemetry import tracing
from quorate.core.values import codec
from quorate.core.values.codec import Malformed
from quorate.core.version import COMMAND_VERSION, VERSION
from quorate.hosts.client import frames
from quorate.hosts.client.admission import ReplyBacklog
from quorate.hosts.client.values import pack, unpack
from quorate.hosts.node.health.client_registry import ConnectedClient
from quorate.hosts.node.host import Host
from quorate.hosts.node.membership.client_redirect import admin_address
from quorate.hosts.server.rpc.call import Call, checked
from quorate.hosts.server.rpc.dispatch import dispatch_table
from quorate.hosts.server.rpc.group import pulse_answer
from quorate.hosts.server.rpc.tell_reports import TellReports
from quorate.hosts.settings.roles import Role, demand

CALLS: Final = dispatch_table()
SPARE_RATIO: Final = 1.1
"""Headroom for pulses and keepalives, which a client does not count towards its limits."""
UNSENT_BYTES_MAX: Final = 64 << 20
"""Above this, only short frames are sent. At twice this size, the client is disconnected."""
DEFERRED_BYTES_MAX: Final = 1 << 30
"""The limit on the answers to writes that wait for room. A read is repeated instead."""
SHORT_BYTES: Final = 1024
FRAME_BYTES: Final = 128
"""The overhead that is counted for each queued frame."""
LEAVE_S: Final = 2.0
"""How long a redirected client with no open write gets to disconnect."""
NOTICE: Final = frames.Request(frames.CALL, 0, name="a notice")
"""A placeholder request for frames that do not answer a call."""
PLAIN_PULSE: Final = pack((0,), "a pulse")
"""The body of a pulse that waits for no revision, and therefore needs no task."""
NO_ADDRESS: Final = codec.encode_value("")
NO_TRACE: Final = {fingerprints.CALLER: b""}
"""What a write carries if its caller has no trace and is in no attempt."""
UNTRACED: Final = nullcontext()
ENDS: Final = {frames.ANSWER: "answered", frames.DROPPED: "no answer was given"}
"""How the audit log describes a call that ended without an error."""


class CallHandler:
    """Serves one client. Each write or forbidden call ends with `audit(name, target, end)`."""

    def __init__(
        self, host: Host, role: Role, audit: Callable[[str, Sequence[str], str], None]
    ) -> None:
        self._group = host.runtime.group
        self._loop = asyncio.get_running_loop()
        self.host = host
        self.role: Role = role
        self._audit = audit
        self.client = ConnectedClient(host.runtime.group.clock.monotonic, role)
        self.stores: dict[tuple[str, str], Any] = {}
        self.tells = TellReports(
            lambda ids: self.send(frames.TOLD, NOTICE, ids, always=True),
            lambda: host.runtime.agents.parts.activations.context.departure.is_stopping,
            lambda tell: host.runtime.agents.parts.calls.kept.is_elsewhere(tell),
        )
        self._open: dict[int, Call] = {}
        self._unsent: deque[frames.Reply] = deque()
        self._urgent: deque[frames.Reply] = deque()
        """Refusals, which do not wait behind the backlog that they report."""
        self._deferred: deque[tuple[float, frames.Request, frames.Reply]] = deque()
        """(until when it waits, its call, the frame) of each answer that waits for room."""
        self._frame_queued: asyncio.Future[None] | None = None
        self._frame_taken = Signal(host.runtime.group.own_loop.create_future)
        self._backlog = ReplyBacklog(host.runtime.agents.parts.envelopes.links)
        self.now = host.runtime.group.clock.monotonic
        self._sending_since, self._sending_bytes = self.now(), 0
        self._open_bytes = self._unsent_bytes = self._deferred_bytes = 0
        self._route: list[Any] = []
        self._addresses: list[bytes] | None = None

    def on_message(self, data: object) -> int:
        """Handle a message, and return the number of its frames.

        Raises `Malformed` or `Overloaded` if the connection must be closed.
        """
        requests = frames.read_requests(data)
        self.client.heard_at = self.now()
        if self._unsent_bytes > 2 * UNSENT_BYTES_MAX:
            raise Overloaded("the client does not read its responses")
        for request in requests:
            open_call = self._open.get(request.id)
            if request.kind == frames.CALL:
                if open_call is not None:
                    raise Malformed(f"call {request.id} is open already")
                self._begin(request)
            elif open_call is not None and request.kind == frames.READ:
                open_call.on_read(request.amount)
            elif open_call is not None:
                open_call.is_cancelled = True
                self._cancel(open_call)
        return len(requests)

    def _cancel(self, call: Call) -> None:
        if call.task is not None:
            call.task.cancel()
        elif call.withdraw is not None:
            call.withdraw()
            self.end(call, frames.DROPPED, None)

    async def next_message(self) -> bytes:
        """Wait for the next message to send. Call it as soon as the previous one was sent."""
        is_last = not self._unsent_bytes
        self._backlog.on_sent(self._sending_since, self.now(), self._sending_bytes, is_last=is_last)
        while not self._unsent_bytes:
            self._frame_queued = self._loop.create_future()
            await self._frame_queued
            if self._open:  # the entry that answered a proposal may have woken the tasks of others
                await asyncio.sleep(0)
        batch: list[frames.Reply] = []
        size_bytes, frames_max = 0, frames.BATCH_FRAMES_MAX
        for queue in (self._urgent, self._unsent):
            while queue and len(batch) < frames_max and size_bytes < frames.BATCH_BYTES:
                batch.append(reply := queue.popleft())
                size_bytes += len(reply.body) + FRAME_BYTES
        self._frame_taken.notify()
        self._sending_since, self._sending_bytes = self.now(), size_bytes
        self._unsent_bytes -= size_bytes
        while self._deferred and self._unsent_bytes <= UNSENT_BYTES_MAX:
            until, request, answer = self._deferred.popleft()
            self._deferred_bytes -= len(answer.body)
            if self.now() < until:
                self._queue(answer)
            else:
                self.send(frames.DROPPED, request, None)
        return frames.write(batch)

    def announce(self, route: list[Any]) -> None:
        """Tell the client this host's release and calls. For `route`, see `frames.route_of`."""
        self._route = route
        about = {"release": VERSION, "calls": sorted(CALLS), "calls_max": frames.CALLS_MAX}
        about["deliberate"] = self.host.runtime.bootstrap.is_deliberate
        self.send(frames.ABOUT, NOTICE, {**about, "commands": COMMAND_VERSION})

    async def send_away(self, grace_s: float) -> None:
        """Tell the client to use another host, and return when the connection may be closed.

        The client disconnects by itself once it has its responses.
        """
        self._tell_addresses(other_addresses(self.host))
        self.send(frames.LEAVING, NOTICE, float(grace_s))
        await asyncio.gather(asyncio.sleep(LEAVE_S), self.tells.wait(grace_s))
        await self.tells.finish()  # the client may have sent more
        for call in [call for call in self._open.values() if call.changes]:
            while not call.is_over:
                await self._frame_taken.wait()
        while self._unsent_bytes:
            await self._frame_taken.wait()

    def send_heartbeat(self, heartbeat: frames.Reply, addresses: list[bytes]) -> None:
        """Send a heartbeat, unless the client is busy and sends pulses anyway."""
        if not self._open and not self._unsent_bytes:
            self._tell_addresses(addresses)
            self._queue(heartbeat)

    def _tell_addresses(self, addresses: list[bytes]) -> None:
        """Send the admin addresses of the other members, if they have changed."""
        if addresses != self._addresses:
            self._addresses = addresses
            self.send(frames.HOSTS, NOTICE, (self._route, list(map(codec.decode_value, addresses))))

    def _begin(self, request: frames.Request) -> None:
        if request.name == "pulse":
            self._tell_addresses(other_addresses(self.host))
            if request.body == PLAIN_PULSE:
                with suppress(QuorateError):  # the general path reports the error
                    self.host.check()
                    self.send(frames.ANSWER, request, pulse_answer(self.host, 0))
                    return
        if (
            len(self._open) >= frames.CALLS_MAX * SPARE_RATIO
            or self._open_bytes + len(request.body) > frames.CALLS_BYTES_MAX * SPARE_RATIO
        ):
            text = "too many calls of this client are open"
            self.send(frames.ERROR, request, Overloaded(text, retry_after=FULL_RETRY_AFTER_S))
            return
        waiting_bytes = self._unsent_bytes + self._deferred_bytes
        if refusal := self._backlog.admit(request, waiting_bytes, self.now()):
            self.send(frames.ERROR, request, refusal, is_urgent=True)
            return
        call = self._open[request.id] = Call(self, request, _changes(request))
        self._open_bytes += len(request.body)
        self.client.calls_total += 1
        try:
            function = self._authorize(request)
            carried = codec.loads(request.carried) if request.carried else None
            arguments = unpack(request.body, request.name)
            work = function(call, *checked(function, arguments, request.name))
        except Exception as error:
            call.set_exception(error)
            return
        if work is not None:
            # It starts now, or a later call without a task would overtake it. The program's task
            # factory might ignore that.
            serving, name = self._serve(call, work, carried), f"client: {request.name}"
            call.task = asyncio.Task(serving, loop=self._loop, name=name, eager_start=True)

    def _authorize(self, request: frames.Request) -> Callable[..., Awaitable[Any] | None]:
        """Return the function that serves a call, or raise the error that refuses it."""
        host, name = self.host, request.name
        if name not in CALLS:
            raise Unsupported(f"host {host.id!r} knows no call {name!r}: is its release older?")
        if host.failure is not None:
            raise NotCommitted(f"host {host.id!r} has failed: {host.failure}")
        host.check()
        function, changes, role = CALLS[name]
        demand(role, self.role, f"a change ({name})")
        if changes and self._group.is_removed():  # Fail fast, so that the client fails over.
            raise RemovedFromCluster(
                f"{name}: host {host.id!r} is no longer a member of the cluster"
            )
        return function

    async def _serve(self, call: Call, work: Awaitable[Any], carried: Any) -> None:
        """Run a call in the context of its caller: the fence, the attempt and the trace."""
        fence = None
        if claims := call.request.fence:
            grant = Grant(claims, "the client's lock", self._group)
            if claims == LOST:
                grant.lose("the client has reported that")
            fence = Fence((grant,), pinned=(grant,))
        current_fence.set(fence)
        fingerprints.act_for(carried)
        is_traced = tracing.in_use() or (carried and carried != NO_TRACE)
        try:
            with tracing.resumed(carried, "") if is_traced else UNTRACED:
                result = await work
        except asyncio.CancelledError:
            self.end(call, frames.DROPPED, None)
            raise
        except Exception as error:
            call.set_exception(error)
        else:
            self.end(call, frames.ANSWER, result)

    def end(self, call: Call, kind: int, value: object) -> None:
        """Send the final frame of a call, unless it has had one."""
        if call.is_over:
            return
        request = call.request
        call.is_over = True
        call.withdraw = None  # it refers to the call, and a cycle would wait for the collector
        del self._open[request.id]
        self._open_bytes -= len(request.body)
        if kind == frames.ERROR and self.host.failure is not None and request.name != "pulse":
            # The error is about this host, and the client can continue with another one.
            self.send(frames.LEAVING, NOTICE, 0.0)
            if not (call.changes and isinstance(value, Unavailable)):
                kind, value = frames.DROPPED, None
        try:
            self.send(kind, request, value)
        except QuorateError as unsent:
            self.send(frames.ERROR, request, unsent, always=True)
        if call.changes or isinstance(value, Forbidden):
            self._audit(request.name, call.target, ENDS.get(kind) or type(value).__name__)

    def send(
        self,
        kind: int,
        request: frames.Request,
        value: object,
        *,
        always: bool = False,
        is_urgent: bool = False,
    ) -> int:
        """Queue a frame and return its body size, or raise the error to send instead."""
        try:
            is_untagged = kind == frames.ANSWER and request.name == frames.PROPOSE
            what = f"the answer to {request.name}"
            body = pack(value, what, is_untagged=is_untagged)
            waits = self._unsent_bytes > UNSENT_BYTES_MAX and len(body) > SHORT_BYTES and not always
            may_wait = waits and kind != frames.PIECE and _changes(request)
            if waits and not (may_wait and self._deferred_bytes < DEFERRED_BYTES_MAX):
                raise Overloaded(
                    f"{self._unsent_bytes} bytes of responses are waiting for this client",
                    retry_after=FULL_RETRY_AFTER_S,
                )
        except QuorateError as error:
            # The write may have been applied, so the client must not take this for a refusal.
            if _changes(request):
                raise OutcomeUnknown(f"the answer was not sent: {error}") from error
            raise
        machine = self._group.machine
        reply = frames.Reply(kind, request.id, machine.revision, machine.applied_index, body)
        if kind == frames.ANSWER and len(body) > SHORT_BYTES:
            self._backlog.on_large_reply(request.name, len(body))
        if waits:
            self._deferred.append((self.now() + request.amount / 1000, request, reply))
            self._deferred_bytes += len(body)
        else:
            self._queue(reply, is_urgent=is_urgent)
        return len(body)

    def _queue(self, reply: frames.Reply, *, is_urgent: bool = False) -> None:
        if not self._unsent_bytes:
            resolve(self._frame_queued)
        self._unsent_bytes += len(reply.body) + FRAME_BYTES
        (self._urgent if is_urgent else self._unsent).append(reply)

    async def close(self) -> None:
        """Cancel the open calls of a client that has disconnected."""
        self.tells.close()
        calls = list(self._open.values())
        for call in calls:
            self._cancel(call)
        await asyncio.gather(*(call.task for call in calls if call.task), return_exceptions=True)


def other_addresses(host: Host) -> list[bytes]:
    """Return the encoded admin addresses of the other members, "" for one that has none."""
    runtime = host.runtime
    others = (member.id for member in runtime.configuration.members if member.id != host.id)
    return [admin_address(runtime, peer) or NO_ADDRESS for peer in others]


def _changes(request: frames.Request) -> bool:
    return request.name in CALLS and CALLS[request.name].changes
