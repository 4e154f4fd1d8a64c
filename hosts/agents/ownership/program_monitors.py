"""Lets programs on this host wait for the death of an agent.

Invariants: a monitor reports exactly one exit, that of the incarnation that was alive when the
monitor was created. If the Raft group confirms that there was none, it reports "not_found". An exit
between creating and awaiting the monitor is not missed.
"""

import asyncio
import weakref
from collections.abc import AsyncIterator, Generator, Iterable
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from quorate.core.errors import QuorateError, Stopped
from quorate.core.system.tasks import resolve, shield
from quorate.hosts.agents.model.names import check_name

if TYPE_CHECKING:
    from quorate.core.machine.records import AgentRecord
    from quorate.hosts.agents.directory.directory import Change
    from quorate.hosts.agents.model.context import AgentContext

NOT_FOUND: Final = "not_found"
MISSED: Final = "it ended while this host was far behind; the reason was not kept"


class Exit(NamedTuple):
    """The end of one incarnation of an agent."""

    name: str
    life: int
    """The incarnation, or 0 if the agent did not exist."""
    reason: str


class Monitor:
    """Watches one agent from the moment of its creation.

    `await monitor` returns the reason for the agent's death. `async for` yields one `Exit`.
    """

    def __init__(self, monitors: Monitors, name: str, life: int) -> None:
        self._monitors = monitors
        self.name = name
        self.life = life
        """The incarnation that is watched, or 0 while none is known."""
        self._future: asyncio.Future[Exit] = monitors.create_future()
        self._given = False

    @property
    def done(self) -> bool:
        """Whether the exit is known."""
        return self._future.done()

    async def wait(self) -> Exit:
        """Wait for the exit. Raises `Unavailable` if the agent's existence cannot be determined."""
        if not self._future.done():
            self._monitors.check_loop()
        if not self.life and not self._future.done():
            await self._monitors.find(self)
        return await shield(self._future)

    def __await__(self) -> Generator[Any, None, str]:
        return self._reason().__await__()

    async def _reason(self) -> str:
        return (await self.wait()).reason

    def __aiter__(self) -> AsyncIterator[Exit]:
        return self

    async def __anext__(self) -> Exit:
        if self._given:
            raise StopAsyncIteration
        found = await self.wait()
        self._given = True
        return found

    def end(self, reason: str) -> None:
        """Report the agent's death."""
        resolve(self._future, Exit(self.name, self.life, reason))

    def fail(self, error: QuorateError) -> None:
        if not self._future.done():
            self._future.set_exception(error)
            self._future.exception()  # mark it as retrieved, in case nobody awaits it

    def __repr__(self) -> str:
        return f"<Monitor of {self.name!r}, life {self.life}{', over' if self.done else ''}>"


class Monitors:
    """The monitors of one host."""

    def __init__(self, context: AgentContext) -> None:
        self._group = context.group
        self.create_future = context.group.own_loop.create_future
        self.check_loop = context.group.own_loop.check
        self._by_name: dict[str, weakref.WeakValueDictionary[int, Monitor]] = {}
        self._number = 0
        self._stopped = False

    def explain(self, reason: str) -> str:
        return reason

    def watch(self, name: str) -> Monitor:
        """Monitor the incarnation known here, or look one up at the first wait. Raises
        `UsageError`.
        """
        record = self._group.machine.agent(check_name(name))
        made = Monitor(self, name, 0 if record is None else record.life)
        if self._stopped:
            made.fail(Stopped("the host stopped"))
        else:
            self._number += 1
            self._by_name.setdefault(name, weakref.WeakValueDictionary())[self._number] = made
        return made

    async def find(self, monitor: Monitor) -> None:
        """Ask the Raft group about an agent that is unknown in the local copy."""
        await self._group.read_point("linearizable", self._group.timeout_s)
        if monitor.life or monitor.done:
            return
        if (record := self._group.machine.agent(monitor.name)) is not None:
            monitor.life = record.life
        else:
            monitor.end(NOT_FOUND)

    # --- events -----------------------------------------------------------------------------------

    def on_applied(self, changes: Iterable[Change]) -> None:
        """Handle the binding changes of an applied log entry."""
        for name, record, why in changes:
            if name in self._by_name:
                self._tell(name, record, why.partition(" ")[2])

    def _tell(self, name: str, record: AgentRecord | None, reason: str) -> None:
        monitors = self._by_name[name]
        for number, monitor in list(monitors.items()):
            if record is not None and not monitor.life:
                monitor.life = record.life
            elif record is None and monitor.life:
                monitor.end(self.explain(reason))
                del monitors[number]
        if not monitors:
            del self._by_name[name]

    def on_snapshot_installed(self) -> None:
        """Report the agents that died in the log entries that a snapshot skipped."""
        for name, monitors in list(self._by_name.items()):
            record = self._group.machine.agent(name)
            for number, monitor in list(monitors.items()):
                if monitor.life and (record is None or record.life != monitor.life):
                    monitor.end(MISSED)
                    del monitors[number]
            if not monitors:
                del self._by_name[name]

    def stop(self) -> None:
        """Fail all monitors with `Stopped`. Safe to call twice."""
        self._stopped = True
        for monitors in self._by_name.values():
            for monitor in list(monitors.values()):
                monitor.fail(Stopped("the host stopped"))
        self._by_name.clear()

    def __len__(self) -> int:
        return sum(map(len, self._by_name.values()))
