"""A workload's client, which runs in a host's process and records its operations.

Each call is recorded before it is made, and its outcome right afterwards. Nothing is retried. An
error counts as `fail` only if the operation certainly did not happen; otherwise the outcome is
unknown. A client has at most one operation in flight.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from random import Random
from types import TracebackType
from typing import Any, Self

from quorate.chaos.workloads.fenced_resource import Resource
from quorate.consistency.check.history import Event, Key, Recorder
from quorate.core.errors import QuorateError
from quorate.hosts.node.host import Host

ERROR_PAUSE_S = 0.2


class Op:
    """One recorded operation: `async with client.op("read", key) as op: op.ok(await ...)`.

    A `QuorateError` in the block is recorded and suppressed. Any other exception is recorded and
    propagates. If the block calls neither `ok` nor `fail`, the outcome is unknown.
    """

    def __init__(self, client: Client, f: str, key: Key, value: Any, more: dict[str, Any]) -> None:
        self._client = client
        self._asked = (f, key, value, more)
        self._open = False
        self.error: BaseException | None = None
        """The exception that the block raised, if any."""
        self.done = False
        """Whether `ok` was called."""

    def ok(self, value: Any = None, **more: Any) -> None:
        """Record success with the result `value`, and extra fields such as `witness` or `dot`."""
        self._client.recorder.ok(self._client.id, value, **more)
        self._open, self.done = False, True

    def fail(self, why: str) -> None:
        """Record that the operation did not happen and never will."""
        self._client.recorder.fail(self._client.id, why)
        self._open = False

    async def __aenter__(self) -> Self:
        f, key, value, more = self._asked
        self._client.recorder.invoke(
            self._client.id, f, key, value, **{"host": self._client.host.id, **more}
        )
        self._open = True
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool:
        self.error = error
        if self._open:
            self._open = False
            if error is None:
                self._client.recorder.unknown(self._client.id, "left without an answer")
            else:
                self._client.recorder.raised(self._client.id, error)
        return isinstance(error, QuorateError)


class Client:
    """A sequential caller with its own ID, random generator and counter."""

    def __init__(
        self,
        host: Host,
        client_id: str,
        *,
        rng: Random,
        resource: Resource,
        sink: Callable[[Event], object],
        peers: tuple[str, ...] = (),
        clock: Callable[[], int] = time.monotonic_ns,
    ) -> None:
        self.host = host
        self.id = client_id
        """`host.incarnation/number`, unique within a test."""
        self.rng = rng
        self.resource = resource
        """The external resource, which checks fencing tokens."""
        self.peers = peers
        """The IDs of all hosts, in order."""
        self.here: dict[str, Any] = {}
        """The workload's state for this client."""
        self.sink = sink
        self.recorder = Recorder(clock, unit="ns", sink=sink)
        self._clock = clock
        self._number = 0

    def now(self) -> float:
        """Return the time of the history in seconds. It is the same on all hosts."""
        return self._clock() / 1e9

    def number(self) -> int:
        """Return the next number, starting at 1."""
        self._number += 1
        return self._number

    def unique(self) -> str:
        """Return a string that is unique within the test."""
        return f"{self.id}#{self.number()}"

    def op(self, f: str, key: Key = None, value: Any = None, **more: Any) -> Op:
        """Create an operation to record. Use it with `async with`."""
        self.recorder.events.clear()  # the sink has them
        return Op(self, f, key, value, more)

    def alone(self, what: str) -> Client:
        """Create another client, for operations that overlap with this client's."""
        return Client(
            self.host,
            f"{self.id}-{what}{self.number()}",
            rng=self.rng,
            resource=self.resource,
            sink=self.sink,
            peers=self.peers,
            clock=self._clock,
        )

    async def pause(self, seconds: float) -> None:
        """Sleep for `seconds`."""
        await asyncio.sleep(seconds)

    async def repeat(
        self,
        invoke: Callable[[Client], Awaitable[None]],
        rate: float,
        loading: Callable[[], bool],
        on_error: Callable[[Client, Exception], object],
    ) -> None:
        """Call `invoke` in a loop, without catching up after a delay.

        Args:
            invoke: The workload's `invoke` method.
            rate: Calls per second.
            loading: The loop ends when this returns false.
            on_error: Receives any exception other than a `QuorateError`. The loop continues.
        """
        loop = asyncio.get_running_loop()
        await asyncio.sleep(self.rng.random() / rate)
        while loading():
            due = loop.time() + self.rng.uniform(0.5, 1.5) / rate
            try:
                await invoke(self)
            except Exception as error:
                if not isinstance(error, QuorateError):
                    on_error(self, error)
                await asyncio.sleep(ERROR_PAUSE_S)
            await asyncio.sleep(max(0.0, due - loop.time()))


_house: list[Client] = []


def open_house(client: Client) -> None:
    """Set the client from which `here` derives clients for the agents in this process."""
    _house[:] = [client]


def house() -> Client:
    """Return that client. The simulator replaces this function, as its hosts share a process."""
    return _house[0]


def here(what: str) -> Client:
    """Create a client with which an agent can record its own operations."""
    return house().alone(what)
