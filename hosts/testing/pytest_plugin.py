"""The pytest plugin `quorate`, which gives a test its own cluster in the test's process.

The cluster uses real files and loopback sockets, and is deleted after the test. It has one host
unless the `quorate` marker asks for more.

    @pytest.mark.quorate(hosts=3, agents=[Cart])
    async def test_a_cart(quorate_cluster):
        cart = await quorate_cluster.hosts["a"].agents.start(Cart, "cart:1")
        assert await cart.add("apple", 2) == 2

An `async def` test shares its event loop with the cluster. pytest-asyncio or anyio can run that
loop; otherwise this plugin does. A plain test passes its coroutines to `quorate_cluster.run`. With
`virtual=True` the same test runs in virtual time; see `quorate.chaos.application.cluster_fixture`.

pytest reads every attribute of a plugin, which would resolve a `lazy import` in every session, so
the slow imports are inside functions.
"""

import asyncio
import difflib
import functools
import inspect
import math
from collections.abc import Callable, Coroutine, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, cast

import pytest

from quorate.core.errors import UsageError
from quorate.core.telemetry.usage_warnings import warn_once
from quorate.hosts.testing.cluster_programs import HostPrograms, StartHook
from quorate.hosts.testing.rolling_restart import restart_when_safe

if TYPE_CHECKING:
    from quorate.hosts.node.host import Host
    from quorate.hosts.testing.cluster import Cluster

Test = Callable[..., Coroutine[Any, Any, None]]
FIXTURE = "quorate_cluster"
START_TIMEOUT_S = 30.0
VIRTUAL_OPTIONS = ("virtual", "nemesis", "per_s", "seed", "seeds")
FAST = {"heartbeat_s": 0.05, "election_min_s": 0.25, "election_max_s": 0.5}

Hooks = StartHook | Sequence[StartHook]

pytest_plugins = ["quorate.chaos.application.plugin"]  # the hooks of tests in virtual time


def pytest_configure(config: pytest.Config) -> None:
    """Register the `quorate` marker."""
    config.addinivalue_line(
        "markers",
        "quorate(hosts=1, agents=[], on_start=None, **settings): the cluster that "
        "`quorate_cluster` starts; with "
        'virtual=True, nemesis="kills,cuts", seeds=10 it runs in virtual time',
    )


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Parametrize a virtual-time test over its seeds."""
    marker = metafunc.definition.get_closest_marker("quorate")
    if marker is None or FIXTURE not in metafunc.fixturenames or "seeds" not in marker.kwargs:
        return
    seeds = marker.kwargs["seeds"]
    numbers = range(seeds) if isinstance(seeds, int) else list(seeds)
    if isinstance(seeds, int) and seeds < 1:
        pytest.fail(
            f"seeds={seeds} runs nothing: it is a count. For seed 0, write seeds=[0]", False
        )
    metafunc.parametrize(FIXTURE, numbers, indirect=True, ids=[f"seed{n}" for n in numbers])


def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    """Run an `async def` test that uses the cluster, if no other plugin has run it."""
    test = pyfuncitem.obj
    if FIXTURE not in pyfuncitem.fixturenames or not inspect.iscoroutinefunction(test):
        return None
    from quorate.core.values.typed.type_hints import call_signature

    names = call_signature(test).parameters
    arguments = {name: value for name, value in pyfuncitem.funcargs.items() if name in names}
    asyncio.run(test(**arguments))
    return True


def _listed(hooks: Hooks) -> Sequence[StartHook]:
    return cast("Any", hooks if isinstance(hooks, list | tuple) else [hooks])


class RunningCluster:
    """The value of the `quorate_cluster` fixture: a cluster and its event loop.

    Attributes:
        cluster: The `Cluster`, for killing and restarting hosts.
        loop: The event loop on which the hosts run.
    """

    begins_with_test = True
    """Whether the cluster starts inside an `async def` test, on that test's loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop, cluster: Cluster) -> None:
        self.loop = loop
        self.cluster = cluster
        self._programs = cluster._programs = self._make_programs()  # pyright: ignore[reportPrivateUsage]

    def _make_programs(self) -> HostPrograms:
        return HostPrograms()

    @property
    def hosts(self) -> dict[str, Host]:
        """The running hosts by ID: "a", "b", "c" and so on."""
        return self.cluster.hosts

    def on_start(self, hook: StartHook) -> None:
        """Run `hook(host)` on every running host, and again whenever a host restarts.

        The hook runs in a task of its host, once that host is ready. It may run for ever, or create
        tasks and return. An exception in it fails the test.

        Args:
            hook: A function of one host, usually `async`.

        Raises:
            UsageError: `hook` is not callable.
        """
        self._programs.add(hook)

    def spawn[T](self, host_id: str, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Run a coroutine once, in a task that ends when its host is killed or stopped.

        Args:
            host_id: The ID of the host.
            work: The coroutine.

        Returns:
            The task.

        Raises:
            UsageError: The host is not running.
        """
        if host_id not in self.hosts:
            work.close()
            raise UsageError(f"host {host_id!r} is not running; running: {', '.join(self.hosts)}")
        return self._programs.spawn(self.hosts[host_id], work)

    def run(
        self,
        scenario: Coroutine[Any, Any, Any],
        timeout: float = 60.0,
        *,
        faults: bool | None = None,
    ) -> Any:
        """Run a coroutine on the cluster's loop, from a test that is not async.

        Args:
            scenario: The coroutine.
            timeout: Seconds to wait.
            faults: Whether to inject the marker's faults. Only virtual time has any.

        Returns:
            The result of the coroutine.

        Raises:
            TimeoutError: The coroutine did not finish in time.
            UsageError: The test is async, and must await the coroutine itself.
        """
        __tracebackhide__ = True
        if self.loop.is_running():
            scenario.close()
            raise UsageError(
                "this test runs on the cluster's own loop: await the coroutine directly"
            )
        watched = self._programs.watch(scenario)
        return self.loop.run_until_complete(asyncio.wait_for(watched, timeout))

    async def deploy(self, agents: Iterable[Any] = (), on_start: Hooks | None = None) -> None:
        """Restart the running hosts gracefully, one at a time, each when it is safe to stop.

        Afterwards, `hosts` has new objects, and the handles of the old ones raise `Stopped`.

        Args:
            agents: Agent classes to register on every host that starts from now on. Each replaces
                the class of the same kind. By default the code stays the same.
            on_start: A hook, or a list of them, to replace the present ones.

        Raises:
            Timeout: A host did not become safe to stop, or ready, within 120 seconds.
        """
        from quorate.hosts.agents.model.former_names import kind_of

        classes = list(agents)
        known = {kind for host in self.hosts.values() for kind in host.agents.kinds()}
        if known and classes and known.isdisjoint(map(kind_of, classes)):
            text = f"deploy() replaces none of {sorted(known)}: give a new version the same `kind`"
            warn_once(text, text)
        self._programs.deployed = classes or self._programs.deployed
        if on_start is not None:
            self._programs.replace_hooks(_listed(on_start))
        for host in list(self.hosts.values()):
            await self._replace(host)

    async def leader(self) -> str:
        """Wait for a leader.

        Returns:
            Its ID.
        """
        return (await self.cluster.leader()).id

    async def _replace(self, host: Host) -> None:
        await restart_when_safe(self.cluster, host)

    def around_plain(self, test: Callable[..., None]) -> Callable[..., None]:
        """Wrap a test that is not async."""
        return test

    def around(self, test: Test, classes: list[Any]) -> Test:
        """Wrap an `async def` test so that it starts and stops the cluster."""
        self.loop.close()
        self.cluster.prepare()

        async def scenario(*args: Any, **kwargs: Any) -> None:
            self.loop = asyncio.get_running_loop()
            try:
                await asyncio.wait_for(self.start(classes), START_TIMEOUT_S)
                await self._programs.watch(test(*args, **kwargs))
            finally:
                await asyncio.wait_for(self.cluster.stop(), START_TIMEOUT_S)

        return scenario

    async def calm(self, timeout: float = 30.0) -> None:
        """Stop the fault injection that the marker requested, and wait until all hosts are ready.

        Args:
            timeout: Seconds to wait.

        Raises:
            Unavailable: The hosts were not ready in time.
        """
        await self.cluster.ready(timeout)

    def end(self) -> None:
        """Stop the hosts."""
        self.loop.run_until_complete(asyncio.wait_for(self.cluster.stop(), START_TIMEOUT_S))
        self.loop.run_until_complete(self.loop.shutdown_asyncgens())
        self.loop.close()
        self._programs.check()

    async def start(self, classes: list[Any]) -> None:
        """Start the hosts, register the agent classes and start the hooks."""
        await _start(self.cluster, classes)
        for host in self.hosts.values():
            self._programs.on_started(host)


async def _start(cluster: Cluster, classes: list[Any]) -> None:
    await cluster.start()
    hosts = list(cluster.hosts.values())
    for host in hosts:
        for cls in classes:
            host.agents.register(cls)
    if not classes:
        return
    for host in hosts:
        await host.agents.ready(START_TIMEOUT_S)
    kinds = hosts[0].agents.kinds()
    for host in hosts:
        while any(len(host.agents.classes().get(kind, {})) < len(hosts) for kind in kinds):
            host.check()
            await host.runtime.agents.parts.hosts.changed.wait(math.inf)


@pytest.fixture
def quorate_cluster(request: pytest.FixtureRequest) -> Iterator[RunningCluster]:
    """Start a cluster for one test, and stop it afterwards.

    `@pytest.mark.quorate(...)` configures the cluster. `hosts` is the number of hosts (default 1),
    and `agents` lists the classes to register on every host. `on_start` is a hook, or a list of
    them; see `RunningCluster.on_start`. `virtual=True` selects virtual time, with the options
    `nemesis`, `seed` and `seeds`. Other keywords are host settings.

    Yields:
        The `RunningCluster`.
    """
    marker = request.node.get_closest_marker("quorate")
    wanted: dict[str, Any] = dict(marker.kwargs) if marker is not None else {}
    count, classes = wanted.pop("hosts", 1), list(wanted.pop("agents", ()))
    hooks: Any = wanted.pop("on_start", None) or ()
    settings: dict[str, Any] = {**FAST, **wanted}
    opened = _open(count, settings, request)
    for hook in _listed(hooks):
        opened.on_start(hook)
    test = request.node.obj
    if inspect.iscoroutinefunction(test):
        request.node.obj = functools.wraps(test)(opened.around(test, classes))
        if opened.begins_with_test:
            yield opened
            return
    else:
        request.node.obj = opened.around_plain(test)
    try:
        opened.loop.run_until_complete(asyncio.wait_for(opened.start(classes), START_TIMEOUT_S))
        yield opened
    finally:
        opened.end()


def _open(count: int, settings: dict[str, Any], request: pytest.FixtureRequest) -> RunningCluster:
    is_virtual = settings.pop("virtual", False)
    for name in settings:
        for meant in difflib.get_close_matches(name, VIRTUAL_OPTIONS, n=1, cutoff=0.8):
            if meant != name:
                raise UsageError(f"the quorate marker has no {name!r}; did you mean {meant!r}?")
            if not is_virtual:
                raise UsageError(f"{name}= needs virtual=True in the quorate marker")
    if is_virtual:
        settings.pop("seeds", None)
        make: Callable[..., RunningCluster] = request.getfixturevalue("_quorate_virtual")
        return make(count, settings, seed=getattr(request, "param", settings.pop("seed", 0)))
    from quorate.hosts.testing.cluster import Cluster

    return RunningCluster(asyncio.new_event_loop(), Cluster.local(count, **settings))
