"""A message that is delayed on its way to an agent's former host never follows a later one."""

import asyncio
from itertools import pairwise

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.agents.messaging.inbox import Inbox
from tests.scenarios import FAST

pytestmark = pytest.mark.slow


class Notebook(quorate.Agent):
    consistency = "strong"

    async def append(self, line: str) -> None:
        await self.state.put("lines", [*await self.read(), line])

    async def read(self) -> list[str]:
        return await self.state.get("lines", default=[])


def delay_envelopes(monkeypatch, sender, receiver):
    """Hold back the agent messages of one link. Return a function that delivers them."""
    receive, delayed = Inbox._on_envelope, []

    def hold(inbox, peer, envelope):
        if (peer, inbox._host_id) == (sender, receiver):
            delayed.append((inbox, peer, envelope))
        else:
            receive(inbox, peer, envelope)

    def deliver():
        monkeypatch.setattr(Inbox, "_on_envelope", receive)
        for arguments in delayed:
            receive(*arguments)

    monkeypatch.setattr(Inbox, "_on_envelope", hold)
    return deliver


@pytest.mark.parametrize("is_overtaken", [True, False])
@pytest.mark.parametrize(
    "route", ["b", "c", "bb", "cc", "bc", "cb", "ba", "ca", "bcb", "cbc", "bac"]
)
async def test_a_delayed_call_is_refused_only_if_overtaken(monkeypatch, route, is_overtaken):
    """`route` lists the agent's next hosts. A repeated host stands for a restart."""
    async with VirtualCluster.local(3, **FAST) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Notebook)
            await host.agents.ready()
        agents = cluster.hosts["b"].agents
        await (await agents.start(Notebook, "notes", hints={"host": "a"})).read()
        notebook = cluster.hosts["c"].agents.get("notes").options(timeout=30)
        await notebook.read()
        deliver = delay_envelopes(monkeypatch, "c", "a")
        first = asyncio.ensure_future(notebook.append("first"))
        await agents.move("notes", route[0])
        await asyncio.sleep(0.1)  # tidy-ok: virtual time
        if is_overtaken:
            await notebook.append("second")
        for source, target in pairwise(route):
            if source == target:
                engine = cluster.hosts[source].runtime.agents
                engine.parts.restarts.restart(engine.live["notes"], "a test")
            else:
                await agents.move("notes", target)
        await asyncio.sleep(0.1)  # tidy-ok: virtual time
        deliver()
        await asyncio.wait([first])
        assert await notebook.read() == ["second" if is_overtaken else "first"]
        assert isinstance(first.exception(), quorate.NotCommitted) == is_overtaken


class SlowNotebook(Notebook):
    async def append_slowly(self, line: str, seconds: float) -> None:
        await asyncio.sleep(seconds)  # tidy-ok: virtual time
        await self.append(line)

    @quorate.shared
    async def ping(self) -> None:
        pass

    async def call_back(self) -> None:
        await self.agents.get("notes").ping()

    async def ask_helper(self) -> None:
        await asyncio.sleep(0.2)  # tidy-ok: virtual time
        await self.agents.get("helper").call_back()


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("target", ["b", "c"])
@pytest.mark.parametrize(
    ("tell_priority", "ask_priority"), [("low", "normal"), ("normal", "high"), ("normal", None)]
)
async def test_waiting_tells_survive_a_move(monkeypatch, target, tell_priority, ask_priority):
    """The reply to an ask that overtook them does not show that they have left the mailbox.

    The ask overtakes them by its priority, or else because the agent's turn waits for it.
    """
    async with VirtualCluster.local(3, **FAST) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(SlowNotebook)
            await host.agents.ready()
        agents, sender = cluster.hosts["a"].agents, cluster.hosts["c"]
        await (await agents.start(SlowNotebook, "notes", hints={"host": "a"})).read()
        notebook = sender.agents.get("notes").options(priority=tell_priority)
        if ask_priority is None:
            await (await agents.start(SlowNotebook, "helper", hints={"host": "c"})).read()
            turn = asyncio.ensure_future(agents.get("notes").ask_helper())
            await asyncio.sleep(0.05)  # tidy-ok: virtual time
        lines = [str(number) for number in range(100)]
        for line in lines:
            notebook.tell.append_slowly(line, 0.02)
        await (turn if ask_priority is None else notebook.options(priority=ask_priority).read())
        deliver = delay_envelopes(monkeypatch, "a", target)
        await agents.move("notes", target)
        await asyncio.sleep(0.1)  # tidy-ok: virtual time
        notebook.tell.append("last")
        await asyncio.sleep(0.1)  # tidy-ok: virtual time
        deliver()
        assert await notebook.read() == [*lines, "last"]
