"""Pytest fixtures that test a workload on real host processes under injected faults.

The code under test is a `Workload`, which runs inside the hosts. The test starts the load, injects
faults and checks the history. When the test ends, all processes stop and a report is written.
Pytest loads this plugin as `quorate-chaos`. It reads every name of a plugin, which would resolve a
`lazy import`, so the slow imports are inside functions.

The keywords of `@pytest.mark.chaos` are the fields of `RunOptions`. In a marked test, `cluster`,
`nemesis` and `history` are short for `chaos_cluster`, `chaos_nemesis` and `chaos_history`.
"""

import asyncio
import math
import shlex
from collections.abc import Collection, Coroutine, Iterator
from contextlib import suppress
from pathlib import Path
from traceback import TracebackException
from typing import TYPE_CHECKING, Any

import pytest

from quorate.chaos.application.chosen_faults import ChosenFaults

if TYPE_CHECKING:
    from quorate.chaos.live.cluster.cluster import LabCluster
    from quorate.chaos.live.runner.runner import Run
    from quorate.consistency.check.history import History
    from quorate.consistency.check.verdict import Verdict

END_S = 60.0
LEADER_S = 30.0
RESULT = "quorate_chaos_result"
"""The user property that carries a test's summary, also from a worker of pytest-xdist."""
FAILURE = pytest.StashKey[str | None]()
"""Why a chaos test failed: empty if it passed, and None if it did not finish."""


def pytest_configure(config: pytest.Config) -> None:
    """Register the `chaos` marker.

    Args:
        config: Pytest's configuration.
    """
    config.addinivalue_line(
        "markers",
        'chaos(hosts=3, nemesis="none", seconds=20, workload="register", **options): '
        "configures the fixtures `cluster`, `nemesis` and `history`",
    )


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> None:
    """Note how a test ended, for its report.

    Args:
        item: The test.
        call: The outcome of its setup, call or teardown.
    """
    if FAILURE not in item.stash:
        return
    if call.when == "call" and call.excinfo is None:
        item.stash[FAILURE] = ""
    elif call.excinfo is not None and not call.excinfo.errisinstance(pytest.skip.Exception):
        # Unlike `str(error)`, this survives an exception whose `__str__` raises.
        first_line = str(TracebackException.from_exception(call.excinfo.value)).partition("\n")[0]
        item.stash[FAILURE] = f"{call.excinfo.typename}: {first_line}".removesuffix(": ")


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """Print the outages, the verdict and the path of the report of each chaos test.

    Args:
        terminalreporter: Pytest's terminal writer.
    """
    for reports in list(terminalreporter.stats.values()):
        for report in reports:
            properties: list[tuple[str, object]] = getattr(report, "user_properties", [])
            text = next((entry[1] for entry in properties if entry[0] == RESULT), None)
            if text and report.when == "teardown":
                terminalreporter.write_sep("-", f"quorate chaos: {report.nodeid}")
                terminalreporter.write_line(text)


class ChaosCluster(ChosenFaults):
    """Controls the hosts and the load of a chaos test. Provided by the `chaos_cluster` fixture.

    Faults that the test injects, through these methods or through `lab`, appear in its report.

    Args:
        loop: The event loop on which scenarios run.
        run: The chaos test that owns the hosts.

    Example:
        ```python
        import pytest

        @pytest.mark.chaos(hosts=3, nemesis="halves", seconds=20, workload="register")
        def test_registers_are_linearizable(cluster, nemesis, history):
            async def scenario():
                await cluster.load()
                await nemesis.run()
                await cluster.rest(3)
                await cluster.unload()

            cluster.run(scenario())
            history.must_hold()
        ```
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, run: Run) -> None:
        self.loop = loop
        self._run = run

    @property
    def lab(self) -> LabCluster:
        """The host processes and their links, to kill, pause or partition them directly."""
        assert self._run.cluster is not None
        return self._run.cluster

    @property
    def hosts(self) -> tuple[str, ...]:
        """The IDs of all hosts: `a`, `b`, `c` and so on."""
        return self.lab.hosts

    def run(self, scenario: Coroutine[Any, Any, Any], timeout: float = 600.0) -> Any:
        """Run a coroutine to completion on the cluster's event loop.

        Args:
            scenario: The coroutine to run.
            timeout: Seconds to wait for it. Defaults to 600.

        Returns:
            The coroutine's result.

        Raises:
            TimeoutError: The coroutine did not finish in time.
        """
        return self.loop.run_until_complete(asyncio.wait_for(scenario, timeout))

    async def load(self) -> None:
        """Start the workload's clients on every host, including hosts that restart later."""
        await self._run.load()

    async def calm(self) -> None:
        """Run without faults for the marker's `calm_s` seconds (3 by default), as a baseline."""
        await self._run.calm()

    async def rest(self, seconds: float) -> None:
        """Wait while the load continues.

        Args:
            seconds: How long to wait.
        """
        await self._run.rest(seconds)

    async def leader(self) -> str:
        """Find the current leader.

        Returns:
            The ID of the host that leads in the highest term.

        Raises:
            LabError: There was no leader for 30 seconds.
        """
        return await self.lab.leader(LEADER_S)

    def _host_ids(self) -> Collection[str]:
        return self.hosts

    async def _set_links(self, pairs: list[tuple[str, str]], delay_ms: int | None) -> None:
        from quorate.chaos.live.cluster.links import Condition

        fault = Condition("slow", latency_ms=delay_ms) if delay_ms else Condition("black_hole")
        await self.lab.links.apply(dict.fromkeys(pairs, fault))

    async def heal(self) -> None:
        """Restore all links and resume paused hosts. Hosts that are down stay down."""
        for host in sorted(self.lab.paused):
            self.lab.resume(host)
        await self.lab.links.heal()

    async def kill(self, host: str) -> None:
        """Kill a host with SIGKILL. It stays down until `start` or `unload`.

        Args:
            host: The ID of the host.
        """
        self._check(host)
        await self.lab.kill(host)

    async def stop(self, host: str) -> None:
        """Stop a host gracefully with SIGTERM. It stays down until `start` or `unload`.

        Args:
            host: The ID of the host.
        """
        self._check(host)
        await self.lab.terminate(host)

    async def start(self, host: str) -> None:
        """Start a host that is down, with its data and its clients, and wait until it listens.

        Args:
            host: The ID of the host.

        Raises:
            LabError: The host did not start.
        """
        self._check(host)
        await self.lab.start_host(host)

    async def pause(self, host: str) -> None:
        """Freeze a host with SIGSTOP, until `heal`.

        Args:
            host: The ID of the host.
        """
        self._check(host)
        self.lab.pause(host)

    async def unload(self) -> None:
        """Heal all faults, stop the clients, and do the final reads on every host.

        Raises:
            LabError: A host did not restart, or did not become ready.
        """
        await self._run.heal()
        await self._run.unload()
        await self._run.read_finally()


class ChaosNemesis:
    """Injects the faults that the marker names. Provided by the `chaos_nemesis` fixture.

    Args:
        run: The chaos test that owns the hosts.
    """

    def __init__(self, run: Run) -> None:
        self._run = run

    @property
    def faults(self) -> list[dict[str, Any]]:
        """The fault events so far. Each fault has one event for its start and one for its end."""
        return [event for event in self._run.faults if "id" not in event]  # not the test's own

    async def run(self, seconds: float | None = None) -> None:
        """Inject faults repeatedly, then heal them all.

        Args:
            seconds: How long to inject faults. Defaults to the marker's `seconds`.

        Raises:
            LabError: The cluster could not be healed, for example because a host did not restart.
        """
        await self._run.inject_fault(self._run.options.seconds if seconds is None else seconds)


class ChaosHistory:
    """The clients' recorded calls and results. Provided by the `chaos_history` fixture.

    Args:
        run: The chaos test that records the history.
    """

    def __init__(self, run: Run) -> None:
        self._run = run

    def so_far(self) -> History:
        """Read the history that has been recorded so far.

        Returns:
            The operations of all clients, in time order.
        """
        return self._run.folder.history()

    def check(self) -> list[Verdict]:
        """Run the workload's checkers on the history so far.

        Returns:
            One verdict per checker. If `Workload.check` raises an exception, the verdict is
            `unknown`.
        """
        from quorate.chaos.live.runner.verdicts import ask

        return ask(self._run.workload.check, self.so_far())

    def outage(self, level: str, kind: str = "write", *, host: str | None = None) -> float:
        """Measure the longest outage of a consistency level so far.

        Args:
            level: The `level` that the workload gave to `client.op`, such as `"strong"`.
            kind: `"write"` or `"read"`.
            host: The host that was called. Defaults to the cluster, which serves while any host
                does.

        Returns:
            The length in seconds: 0 if there was no outage, and infinity if one has not ended.

        Raises:
            AssertionError: No such call was recorded.
        """
        from quorate.chaos.report.outages import outages

        services = outages(self.so_far(), self._run.faults)
        for one in services:
            if (one.level, one.kind, one.host) == (level, kind, host):
                return one.longest_s if all(gap.recovered for gap in one.outages) else math.inf
        recorded = ", ".join(dict.fromkeys(one.name for one in services)) or "no calls"
        where = f" on host {host!r}" if host else ""
        raise AssertionError(f"no {level} {kind}s were recorded{where}; the history has {recorded}")

    def must_hold(self) -> None:
        """Assert that every checker's verdict is `held`.

        Raises:
            AssertionError: A checker found a violation or could not decide. The message includes
                any counterexample.
        """
        for verdict in self.check():
            assert verdict.verdict == "held", verdict.text()


@pytest.fixture
def _chaos_run(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Any]:
    from quorate.chaos.live.runner.manual import ManualRun
    from quorate.chaos.live.runner.options import RunOptions

    test: Any = request.node
    test.stash[FAILURE] = None
    marker = test.get_closest_marker("chaos")
    wanted: dict[str, Any] = {"folder": tmp_path / "runs"}
    wanted |= dict(marker.kwargs) if marker is not None else {}
    loop = asyncio.new_event_loop()
    run = ManualRun(RunOptions(**wanted), test.name, shlex.join(["pytest", test.nodeid]))
    opened = run.opened()
    try:
        loop.run_until_complete(opened.__aenter__())
        try:
            yield loop, run
        finally:
            ending = asyncio.wait_for(opened.__aexit__(None, None, None), END_S)
            loop.run_until_complete(ending)
        result = loop.run_until_complete(run.finish(test.stash[FAILURE]))
        if result.report is not None:
            test.user_properties.append((RESULT, "\n".join(result.ending())))
    finally:
        if not run.folder.closed:
            run.folder.close()
        loop.run_until_complete(loop.shutdown_asyncgens())
        loop.close()


@pytest.fixture
def chaos_cluster(_chaos_run: Any) -> ChaosCluster:
    """Start hosts behind proxies, as configured by the `chaos` marker (three by default)."""
    loop, run = _chaos_run
    return ChaosCluster(loop, run)


@pytest.fixture
def chaos_nemesis(_chaos_run: Any) -> ChaosNemesis:
    """Provide the nemesis, which injects the marker's faults when the test runs it."""
    return ChaosNemesis(_chaos_run[1])


@pytest.fixture
def chaos_history(_chaos_run: Any) -> ChaosHistory:
    """Provide the history that the workload's clients record."""
    return ChaosHistory(_chaos_run[1])


def _for_marked_tests(name: str) -> Any:
    """Make a short alias of a fixture. An unmarked test gets the fixture that the alias hides."""

    def fixture(request: pytest.FixtureRequest) -> Any:
        if request.node.get_closest_marker("chaos") is None:
            with suppress(pytest.FixtureLookupError):
                return request.getfixturevalue(name)  # that of a plugin that was loaded earlier
            pytest.fail(
                f"the fixture {name!r} is quorate's, and requires @pytest.mark.chaos: add the "
                f"marker, use chaos_{name}, or define your own fixture",
                pytrace=False,
            )
        return request.getfixturevalue(f"chaos_{name}")

    fixture.__doc__ = f"`chaos_{name}`, in tests that are marked `chaos`."
    return pytest.fixture(fixture, name=name)


cluster, nemesis, history = map(_for_marked_tests, ("cluster", "nemesis", "history"))


@pytest.fixture
def _quorate_virtual() -> Any:
    """Provide the class that `quorate_cluster` uses for `virtual=True`."""
    from quorate.chaos.application.cluster_fixture import VirtualRun

    return VirtualRun
