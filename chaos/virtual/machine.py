"""A simulated machine: a disk, a clock, and at most one process, which runs a real `Host`.

The host is built by its normal constructor, and reaches the machine only through
`host.dependencies`. A killed process sends no notice and keeps only its disk. A paused process does
nothing until it is resumed.
"""

import asyncio
import random
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any, Protocol

from quorate.chaos.virtual.backup_copies import VirtualCopies
from quorate.chaos.virtual.disk import MachineDisk, VirtualFolder
from quorate.chaos.virtual.links import EntryPoint, VirtualLinks
from quorate.chaos.virtual.loop import IncarnationLoop
from quorate.chaos.virtual.storage.disk_model import DiskImage
from quorate.chaos.virtual.time import EventQueue, MachineClock, Process
from quorate.core.errors import StorageFailed, StorageFull
from quorate.core.storage.faults import StorageFaults
from quorate.hosts.agents.placement.placement import nothing_measured
from quorate.hosts.node.host import Host
from quorate.hosts.node.runtime.dependencies import HostDependencies
from quorate.hosts.settings.config import Settings

PLACE = Path("on-a-simulated-disk")
"""A folder that does not exist. Files outside the storage engines are not kept."""
WAKE_STEPS_S = 0.5
"""After a longer pause, the host is notified that it was suspended, as by a `Waker`."""

AHEAD_S_MAX = 1.0
"""A wall clock that is ahead by more than this is reset when a host or its stores start."""


class MachineListener(Protocol):
    """Receives the errors and stops of a machine's host."""

    def on_error(self, host_id: str, text: str) -> None: ...
    def on_stopped(self, machine: Machine, error: Exception) -> None: ...


class VirtualSuspendDetector:
    """Replaces `SuspendDetector`, because a simulated machine knows when it was paused."""

    def __init__(self, machine: Machine, on_woke: Callable[[], object]) -> None:
        self._machine = machine
        machine.on_woke = on_woke

    def close(self) -> None:
        self._machine.on_woke = None


class Machine:
    """A simulated machine. `settings` are passed to every host that starts on it."""

    def __init__(
        self,
        host_id: str,
        *,
        queue: EventQueue,
        entry_point: EntryPoint,
        seed: object,
        notification: MachineListener,
        drift: float = 0.0,
        skew_s: float = 0.0,
        **settings: Any,
    ) -> None:
        self.id = host_id
        self.settings = settings
        self.next_start: dict[str, Any] = {}
        """More settings, which apply until a host has started with them."""
        self._queue, self._entry_point, self._notification = queue, entry_point, notification
        self.rng = random.Random(f"machine {host_id} {seed}")
        self.disk = MachineDisk.fresh(self.rng)
        rate = 1.0 + self.rng.uniform(-drift, drift)
        self.hardware = MachineClock(queue, skew_s=self.rng.uniform(-skew_s, skew_s), rate=rate)
        self.incarnation: Process | None = None
        self.host: Host | None = None
        self.folder: VirtualFolder | None = None
        self.loop: IncarnationLoop
        self._loops: list[IncarnationLoop] = []
        self.on_woke: Callable[[], object] | None = None
        self.lives = 0
        self.takes_calls = True
        """Whether its application makes new calls. A web server stops them before its host."""
        self.open_calls = 0
        self.resumed_at = float("-inf")
        """When a process here last resumed. The pause has delayed its callers' deadlines."""
        self.paused_s = 0.0
        """The total length of all finished pauses."""
        self._paused_at = self._awake_since = 0.0
        self._unbegun: dict[Coroutine[Any, Any, Any], None] = {}
        entry_point.network.add(self)

    # --- processes --------------------------------------------------------------------------------

    @property
    def running(self) -> bool:
        """Whether a host is starting or running here."""
        return self.host is not None and self.host.state in ("starting", "running")

    @property
    def serves(self) -> bool:
        """Whether a host has finished starting here, and has not begun to stop."""
        return self.host is not None and self.host.state == "running"

    @property
    def live_host(self) -> Host:
        """The host of the present process, which must exist."""
        assert self.host is not None, f"{self.id} does not run"
        return self.host

    @property
    def awake(self) -> bool:
        return self.incarnation is not None and not self.incarnation.paused

    @property
    def awake_s(self) -> float:
        """Seconds since the process started or resumed."""
        return self._queue.now - self._awake_since if self.awake else 0.0

    def store_images(self) -> list[DiskImage]:
        """Return what the stores have on the disk now, whether or not a process runs."""
        opened = [] if self.folder is None else self.folder.store_images()
        return opened or [one for one in (self.disk.stores_log, self.disk.stores_state) if one]

    def start(self) -> None:
        """Start a new process on the current contents of the disk."""
        assert self.incarnation is None, f"{self.id} runs already"
        self.lives += 1
        self._awake_since = self._queue.now
        incarnation = self.incarnation = Process(
            self._queue, self.hardware, clock_offset_s=self.rng.uniform(0, 1000)
        )
        self.loop = IncarnationLoop(
            incarnation, lambda text: self._notification.on_error(self.id, text)
        )
        self._loops.append(self.loop)
        host = Host(self.id, data=PLACE / self.id, **self.settings, **self.next_start)
        self.take(host, incarnation)
        self.spawn(self._begin(host))

    def take(self, host: Host, incarnation: Process) -> None:
        """Attach a new host to this machine, with `incarnation` as its process."""
        self.incarnation, self.host = incarnation, host
        process_rng = random.Random(self.rng.random())
        host.dependencies = HostDependencies(
            clock=incarnation,
            rng=process_rng,
            fresh_bytes=random.Random(self.rng.random()).randbytes,
            open_mesh=self._open_links,
            open_folder=self._open_folder,
            make_copies=lambda data, stores: VirtualCopies(self.disk.model, data, stores),
            make_probe=lambda: nothing_measured,
            make_waking=lambda _, on_woke: VirtualSuspendDetector(self, on_woke),
        )

    async def _begin(self, host: Host) -> None:
        try:
            await host.start()
        except (StorageFull, StorageFailed) as error:
            self._notification.on_stopped(self, error)
            return
        except Exception as error:
            self._notification.on_error(self.id, f"cannot start: {type(error).__name__}: {error}")
            return
        self.next_start = {}
        failure = await host.wait_stopped()
        if failure is not None:
            self._notification.on_stopped(self, failure)

    def _open_links(self, **how: Any) -> VirtualLinks:
        assert self.incarnation is not None
        return VirtualLinks(self._entry_point, self.incarnation, **how)

    def _open_folder(
        self,
        path: Path,
        host_id: str,
        settings: Settings,
        loop: asyncio.AbstractEventLoop,
        faults: StorageFaults,
    ) -> VirtualFolder:
        self.folder = VirtualFolder(self.disk, path, loop, faults, self.reset_fast_clock)
        return self.folder

    def reset_fast_clock(self) -> None:
        """Correct a wall clock that is far ahead, before a host or its stores start with it.

        The other hosts would reject those stores' updates until their own clocks caught up.
        """
        if self.hardware.ahead_s > AHEAD_S_MAX:
            self.hardware.repair()

    def spawn(self, work: Coroutine[Any, Any, Any]) -> None:
        """Run a coroutine in this machine's process. It ends when the process is killed."""
        incarnation, loop = self.incarnation, self.loop
        assert incarnation is not None, f"{self.id} does not run"
        self._unbegun[work] = None

        def begin() -> None:
            del self._unbegun[work]
            loop.create_task(work).add_done_callback(report)

        def report(task: asyncio.Task[Any]) -> None:
            # asyncio would report the error only if the garbage collector happened to run.
            if not task.cancelled():
                loop.call_exception_handler({"exception": task.exception()})

        incarnation.run(begin)

    def kill(self) -> None:
        """Simulate `kill -9` or a power failure. The commit in flight may be lost."""
        incarnation = self.incarnation
        if incarnation is None:
            return
        if self.folder is not None:
            self.folder.crash(self.rng)
        self.end()
        self.incarnation = self.host = self.folder = self.on_woke = None
        self._entry_point.open.pop(self.id, None)
        self._entry_point.network.on_killed(self.id)

    def end(self) -> None:
        """Stop the process from running any more code."""
        if self.incarnation is not None:
            self.incarnation.end()
            for loop in self._loops[-1:]:
                loop.end()
        for work in self._unbegun:
            work.close()
        self._unbegun.clear()

    def bury(self) -> None:
        """Close the unfinished coroutines of all its processes, at the end of a run."""
        self.end()
        for loop in self._loops:
            loop.abandon()

    def pause(self) -> None:
        """Pause the process, like SIGSTOP."""
        if self.incarnation is not None and not self.incarnation.paused:
            self._paused_at = self._queue.now
            self.incarnation.pause()
            self._entry_point.network.on_paused(self.id)

    def resume(self) -> None:
        """Resume the process, like SIGCONT."""
        incarnation = self.incarnation
        if incarnation is None or not incarnation.paused:
            return
        incarnation.resume()
        self.resumed_at = self._awake_since = self._queue.now
        paused_s = self.resumed_at - self._paused_at
        self.paused_s += paused_s
        if paused_s > WAKE_STEPS_S and self.on_woke is not None:
            incarnation.call_soon(self.on_woke)

    # --- network callbacks ------------------------------------------------------------------------

    def receive(self, peer: str, payload: bytes) -> None:
        links = self._entry_point.open.get(self.id)
        if links is not None:
            links.on_bytes(peer, payload)

    def on_link(self, peer: str, *, up: bool) -> None:
        links = self._entry_point.open.get(self.id)
        if links is not None:
            links.on_dialled(peer) if up else links.on_lost(peer)
