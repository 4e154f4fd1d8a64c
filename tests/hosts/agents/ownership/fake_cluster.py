"""Agents with ownership, on a fake group in virtual time."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from quorate.consistency.guarantees.session import Session
from quorate.core.errors import QuorateError
from quorate.hosts.agents.ownership.ownership import Ownership
from tests.core.group.fake_group import MiniGroup
from tests.core.group.virtual import run_virtual
from tests.hosts.agents.reminders.fake_cluster import FakeCluster, MiniEngine

SCENARIO_S = 3600.0
"""In virtual time."""


class NoKeys:
    """A stub for the token issuer. These tests read no tokens."""

    async def ready(self, timeout: float | None = None) -> None:
        return None

    def is_ready(self) -> bool:
        return True

    def token(self, past: Any) -> bytes:
        return b""

    read: Any = None
    prune: Any = None


def session() -> Session:
    return Session(NoKeys())


class OwnershipCluster(FakeCluster):
    """Hosts a, b and c with ownership."""

    def __init__(self, mini: MiniGroup, ownership: type[Ownership] = Ownership) -> None:
        super().__init__(mini)
        for engine in self.engines.values():
            _equip(engine, ownership)

    def ownership(self, at: str = "a") -> Ownership:
        return self.engines[at].parts.ownership

    async def owned(self, cls: Any, name: str, owner: Any, at: str = "a", **options: Any) -> Any:
        """Start an agent at host a that belongs to `owner`, as `host.agents.start` does."""
        engine = self.engines[at]
        owners = await self.ownership(at).owners_of(owner, engine.now() + 5)
        return await self.start(cls, name, at, owners=owners, **options)

    def lives(self, name: str, at: str = "a") -> bool:
        return self.engines[at].group.machine.agent(name) is not None

    async def stop(self) -> None:
        await super().stop()
        for engine in self.engines.values():
            await engine.parts.ownership.wait_stopped()


def _equip(engine: MiniEngine, ownership: type[Ownership]) -> None:
    me: Any = engine
    made = engine.parts.ownership = ownership(me.context, engine.bindings, engine.this_host)
    engine.listeners.append(made.on_applied)

    def on_entry(changes: list[Any], downs: list[Any]) -> None:
        gone = [lease for lease, ttl_ms, _ in engine.group.machine.lease_changes if ttl_ms == 0]
        if gone:
            made.leases.granted.on_gone(gone)

    engine.listeners.append(on_entry)
    heard = engine.host.hear_of

    def hear_of(leader: str | None) -> None:
        heard(leader)
        made.leases.granted.on_leader()

    engine.host.hear_of = hear_of  # type: ignore[method-assign]


def run_on_fakes(
    scenario: Callable[[OwnershipCluster], Awaitable[None]], ownership: type[Ownership] = Ownership
) -> None:
    """Run a scenario in virtual time, and check that nothing is left running."""

    async def tell() -> None:
        async with MiniGroup("abc") as mini:
            harness = OwnershipCluster(mini, ownership)
            await harness.join()
            try:
                async with asyncio.timeout(SCENARIO_S):
                    await scenario(harness)
            except TimeoutError as error:
                if isinstance(error, QuorateError):
                    raise
                raise AssertionError("the story waits for ever") from error
            finally:
                await harness.stop()

    run_virtual(tell())


def begin(work: Any, name: str = "job") -> asyncio.Task[Any]:
    return asyncio.get_running_loop().create_task(work, name=name)
