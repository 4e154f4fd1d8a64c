"""A simulated machine that runs plain PySyncObj 0.3.17.

If the faults could not make PySyncObj lose an acknowledged write, they would be too weak to
validate quorate. The node is that of the live control. Only its transport and clock are replaced.
"""

# pyright: reportUnknownMemberType=false, reportUnknownArgumentType=false
# pyright: reportUnknownVariableType=false, reportUnknownParameterType=false
import random
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import pysyncobj.syncobj as base
from pysyncobj import pickle as base_codec
from pysyncobj.node import Node
from pysyncobj.transport import Transport

from quorate.chaos.selftest.controls.live.node import ControlNode
from quorate.chaos.selftest.subjects.group.history import History, Op
from quorate.chaos.virtual.disk import MachineDisk
from quorate.chaos.virtual.network import Network
from quorate.chaos.virtual.time import EventQueue, Incarnation, MachineClock

TICK_S = 0.02
CLOCK_READ_S = 1e-4
"""The cost of reading the clock. PySyncObj has a loop that ends only when time passes."""
SUCCESS = 0


class BaseClock:
    """Replaces `pysyncobj.syncobj.monotonicTime` with the time of the current host."""

    def __init__(self, queue: EventQueue) -> None:
        self._queue = queue
        self._now: dict[str, float] = {}
        self.host = ""

    def __call__(self) -> float:
        now = max(self._now.get(self.host, 0.0), 1000.0 + self._queue.now) + CLOCK_READ_S
        self._now[self.host] = now
        return now

    def inject(self) -> None:
        """Install this clock as the module global through which PySyncObj reads the time."""
        base.monotonicTime = self  # pyright: ignore[reportAttributeAccessIssue]


class SimTransport(Transport):
    """A PySyncObj transport over the simulated network."""

    def __init__(self, send: Callable[[str, bytes], bool]) -> None:
        super().__init__(None, None, [])
        self._send = send
        self._peers: dict[str, Node] = {}
        self._connected: set[str] = set()

    def addNode(self, node: Node) -> None:
        self._peers[str(node.id)] = node

    def dropNode(self, node: Node) -> None:
        self._peers.pop(str(node.id), None)

    def send(self, node: Node, message: Any) -> bool:
        return str(node.id) in self._connected and self._send(
            str(node.id), base_codec.dumps(message)
        )

    def on_link(self, peer: str, *, up: bool) -> None:
        node = self._peers.get(peer)
        if node is None or up == (peer in self._connected):
            return
        if up:
            self._connected.add(peer)
            self._onNodeConnected(node)
        else:
            self._connected.discard(peer)
            self._onNodeDisconnected(node)

    def on_bytes(self, peer: str, payload: bytes) -> None:
        node = self._peers.get(peer)
        if node is not None:
            self._onMessageReceived(node, base_codec.loads(payload))


class UnpatchedMachine:
    """Adapts a `ControlNode` to the machine interface of the network and the nemesis."""

    def __init__(
        self,
        host_id: str,
        ids: tuple[str, ...],
        *,
        queue: EventQueue,
        network: Network,
        clock: BaseClock,
        history: History,
        rng: random.Random,
        folder: Path | None,
        conf: dict[str, Any],
        writes_per_s: float,
    ) -> None:
        self.id, self._ids = host_id, ids
        self._queue, self._network, self._clock = queue, network, clock
        self._history, self._rng = history, rng
        self._folder, self._conf, self._writes_per_s = folder, conf, writes_per_s
        self.disk = MachineDisk.fresh(rng)
        self.incarnation: Incarnation | None = None
        self.hardware = MachineClock(queue, skew_s=0.0, rate=1.0)
        self.calls = True
        network.add(self)

    # --- lifecycle --------------------------------------------------------------------------------

    def start(self) -> None:
        self.incarnation = incarnation = Incarnation(
            self._queue, clock_rate=1.0, clock_offset_s=0.0
        )
        self.transport = SimTransport(partial(self._network.send, self.id))
        self._clock.host = self.id
        others = [Node(other) for other in self._ids if other != self.id]
        conf = {"autoTick": False, "useFork": False, **self._conf}
        self.object = ControlNode(
            Node(self.id), others, self._folder, conf, transport=self.transport
        )
        for other in others:
            self.transport.addNode(other)
        self._tick(incarnation)
        self._write_later(incarnation)
        self._network.on_started(self.id)

    def _guard(self, act: Callable[[], object]) -> None:
        """Run `act` and ignore its exceptions, as PySyncObj's own thread does."""
        self._clock.host = self.id
        with suppress(Exception):
            act()

    def _tick(self, incarnation: Incarnation) -> None:
        self._guard(lambda: self.object.doTick(0))
        incarnation.call_later(TICK_S, lambda: self._tick(incarnation))

    def kill(self) -> None:
        """Simulate `kill -9`. Written files survive in the page cache."""
        if self._folder is None or self.incarnation is None:
            return
        self.incarnation.end()
        self.incarnation = None
        self._network.on_killed(self.id)

    def reset_fast_clock(self) -> None:
        """Do nothing, because these machines have no wall clock."""

    def pause(self) -> None:
        if self.incarnation is not None:
            self.incarnation.pause()

    def resume(self) -> None:
        if self.incarnation is not None and self.incarnation.paused:
            self.incarnation.resume()

    # --- the network and the clients ------------------------------------------------------------

    def receive(self, peer: str, payload: bytes) -> None:
        self._guard(lambda: self.transport.on_bytes(peer, payload))

    def on_link(self, peer: str, *, up: bool) -> None:
        self._guard(lambda: self.transport.on_link(peer, up=up))

    def _write_later(self, incarnation: Incarnation) -> None:
        def write() -> None:
            if self.calls:
                self.write()
                self._write_later(incarnation)

        incarnation.call_later(self._rng.expovariate(self._writes_per_s), write)

    def write(self) -> None:
        number = len(self._history.ops) + 1
        value = f"{self.id}{number}"
        op = self._history.invoke(
            Op(number, self.id, "add", f"w/{number:06d}", value, self._queue.now)
        )

        def answered(_: object, error: int) -> None:
            if op.outcome == "pending":
                op.returned = self._queue.now
                op.outcome = "ok" if error == SUCCESS else "unknown"

        def put() -> None:
            self.object.data.append(value, callback=answered)  # pyright: ignore[reportCallIssue]

        self._guard(put)

    # --- state for the nemesis --------------------------------------------------------------------

    @property
    def running(self) -> bool:
        return self.incarnation is not None

    @property
    def awake(self) -> bool:
        return self.incarnation is not None and not self.incarnation.paused

    @property
    def leads(self) -> bool:
        return self.running and bool(
            self.object._isLeader()  # pyright: ignore[reportPrivateUsage]
        )

    @property
    def term(self) -> int:
        return int(self.object.raftCurrentTerm)

    def compact(self) -> None:
        self.object.forceLogCompaction()
