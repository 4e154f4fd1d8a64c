"""Tracks the open calls and outgoing frames of one client, independently of the socket.

Invariants: Calls start in the order of their arrival, and each ends with exactly one final frame.
All state for a client is bounded, and is released when its connection closes.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import nullcontext, suppress
from typing import Any, Final

from quorate.core.calls.admission import FULL_RETRY_AFTER_S
from quorate.core.errors import (
    Forbidden,
    OutcomeUnknown,
    Overloaded,
    QuorateError,
    RemovedFromCluster,
    Unsupported,
)
from quorate.core.group import fingerprints
from quorate.core.group.signals import Signal
from quorate.core.system.fence import LOST, Fence, Grant, current_fence
from quorate.core.system.tasks import cancel_and_wait, start_task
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
from quorate.hosts.settings.roles import Role, demand

log = logging.getLogger("quorate.admin")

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
PLAIN_PULSES: Final = [pack((0,), "a pulse", is_compact=is_compact) for is_compact in (True, False)]
"""The bodies of a pulse that waits for no revision, and therefore needs no task."""
UNTRACED: Final = nullcontext()
ENDS: Final = {frames.ANSWER: "answered", frames.DROPPED: "no answer was given"}
"""How the audit log describes a call that ended without an error."""


class CallHandler:
    """Serves one client. `on_order(name, result)` is called after each write or forbidden call."""

    def __init__(
        self,
        host: Host,
        role: Role,
        on_order: Callable[[str, str], None],
        protocol: str = frames.PROTOCOL,
    ) -> None:
        self._protocol = protocol
        self._loop = asyncio.get_running_loop()
        self._host = host
        self._role: Role = role
        self._on_order = on_order
        self.client = ConnectedClient(host.runtime.group.clock.monotonic, role)
        self._open: dict[int, tuple[Call, asyncio.Task[Any]]] = {}
        self._unsent: deque[frames.Reply] = deque()
        self._urgent: deque[frames.Reply] = deque()
        """Refusals, which do not wait behind the backlog that they report."""
        self._deferred: deque[tuple[float, frames.Request, frames.Reply]] = deque()
        """(until when it waits, its call, the frame) of each answer that waits for room."""
        self._frame_queued = asyncio.Event()
        self._frame_taken = Signal(host.runtime.group.own_loop.create_future)
        self._backlog = ReplyBacklog(host.runtime.agents.parts.envelopes.links)
        self._now = host.runtime.group.clock.monotonic
        self._sending_since, self._sending_bytes = self._now(), 0
        self._open_bytes = self._unsent_bytes = self._deferred_bytes = 0
        self._route: list[Any] = []
        self._addresses: list[bytes] | None = None

    def on_message(self, data: object) -> int:
        """Handle a message, and return the number of its frames.

        Raises `Malformed` or `Overloaded` if the connection must be closed.
        """
        requests = frames.read_requests(data, self._protocol)
        self.client.heard_at = self._now()
        if self._unsent_bytes > 2 * UNSENT_BYTES_MAX:
            raise Overloaded("the client does not read its responses")
        for request in requests:
            open_call = self._open.get(request.id)
            if request.kind == frames.CALL:
                if open_call is not None:
                    raise Malformed(f"call {request.id} is open already")
                self._begin(request)
            elif open_call is not None and request.kind == frames.READ:
                open_call[0].on_read(request.amount)
            elif open_call is not None:
                self._cancel(*open_call)
                open_call[0].is_cancelled = True
        return len(requests)

    def _cancel(self, call: Call, task: asyncio.Task[Any]) -> asyncio.Task[Any]:
        if not call.is_cancelled:  # a task that has not begun will not run, so it cannot end it
            task.add_done_callback(lambda _: self._end(call, frames.DROPPED, None))
        task.cancel()
        return task

    async def next_message(self) -> bytes:
        """Wait for the next message to send. Call it as soon as the previous one was sent."""
        is_last = not self._unsent_bytes
        self._backlog.on_sent(
            self._sending_since, self._now(), self._sending_bytes, is_last=is_last
        )
        while not self._unsent_bytes:
            self._frame_queued.clear()
            await self._frame_queued.wait()
        batch: list[frames.Reply] = []
        size_bytes, frames_max = 0, frames.batch_frames_max(self._protocol)
        for queue in (self._urgent, self._unsent):
            while queue and len(batch) < frames_max and size_bytes < frames.BATCH_BYTES:
                batch.append(reply := queue.popleft())
                size_bytes += len(reply.body) + FRAME_BYTES
        self._frame_taken.notify()
        self._sending_since, self._sending_bytes = self._now(), size_bytes
        self._unsent_bytes -= size_bytes
        while self._deferred and self._unsent_bytes <= UNSENT_BYTES_MAX:
            until, request, answer = self._deferred.popleft()
            self._deferred_bytes -= len(answer.body)
            if self._now() < until:
                self._queue(answer)
            else:
                self._send(frames.DROPPED, request, None)
        return frames.write(batch, self._protocol)

    def announce(self, route: list[Any]) -> None:
        """Tell the client this host's release and calls. For `route`, see `frames.route_of`."""
        self._route = route
        about = {"release": VERSION, "calls": sorted(CALLS), "calls_max": frames.CALLS_MAX}
        self._send(frames.ABOUT, NOTICE, {**about, "commands": COMMAND_VERSION})

    async def send_away(self, grace_s: float) -> None:
        """Tell the client to use another host, and return when the connection may be closed.

        The client disconnects by itself once it has its responses.
        """
        self._tell_addresses(other_addresses(self._host))
        self._send(frames.LEAVING, NOTICE, float(grace_s))
        await asyncio.sleep(LEAVE_S)
        if changing := [task for call, task in self._open.values() if _changes(call.request)]:
            await asyncio.wait(changing)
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
            self._send(
                frames.HOSTS, NOTICE, (self._route, list(map(codec.decode_value, addresses)))
            )

    def _begin(self, request: frames.Request) -> None:
        if request.name == "pulse":
            self._tell_addresses(other_addresses(self._host))
        if request.name == "pulse" and request.body in PLAIN_PULSES:
            with suppress(QuorateError):  # the general path reports the error
                self._host.check()
                self._send(frames.ANSWER, request, pulse_answer(self._host, 0))
                return
        if (
            len(self._open) >= frames.CALLS_MAX * SPARE_RATIO
            or self._open_bytes + len(request.body) > frames.CALLS_BYTES_MAX * SPARE_RATIO
        ):
            self._send(
                frames.ERROR,
                request,
                Overloaded(
                    "too many calls of this client are open", retry_after=FULL_RETRY_AFTER_S
                ),
            )
            return
        waiting_bytes = self._unsent_bytes + self._deferred_bytes
        if refusal := self._backlog.admit(request, waiting_bytes, self._now()):
            self._send(frames.ERROR, request, refusal, is_urgent=True)
            return
        call = Call(self._host, self._role, request, self._send, self.client)
        self.client.calls_total += 1
        task = start_task(self._loop, self._serve(call), name=f"client: {request.name}")
        self._open[request.id] = call, task
        self._open_bytes += len(request.body)

    async def _serve(self, call: Call) -> None:
        request = call.request
        try:
            function = self._authorize(request)
            carried = codec.loads(request.carried) if request.carried else None
            fingerprints.act_for(carried)
            with tracing.resumed(carried, "") if carried or tracing.in_use() else UNTRACED:
                args = checked(function, unpack(request.body), request.name)
                result = await function(call, *args)
        except asyncio.CancelledError:
            self._end(call, frames.DROPPED, None)
            raise
        except QuorateError as error:
            self._end(call, frames.ERROR, error)
        except Exception:
            log.exception("the client call %s failed", request.name)
            text = f"{request.name}: an unexpected error on host {self._host.id!r}; see its log"
            failure = (OutcomeUnknown if _changes(request) else QuorateError)(text)
            self._end(call, frames.ERROR, failure)
        else:
            self._end(call, frames.ANSWER, result)

    def _authorize(self, request: frames.Request) -> Callable[..., Awaitable[Any]]:
        """Return the function that serves a call, and put the call's fence into the context."""
        host, name = self._host, request.name
        if name not in CALLS:
            raise Unsupported(f"host {host.id!r} knows no call {name!r}: is its release older?")
        host.check()
        function, changes, role = CALLS[name]
        if role != self._role:
            demand(role, self._role, f"a change ({name})")
        if changes and host.runtime.group.is_removed():  # Fail fast, so that the client fails over.
            raise RemovedFromCluster(
                f"{name}: host {host.id!r} is no longer a member of the cluster"
            )
        if request.fence:
            grant = Grant(request.fence, "the client's lock", host.runtime.group)
            if request.fence == LOST:
                grant.lose("the client has reported that")
            current_fence.set(Fence((grant,), pinned=(grant,)))
        return function

    def _end(self, call: Call, kind: int, value: object) -> None:
        """Send the final frame of a call, unless it has had one."""
        request = call.request
        if self._open.get(request.id, (None,))[0] is not call:
            return
        del self._open[request.id]
        self._open_bytes -= len(request.body)
        try:
            self._send(kind, request, value)
        except QuorateError as unsent:
            self._send(frames.ERROR, request, unsent, always=True)
        if _changes(request) or isinstance(value, Forbidden):
            end = ENDS.get(kind) or type(value).__name__
            self._on_order(" ".join((request.name, *call.target)), end)

    def _send(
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
            is_compact = self._protocol == frames.PROTOCOL
            body = pack(value, f"the answer to {request.name}", is_compact=is_compact)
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
        machine = self._host.runtime.group.machine
        reply = frames.Reply(kind, request.id, machine.revision, machine.applied_index, body)
        if kind == frames.ANSWER and len(body) > SHORT_BYTES:
            self._backlog.on_large_reply(request.name, len(body))
        if waits:
            self._deferred.append((self._now() + request.amount / 1000, request, reply))
            self._deferred_bytes += len(body)
        else:
            self._queue(reply, is_urgent=is_urgent)
        return len(body)

    def _queue(self, reply: frames.Reply, *, is_urgent: bool = False) -> None:
        if not self._unsent_bytes:
            self._frame_queued.set()
        self._unsent_bytes += len(reply.body) + FRAME_BYTES
        (self._urgent if is_urgent else self._unsent).append(reply)

    async def close(self) -> None:
        """Cancel the open calls of a client that has disconnected."""
        await cancel_and_wait([self._cancel(*open_call) for open_call in self._open.values()])


def other_addresses(host: Host) -> list[bytes]:
    """Return the encoded admin addresses of the other members."""
    runtime = host.runtime
    others = (member.id for member in runtime.configuration.members if member.id != host.id)
    return [address for peer in others if (address := admin_address(runtime, peer))]


def _changes(request: frames.Request) -> bool:
    return request.name in CALLS and CALLS[request.name].changes
