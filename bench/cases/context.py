"""The context that a benchmark runs in.

A benchmark receives a plan, the systems to measure and temporary folders. It records plain values
for the result file. Its processes are stopped however it ends.
"""

import random
import shutil
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from quorate.bench.machine_info import disk
from quorate.bench.paired_ratios import Figure
from quorate.bench.plan import Plan
from quorate.bench.systems.agent_system import AgentSystem
from quorate.bench.systems.base import System
from quorate.bench.systems.quorate_kv import QuorateGroup
from quorate.chaos.process.errors import ChildFailed

SYNC_PROBE_S = 0.2


class DidNotStart(ChildFailed):
    """A peer did not start. The message gives the reason and the peer's last output."""


@dataclass(slots=True)
class Context:
    """The state of one benchmark run."""

    plan: Plan
    systems: list[type[System]]
    """The key-value systems to measure, quorate first."""
    agent_systems: list[type[AgentSystem]]
    """The agent systems to measure, quorate first."""
    folder: Path
    echo: Callable[[str], None]
    """Reports progress to the user."""
    rng: random.Random
    found: dict[str, Any] = field(default_factory=dict[str, Any])
    """The results so far, by benchmark. They are kept if the run is interrupted."""
    sync_us: list[float] = field(default_factory=list[float])
    """The disk's sync time before each system started, which shows how busy the machine was."""
    lost: dict[str, str] = field(default_factory=dict[str, str])
    """Maps each peer that failed or did not start to the reason."""
    _folders: int = 0

    @property
    def figures(self) -> dict[str, Figure]:
        """The paired ratios and the counts so far, by their keys in `report.figures`."""
        return self.found.setdefault("figures", {})

    def systems_for(self, op: str) -> list[type[AgentSystem]]:
        """Return the agent systems that have an operation, and are fast enough for the plan."""
        kinds = [kind for kind in self.agent_systems if op in kind.ops]
        return [kind for kind in kinds if self.plan.slow_peers or not kind.slow]

    @asynccontextmanager
    async def fresh_folder(self, name: str) -> AsyncGenerator[Path]:
        """Create an empty folder on the measured disk and remove it afterwards."""
        self._folders += 1
        folder = self.folder / f"{self._folders:03d}-{name}"
        folder.mkdir(parents=True)
        try:
            yield folder
        finally:
            shutil.rmtree(folder, ignore_errors=True)

    @asynccontextmanager
    async def unless_lost(self, kind: type[System | AgentSystem]) -> AsyncGenerator[None]:
        """Record a peer's failure and let the benchmark continue. Enter this before `running`.

        A peer that does not start is skipped for the rest of the run.
        """
        try:
            yield
        except ChildFailed as error:
            if issubclass(kind, QuorateGroup):
                raise
            # Results are published, so a traceback with local paths goes only to the terminal.
            text = str(error).rstrip()
            self.lost[kind.name] = text.splitlines()[-1] if '  File "' in text else text
            self.echo(f"{kind.name} is skipped: {error}")
            if isinstance(error, DidNotStart):
                self.systems = [each for each in self.systems if each is not kind]
                self.agent_systems = [each for each in self.agent_systems if each is not kind]

    @asynccontextmanager
    async def running[Kind: System | AgentSystem](
        self, make: Callable[[], Kind]
    ) -> AsyncGenerator[Kind]:
        """Start a system in an empty folder. Afterwards, stop it and remove its data."""
        system = make()
        async with self.fresh_folder(system.name) as folder:
            self.sync_us.append(disk(folder, SYNC_PROBE_S)["fdatasync_4k_p50_us"])
            try:
                await _start(system, folder)
                yield system
            finally:
                await system.stop()

    @asynccontextmanager
    async def running_together[Kind: System | AgentSystem](
        self, kinds: Iterable[type[Kind]]
    ) -> AsyncGenerator[dict[str, Kind]]:
        """Run several systems at once, and yield those that started, by name."""
        systems: dict[str, Kind] = {}
        async with AsyncExitStack() as stack:
            for kind in list(kinds):
                async with self.unless_lost(kind):
                    systems[kind.name] = await stack.enter_async_context(self.running(kind))
            yield systems


async def _start(system: System | AgentSystem, folder: Path) -> None:
    """Start a system. A peer's error becomes `DidNotStart`, and quorate's fails the benchmark."""
    try:
        await system.start(folder)
    except Exception as error:
        if isinstance(system, QuorateGroup):
            raise
        text = str(error) if isinstance(error, ChildFailed) else f"{type(error).__name__}: {error}"
        raise DidNotStart(text) from error


Ask = Callable[[Context], Awaitable[None]]
"""A benchmark. It updates `context.found` as it goes, so an interruption loses no results."""
