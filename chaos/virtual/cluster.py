"""A simulated counterpart of `quorate.Cluster`, for testing applications in virtual time.

The hosts and the test share one event loop, as in a local cluster, but each host has its own
process on it (see `processes.py`) and its own clock. The test makes its calls through the first
host, so faults may partition that host but never kill or pause it.
"""

import asyncio
import math
import random
import sys
from collections.abc import Awaitable, Callable, Coroutine, Generator, Sequence
from contextlib import suppress
from contextvars import Context
from functools import partial
from pathlib import Path
from typing import Any, cast

from quorate.chaos.patches import changed
from quorate.chaos.virtual.faults import CLOCKS, DISKS, LINKS, PROCESSES, possible
from quorate.chaos.virtual.loop import Act, IncarnationLoop
from quorate.chaos.virtual.machine import PLACE, Machine
from quorate.chaos.virtual.nemesis import Kind, plan
from quorate.chaos.virtual.processes import HostProcess, Processes
from quorate.chaos.virtual.shared_nemesis import SharedNemesis
from quorate.chaos.virtual.stdlib_patches import StdlibPatches
from quorate.chaos.virtual.task_cleanup import GeneratorTracker
from quorate.chaos.virtual.threshold_faults import THRESHOLDS
from quorate.chaos.virtual.time import MachineClock, SkippingProcess
from quorate.chaos.virtual.time_skip import skip_of
from quorate.chaos.virtual.world import HOST_IDS, World
from quorate.core.errors import ConfigError, QuorateError, UsageError
from quorate.hosts.node.host import Host
from quorate.hosts.testing.cluster import Cluster
from quorate.hosts.testing.cluster_programs import HostPrograms
from quorate.hosts.testing.rolling_restart import WAIT_S, restart_when_safe

KILLS = ("kill", "kill_leader", "kill_some", "kill_all")
PAUSES = ("pause", "pause_leader")
FAULTS: dict[str, Kind] = {
    **{name: PROCESSES[name] for name in KILLS},
    **LINKS,
    **{name: DISKS[name] for name in ("slow_disk", "full_disk")},
    **{name: PROCESSES[name] for name in PAUSES},
    **CLOCKS,
}
GROUPS: dict[str, tuple[str, ...]] = {
    "kills": KILLS,
    "cuts": tuple(LINKS),
    "disks": ("slow_disk", "full_disk"),
    "pauses": PAUSES,
    "clocks": tuple(CLOCKS),
    "all": tuple(FAULTS),
    "leases": ("lose_lease",),
    "unloads": ("unload",),
    "deploys": ("deploy",),
}
"""Groups of faults that a test can name, in addition to single kinds."""
FAULTS.update(THRESHOLDS)  # not in "all", so that existing tests keep their faults
PER_S = 0.5
PLAN_S = 3600.0
"""The length of the fault schedule, which exceeds that of any test."""


def kinds_of(wanted: str | Sequence[str] | None) -> tuple[str, ...]:
    """Expand names such as `"kills,cuts"` to kinds of fault. Raises `UsageError` if one is
    unknown.
    """
    words = wanted.split(",") if isinstance(wanted, str) else wanted or ()
    kinds: dict[str, None] = {}
    for word in (word.strip().replace("-", "_") for word in words):
        if word in ("", "none"):
            continue
        if word not in GROUPS and word not in FAULTS:
            raise UsageError(f"unknown fault {word!r}: choose from {', '.join((*GROUPS, *FAULTS))}")
        kinds.update(dict.fromkeys(GROUPS.get(word, (word,))))
    return tuple(kinds)


class SharedLoop(IncarnationLoop):
    """The event loop of all hosts and the test. `run_until_complete` advances virtual time."""

    def __init__(self, world: World) -> None:
        self.incarnation = SkippingProcess(
            world.queue, MachineClock(world.queue, skew_s=0, rate=1), clock_offset_s=0
        )
        super().__init__(self.incarnation, lambda text: world.on_error("somebody", text))
        self.world = world
        self._uncaught: BaseException | None = None
        self._generators = GeneratorTracker()
        self.processes = Processes(world.queue, self.incarnation)
        self.patches = StdlibPatches(world.seed, lambda: self.processes.current or self.incarnation)

    def call_soon(
        self, callback: Act, *args: Any, context: Context | None = None
    ) -> asyncio.Handle:
        handle = asyncio.Handle(callback, args, self, context)
        incarnation = self.processes.owner(callback) or self.incarnation
        incarnation.call_soon(partial(self.processes.run, handle, callback))
        return handle

    def call_at(
        self, when: float, callback: Act, *args: Any, context: Context | None = None
    ) -> asyncio.TimerHandle:
        handle = asyncio.TimerHandle(when, callback, args, self, context)
        delay_s = when - self.time()
        # A cancelled handle forgets its callback, which must not stay alive until `when`.
        timer: Any = handle
        incarnation = self.processes.owner(callback) or self.incarnation
        event = incarnation.call_later(delay_s, lambda: self.processes.run(handle, timer._callback))
        event.skip, event.is_cancelled = skip_of(sys._getframe(1)), handle.cancelled  # pyright: ignore[reportPrivateUsage]
        return handle

    def _on_task(self, task: asyncio.Task[Any]) -> None:
        self.processes.on_task(task)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        # The scheduler of a run wakes its tasks itself, including those that a kill has ended.
        process = self.processes.current
        is_killed = process is not None and process.killed_at is not None
        if not (is_killed and isinstance(context.get("exception"), asyncio.InvalidStateError)):
            if not self.world.findings:
                self._uncaught = context.get("exception")
            super().call_exception_handler(context)

    def run_until_complete[T](self, future: Generator[Any, None, T] | Awaitable[T]) -> T:
        """Run `future` to completion. Raises `AssertionError` at the first invariant violation."""
        __tracebackhide__ = True
        awaitable = cast("Awaitable[T]", future)
        done: asyncio.Future[T] = asyncio.ensure_future(awaitable, loop=self)
        world = self.world
        with (
            self.patches.applied(),
            changed(self.processes.changes()),
            self._generators.tracking(),
            self._pinned(),
        ):
            world.queue.run_until(float("inf"), lambda: done.done() or bool(world.findings))
        if not done.done():
            done.cancel()
            raise AssertionError(world.findings[0]) from self._uncaught
        return done.result()

    async def shutdown_asyncgens(self) -> None:
        return

    def close(self) -> None:
        """End the simulation and discard unfinished tasks and async generators."""
        self._incarnation.end()
        self._generators.close([*self.processes.take_buried(), *self._unfinished()])

    def run_in_executor(self, executor: Any, func: Any, *args: Any) -> Any:
        raise _not_here("threads")

    async def create_connection(self, *args: Any, **kwargs: Any) -> Any:
        raise _not_here("sockets")

    async def create_server(self, *args: Any, **kwargs: Any) -> Any:
        raise _not_here("sockets")

    async def getaddrinfo(self, *args: Any, **kwargs: Any) -> Any:
        raise _not_here("sockets")

    async def subprocess_exec(self, *args: Any, **kwargs: Any) -> Any:
        raise _not_here("processes")


def _not_here(what: str) -> UsageError:
    return UsageError(f"virtual time has no {what}: run this without virtual=True, or replace it")


class SharedMachine(Machine):
    """A machine on the shared event loop. Its kills and starts run there as tasks, in sequence."""

    cluster: VirtualCluster
    _work: asyncio.Task[None] | None = None

    def start(self) -> None:
        self.incarnation = self.cluster.incarnation
        self._then(self._start_again)

    async def _start_again(self) -> None:
        if self.id not in self.cluster.hosts:
            await self.cluster.restart(self.id)

    def kill(self) -> None:
        host = self.cluster.hosts.get(self.id)
        if host is not None:
            self.cluster.hosts.pop(self.id)
            self.cluster.end_process(host)
            self._then(host.kill)

    def pause(self) -> None:
        if isinstance(self.incarnation, HostProcess):  # not between two processes
            super().pause()

    def unplug(self) -> None:
        """Disconnect the machine from the network."""
        self.incarnation = None
        self._entry_point.open.pop(self.id, None)
        self._entry_point.network.on_killed(self.id)

    async def settled(self) -> None:
        """Wait until all pending kills and starts have finished."""
        while (work := self._work) is not None and not work.done():
            await asyncio.wait([work])

    def _then(self, act: Callable[[], Coroutine[Any, Any, object]]) -> None:
        before = self._work

        async def work() -> None:
            if before is not None:
                await asyncio.wait([before])
            await act()

        self._work = asyncio.Task(work(), loop=self.cluster.loop)  # it belongs to no host


class _World(World):
    machine_class = SharedMachine


def run[T](scenario: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine in virtual time, like `asyncio.run`.

    Args:
        scenario: The coroutine to run. It can create clusters with `VirtualCluster.local`.

    Returns:
        The coroutine's result.

    Raises:
        AssertionError: The simulator detected an invariant violation.
    """
    loop = SharedLoop(World(0, hosts=0))
    try:
        return loop.run_until_complete(scenario)
    finally:
        loop.close()


class VirtualPrograms(HostPrograms):
    """Runs the user's code in the simulated process of each host."""

    def __init__(self, processes: Processes) -> None:
        super().__init__()
        self._processes = processes

    def _create_task[T](
        self, loop: asyncio.AbstractEventLoop, host: Host, work: Coroutine[Any, Any, T]
    ) -> asyncio.Task[T]:
        task = loop.create_task(work)
        self._processes.give(task, self._processes.of(host))
        return task

    def _follow_children(self, loop: asyncio.AbstractEventLoop) -> None:
        """Do nothing, because the loop knows the process of every task."""

    def _user_tasks(self) -> list[asyncio.Task[Any]]:
        return self._processes.user_tasks(self._tasks)

    def on_ended(self, host: Host) -> None:
        super().on_ended(host)
        self._processes.cancel_user_tasks(self._processes.of(host))


class RunningHosts(dict[str, Host]):
    """The running hosts by ID, with an error that explains a missing one."""

    def __missing__(self, host_id: str) -> Host:
        raise KeyError(
            f"host {host_id!r} is not running (running: {', '.join(self)}). Faults may kill any "
            "host but 'a': make the test's calls through hosts['a'], or await calm() first"
        )


class VirtualCluster(Cluster):
    """A `Cluster` whose network, disks and time are simulated.

    Tests usually get one from `@pytest.mark.quorate(virtual=True)`. Threads, sockets and
    subprocesses are not available on its event loop.

    Args:
        count: The number of hosts, from 1 to 7.
        settings: Keyword arguments for every `Host`.
        seed: Determines all random choices of the simulation.
        nemesis: The faults that the nemesis injects, such as `"kills,cuts"`. None by default.
        per_s: The average number of faults per virtual second. Defaults to 0.5.
        loop: An existing simulated event loop to run on. By default, a new one is created.

    Raises:
        ConfigError: `count` or `per_s` is out of range.
        UsageError: `nemesis` names an unknown fault.

    Example:
        ```python
        from quorate.chaos.virtual.cluster import VirtualCluster, run

        async def main() -> None:
            async with VirtualCluster.local(3) as cluster:
                await cluster.hosts["a"].kv.put("colour", "red")

        run(main())
        ```
    """

    def __init__(
        self,
        count: int,
        settings: dict[str, Any],
        *,
        seed: int,
        nemesis: str | Sequence[str] = (),
        per_s: float = PER_S,
        loop: SharedLoop | None = None,
    ) -> None:
        most = len(HOST_IDS)
        if not 1 <= count <= most:
            raise ConfigError(f"a cluster in virtual time has 1 to {most} hosts, not {count!r}")
        if not 0 <= per_s < math.inf:
            raise ConfigError(f"per_s is a number of faults per second, 0 or more, not {per_s!r}")
        self.world = world = _World(seed, count, queue=None if loop is None else loop.world.queue)
        self.loop = loop or SharedLoop(world)
        self.incarnation = self.loop.incarnation
        world.findings = self.loop.world.findings
        self.peers = {host_id: f"{host_id}:1" for host_id in world.machines}
        self.hosts = {}
        self.when_started: list[Callable[[Host], None]] = []
        self.folder, self._own_folder = PLACE, False
        self._settings = settings
        for host_id in world.machines:
            self._machine(host_id)
        kinds = possible(kinds_of(nemesis), count)
        schedule = plan(seed, kinds, per_s, PLAN_S) if per_s else ()
        self.nemesis = SharedNemesis(world, schedule, FAULTS, self._begin_deploy)
        self.deploying = asyncio.Lock()
        """Held during a rolling restart, because two at once could stop a majority."""
        self.deployed_at = -math.inf
        """When the last step of a deploy ended. It is infinite during a step."""

    @classmethod
    def local(
        cls, count: int = 3, *, folder: str | Path | None = None, **settings: Any
    ) -> VirtualCluster:
        """Create a simulated cluster, like `Cluster.local`, in a coroutine passed to `run`.

        Args:
            count: The number of hosts, from 1 to 7. Defaults to 3.
            folder: Must be `None`, because the disks are simulated.
            **settings: Keyword arguments for every `Host`.

        Returns:
            A cluster that has not been started.

        Raises:
            ConfigError: `count` is out of range.
            UsageError: `folder` is set, or the running event loop is not simulated.
        """
        loop = asyncio.get_running_loop()
        if not isinstance(loop, SharedLoop) or folder is not None:
            raise UsageError(
                "VirtualCluster.local() takes no folder, and must be called inside "
                "quorate.chaos.virtual.cluster.run()"
            )
        return cls(count, settings, seed=0, loop=loop)

    def make(self, host_id: str, **more: Any) -> Host:
        host = super().make(host_id, **more)
        machine, processes = self._machine(host_id), self.loop.processes
        process = processes.add(host, machine.hardware, self.loop.run)
        machine.take(host, process)
        start = host.start

        async def start_in_process() -> None:
            with processes.inside(process):
                await start()
            for listener in self.when_started:
                listener(host)

        host.start = start_in_process
        if self._programs is not None:
            kill = host.kill

            async def kill_with_program() -> None:
                self.world.reached("a crash")
                processes.kill(process)
                self._on_ended(host)
                await kill()

            host.kill = kill_with_program
        return host

    def end_process(self, host: Host) -> None:
        """End the user's code on a host and disconnect it. `host.kill()` must follow."""
        self.loop.processes.kill(self.loop.processes.of(host))
        self._on_ended(host)
        self.nemesis.chosen.pop(host.id, None)
        self._machine(host.id).unplug()

    async def kill(self, host: Host | str) -> None:
        taken = self._take(host)
        self.end_process(taken)
        await taken.kill()

    async def stop_host(self, host: Host | str) -> None:
        taken = self._take(host)
        self.nemesis.chosen.pop(taken.id, None)
        self._machine(taken.id).resume()
        try:
            await taken.stop()
        finally:
            self._on_ended(taken)
        # Otherwise the network reconnects the idle machine, and its next host gets no handshake.
        self._machine(taken.id).unplug()

    def _begin_deploy(self, rng: random.Random) -> None:
        """Restart the hosts one at a time. The test's host is drained instead."""

        async def roll() -> None:
            async with self.deploying:
                for host in rng.sample(list(self.hosts.values()), len(self.hosts)):
                    if self.nemesis.over:
                        return
                    with suppress(QuorateError):  # another fault has prevented this step
                        await self.replace(host, is_drained=host.id == self.nemesis.spared[0])

        if not self.deploying.locked():
            self.nemesis.note("deploy")
            asyncio.Task(roll(), loop=self.loop, context=Context())  # it belongs to no host

    async def replace(self, host: Host, *, is_drained: bool = False) -> None:
        """Perform one step of a deploy, during which faults neither kill nor pause the host.

        Args:
            host: The host to restart.
            is_drained: Only move its agents away, because the test needs the host.

        Raises:
            QuorateError: The step did not succeed in time.
        """
        self.world.reached("a deploy")
        self.nemesis.spared.append(host.id)
        self.deployed_at = math.inf
        try:
            await self._machine(host.id).settled()
            self.world.transcript.note("deploy:", "drain" if is_drained else "restart", host.id)
            if not is_drained:
                return await restart_when_safe(self, host)
            try:
                await host.agents.drain()
            finally:
                await host.agents.undrain(timeout=WAIT_S, retry=1000)
        finally:
            self.nemesis.spared.pop()
            self.deployed_at = self.world.now

    def _machine(self, host_id: str) -> SharedMachine:
        machines = self.world.machines
        if host_id not in machines:
            machines[host_id] = self.world.add_machine(host_id)
        machine = cast(SharedMachine, machines[host_id])
        machine.cluster = self
        return machine

    async def complete(self) -> None:
        """Wait until all pending kills and restarts of hosts have finished."""
        for machine in self.world.machines.values():
            await cast(SharedMachine, machine).settled()
