"""The `quorate_cluster` fixture in virtual time: `@pytest.mark.quorate(virtual=True)`."""

import asyncio
import functools
import math
import warnings
from collections.abc import Callable, Collection, Coroutine, Generator, Iterable
from contextlib import contextmanager, suppress
from typing import Any

from quorate.chaos.application.chosen_faults import ChosenFaults
from quorate.chaos.application.injection import Injection
from quorate.chaos.patches import changed
from quorate.chaos.virtual.cluster import (
    PER_S,
    RunningHosts,
    SharedMachine,
    VirtualCluster,
    VirtualPrograms,
    kinds_of,
)
from quorate.chaos.virtual.coverage import OF_APPLICATIONS
from quorate.chaos.virtual.invariants import InvariantChecker
from quorate.chaos.virtual.network import SILENCE_S, Link
from quorate.chaos.virtual.stdlib_patches import MISSING, has_time_machine
from quorate.chaos.virtual.time_skip import skip_time
from quorate.core.errors import QuorateError
from quorate.hosts.node.host import Host
from quorate.hosts.runs.steps import check_seconds
from quorate.hosts.testing.pytest_plugin import Hooks, RunningCluster, Test

TEST_S = 3600.0
"""The time limit of an `async def` test, in virtual seconds."""
RECOVERY_S = 30.0
"""How long a run without faults waits for the hosts to recover, in virtual seconds."""


class VirtualRun(RunningCluster, ChosenFaults):
    """A simulated cluster for one test. Each seed always gives the same run.

    Write the test as for a real cluster. Faults are injected during every `run`, until the test
    calls `calm`. The test fails if an agent has two activations, or a lock or election has too many
    holders. It is invalid if it asks for faults and none meets its code.

    Args:
        count: The number of hosts, from 1 to 7.
        settings: Keyword arguments for every `Host`, plus the marker's `nemesis` and `per_s`.
        seed: Determines all random choices, including those of the `random` module.

    Example:
        ```python
        import pytest

        @pytest.mark.quorate(hosts=3, virtual=True, nemesis="kills,cuts", seeds=20)
        def test_a_write_survives(quorate_cluster):
            async def scenario():
                kv = quorate_cluster.hosts["a"].kv
                await kv.put("colour", "red", timeout=20)
                await quorate_cluster.calm()
                assert await kv.get("colour") == "red"

            quorate_cluster.run(scenario())
        ```
    """

    cluster: VirtualCluster
    begins_with_test = False

    def __init__(self, count: int, settings: dict[str, Any], *, seed: int) -> None:
        nemesis, per_s = settings.pop("nemesis", ()), settings.pop("per_s", PER_S)
        cluster = VirtualCluster(count, settings, seed=seed, nemesis=nemesis, per_s=per_s)
        if not has_time_machine():
            warnings.warn(MISSING, stacklevel=1)
        super().__init__(cluster.loop, cluster)
        self.seed = seed
        self._nemesis = cluster.nemesis
        self._guard = InvariantChecker(cluster.world)
        self._began = self._calmed = self._is_recovering = False
        self._runs = 0
        self._limit = asyncio.Timeout(None)
        self.faults = Injection(cluster, kinds_of(nemesis), per_s, self._programs.is_used)
        self.without_faults: list[str] = []
        """A warning for each `run` that got no fault, unless it passed `faults=False`."""
        self.adds_note = True
        """Whether an exception gets the timeline as a note. Pytest's report shows it instead."""

    def _make_programs(self) -> VirtualPrograms:
        return VirtualPrograms(self.cluster.loop.processes)

    def run(
        self,
        scenario: Coroutine[Any, Any, Any],
        timeout: float = 60.0,
        *,
        faults: bool | None = None,
    ) -> Any:
        """Run a coroutine in virtual time, under the marker's faults.

        Args:
            scenario: The coroutine to run.
            timeout: Virtual seconds to wait for it. Defaults to 60.
            faults: Whether to inject faults. By default they are injected until `calm` is called.
                A run without faults first waits until the hosts have recovered from earlier ones.

        Returns:
            The coroutine's result.

        Raises:
            AssertionError: The simulator detected an invariant violation.
            TimeoutError: The coroutine did not finish in time.
        """
        __tracebackhide__ = True
        if self.loop.is_running():
            return super().run(scenario, timeout)  # raises `UsageError`
        if not self._began:
            self._began = True
            self._guard.begin()
        self._runs += 1
        self._calmed &= not faults
        injection, was_calm = self.faults, self._calmed
        struck, calls = len(injection.struck), injection.calls
        with self._explained(), changed((*self._guard.changes(), *injection.changes())):
            if faults is not False and not was_calm:
                injection.begin()
            elif self._is_recovering:
                self.loop.run_until_complete(self._recover_if_possible())
            try:
                result = self._run_within(scenario, timeout)
                self._programs.check_tasks()
            finally:
                injection.calm()
                self._is_recovering = len(injection.struck) > struck and not self._calmed
        only_calms = self._calmed and not was_calm and injection.calls == calls
        expected = injection.wanted and faults is not False and not only_calms
        if expected and len(injection.struck) == struck:
            self._note_no_faults(was_calm)
        return result

    def _run_within(self, scenario: Coroutine[Any, Any, Any], timeout: float) -> Any:
        __tracebackhide__ = True

        async def limited() -> Any:
            __tracebackhide__ = True
            async with limit:
                return await scenario

        limit = self._limit = asyncio.Timeout(timeout and self.loop.time() + timeout)
        try:
            return super().run(limited(), math.inf)
        except TimeoutError as error:
            if not error.args and limit.expired():
                error.args = (f"the run did not end within timeout={timeout:g} virtual seconds",)
            raise

    async def _recover(self, timeout: float) -> None:
        async with self.cluster.deploying, asyncio.timeout(timeout):
            await self.cluster.complete()
        await super().calm(timeout)

    async def _recover_if_possible(self) -> None:
        with suppress(TimeoutError, QuorateError):  # the test itself may have killed a majority
            await self._recover(RECOVERY_S)

    def _note_no_faults(self, was_calm: bool) -> None:
        why = (
            "calm() had stopped them; faults=True resumes them" if was_calm else "it was too short"
        )
        self.without_faults.append(
            f"no fault was injected in run {self._runs} of this test, because {why}. "
            "If that is intended, call run(..., faults=False)."
        )

    @property
    def never_reached(self) -> list[str]:
        """The situations, such as "a lost lock", that this seed has not reached so far."""
        return [name for name in OF_APPLICATIONS if not self.cluster.world.coverage[name]]

    async def deploy(self, agents: Iterable[Any] = (), on_start: Hooks | None = None) -> None:
        async with self.cluster.deploying:
            await super().deploy(agents, on_start)

    async def _replace(self, host: Host) -> None:
        await self.cluster.replace(host)

    async def skip(self, seconds: float) -> None:
        """Let time pass without simulating the idle part of it.

        Sleeps, reminders, schedules, delays and TTLs end in order on the way, and no lease is lost.
        The marker's faults and the test's time limit are suspended meanwhile.

        Args:
            seconds: How much time passes.

        Raises:
            UsageError: `seconds` is not a non-negative number.
            TimeoutError: The application was busy for an hour of this time.
        """
        check_seconds("skip()", seconds)
        limit, began_s = self._limit, self.loop.time()
        limit_s = limit.when()
        has_faults = self.faults.wanted and self.faults.is_on()
        limit.reschedule(None)
        self._nemesis.note(f"skip {seconds:g} s")
        if has_faults:
            self.faults.calm()
        try:
            await skip_time(self.cluster.world, self.hosts, seconds)
        finally:
            with suppress(RuntimeError):  # the run has ended without waiting for the skip
                limit.reschedule(limit_s and limit_s + self.loop.time() - began_s)
        if has_faults and not self._calmed:
            self.faults.begin()

    # --- the faults that a test chooses -----------------------------------------------------------

    def _host_ids(self) -> Collection[str]:
        return self.cluster.world.machines

    def _choose(self, *words: str) -> None:
        self.faults.situations.has_faults = True
        self._nemesis.note(*words)

    async def _set_links(self, pairs: list[tuple[str, str]], delay_ms: int | None) -> None:
        network = self.cluster.world.network
        self._choose(f"delay by {delay_ms} ms" if delay_ms else "cut", *map(">".join, pairs))

        def inject(link: Link) -> None:
            link.fault.slow_s = (delay_ms or 0) / 1000
            if not delay_ms:
                network.block(link, SILENCE_S)

        for pair in pairs:
            link = network.links[pair]
            network.unblock(link)
            inject(link)
            self._nemesis.chosen[pair] = functools.partial(inject, link)

    async def _target(self, verb: str, host: str) -> SharedMachine:
        """Announce an action, and return the machine once its pending kills and starts are done."""
        self._check(host)
        self._choose(verb, host)
        machine: Any = self.cluster.world.machines[host]
        await machine.settled()
        return machine

    async def pause(self, host: str) -> None:
        """Freeze a host, as SIGSTOP does, until `heal`.

        Args:
            host: The ID of the host.
        """
        machine = await self._target("pause", host)
        if host in self.hosts:
            self._nemesis.chosen[host] = machine.pause
            machine.pause()

    async def heal(self) -> None:
        """Restore all links and resume paused hosts. Hosts that are down stay down."""
        self._nemesis.note("heal")
        self._nemesis.chosen.clear()
        self.cluster.world.network.heal()
        for machine in self.cluster.world.machines.values():
            machine.resume()

    async def kill(self, host: str) -> None:
        """Kill a host, as SIGKILL does. It stays down until `start` or `calm`.

        Args:
            host: The ID of the host.
        """
        machine = await self._target("kill", host)
        self._nemesis.out.add(host)
        machine.kill()
        await machine.settled()

    async def stop(self, host: str) -> None:
        """Stop a host gracefully, as SIGTERM does. It stays down until `start` or `calm`.

        Args:
            host: The ID of the host.
        """
        await self._target("stop", host)
        self._nemesis.out.add(host)
        if host in self.hosts:
            await self.cluster.stop_host(host)

    async def start(self, host: str | list[Any]) -> None:  # pyright: ignore[reportIncompatibleMethodOverride]
        """Start a host that is down, with its data and its hooks, and wait until it listens.

        Args:
            host: The ID of the host. The fixture passes the agent classes, to start all hosts.
        """
        if not isinstance(host, str):
            await super().start(host)
            self.cluster.hosts = RunningHosts(self.cluster.hosts)
            return
        machine = await self._target("start", host)
        self._nemesis.out.discard(host)
        self._nemesis.start(machine)
        await machine.settled()

    def end(self) -> None:
        """Stop the cluster. After a violation, discard it without a graceful shutdown."""
        if self.cluster.world.findings:
            self.loop.close()
        else:
            self.cluster.loop.processes.cancel_test_tasks()
            if self._nemesis.chosen:  # a paused host could not stop
                self.loop.run_until_complete(self.heal())
            super().end()

    def around(self, test: Test, classes: list[Any]) -> Test:
        """Make an `async def` test run in virtual time, in one step of the real loop."""

        async def scenario(*args: Any, **kwargs: Any) -> None:
            __tracebackhide__ = True
            with _outside_of_task():
                self.run(test(*args, **kwargs), TEST_S)

        return scenario

    def around_plain(self, test: Callable[..., None]) -> Callable[..., None]:
        """Wrap a plain test, so that it also sees the simulated time between its calls of `run`."""

        @functools.wraps(test)
        def simulated(*args: Any, **kwargs: Any) -> None:
            __tracebackhide__ = True
            with self.cluster.loop.patches.applied():
                return test(*args, **kwargs)

        return simulated

    async def calm(self, timeout: float = 30.0) -> None:
        """End all faults, and wait until every host serves again.

        Args:
            timeout: Virtual seconds to wait for restarts, and again for readiness. Defaults to 30.

        Raises:
            TimeoutError: The hosts did not restart in time.
        """
        self._calmed = True
        if self._nemesis.chosen or self._nemesis.out:
            self._nemesis.chosen.clear()
            self._nemesis.out.clear()
            self._nemesis.calm()
        self.faults.calm()
        await self._recover(timeout)

    @contextmanager
    def _explained(self) -> Generator[None]:
        """Add the timeline to any exception."""
        try:
            with self.cluster.world.isolated():
                yield
        except BaseException as error:
            if self.adds_note:
                lines = self.faults.timeline.render()
                error.add_note(f"seed {self.seed}, in virtual seconds:\n{lines}")
            raise


@contextmanager
def _outside_of_task() -> Generator[None]:
    """Let the virtual loop run tasks. A thread has only one current task."""
    tasks: Any = asyncio.tasks
    loop, task = asyncio.get_running_loop(), asyncio.current_task()
    tasks._leave_task(loop, task)
    try:
        yield
    finally:
        tasks._enter_task(loop, task)
