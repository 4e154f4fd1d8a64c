"""Dead letters are listed without stalling the host, and count to their class."""

import asyncio
from types import SimpleNamespace

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.errors import NotFound
from quorate.hosts.agents.model import durable_message
from quorate.hosts.agents.reminders.stored_dead_letters import StoredDeadLetters
from quorate.hosts.operations import agents as http
from quorate.hosts.server.rpc import agents as rpc
from tests.async_tests import run_test
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow

LETTERS = 600


class Account(quorate.Agent):
    async def refuse(self, text):
        raise ConnectionError

    async def send(self, count, text):
        myself = self.agents.get(self.name).options(delivery="exactly_once", retry=1)
        for _ in range(count):
            myself.tell.refuse(text)

    async def wake(self, count, text):
        for number in range(count):
            await self.remind(str(number), after=1, data=text, retry=1)

    async def on_reminder(self, id, data):
        raise ConnectionError


class Page(Account):
    pass


def is_refused(tell, *args):
    try:
        tell(*args)
    except quorate.Overloaded:
        return True
    return False


@pytest.mark.parametrize("entry", ["client", "http", "retry"])
async def test_listing_dead_letters_yields_to_the_event_loop(monkeypatch, entry):
    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        account = await host.agents.start(Account, "one")
        for _ in range(LETTERS // 100):
            await account.send(100, "")
        await pause(30)
        reads = [0]  # the letters that were decoded in each iteration of the event loop
        read = StoredDeadLetters._letter

        def counted(messages, key):
            if letter := read(messages, key):
                if not reads[-1]:
                    asyncio.get_running_loop().call_soon(reads.append, 0)
                reads[-1] += 1
            return letter

        monkeypatch.setattr(StoredDeadLetters, "_letter", counted)
        call = SimpleNamespace(host=host, left_s=5)
        listing = asyncio.ensure_future(
            {
                "client": lambda: rpc.dead_letters(call, None),
                "http": lambda: http._dead_letters(call, None),
                "retry": lambda: rpc.retry_dead(call, "an unknown ID"),
            }[entry]()
        )
        await asyncio.wait([listing])
        if entry == "retry":
            assert isinstance(listing.exception(), NotFound)
        else:
            rows = listing.result()
            assert len(rows if entry == "client" else rows["dead_letters"]) == LETTERS
        assert sum(reads) == LETTERS and max(reads) <= 256


@pytest.mark.parametrize("method", ["send", "wake"])
async def test_dead_letters_of_stopped_agents_count_to_their_class(monkeypatch, method):
    monkeypatch.setattr(durable_message, "DEAD_BYTES_MAX", 55_000)
    async with VirtualCluster.local(1) as cluster:
        agents = cluster.hosts["a"].agents
        for cls, name, count in ((Account, "account", 2), (Page, "page", 9)):
            await getattr(await agents.start(cls, name), method)(count, "x" * 10_000)
            await pause(3)
            await agents.stop(name)
        await pause(30)
        assert [one.target for one in agents.dead_letters()] == ["account"] * 2 + ["page"] * 9
        (await agents.start(Account, "account")).tell.send(0, "")
        page = await agents.start(Page, "page")
        assert is_refused(page.tell.send, 0, "")


@pytest.mark.parametrize(
    ("bug", "test", "arguments"),
    [
        (
            ("quorate.hosts.node.engine.components.SLICE_ITEMS_MAX", 10_000),
            test_listing_dead_letters_yields_to_the_event_loop,
            {"entry": "client"},
        ),
        (
            ("quorate.hosts.agents.reminders.stored_dead_letters.owner_of", lambda *_: ""),
            test_dead_letters_of_stopped_agents_count_to_their_class,
            {"method": "send"},
        ),
    ],
)
def test_an_injected_bug_is_found(monkeypatch, bug, test, arguments):
    monkeypatch.setattr(*bug)
    with pytest.raises(AssertionError):
        run_test(test, monkeypatch=monkeypatch, **arguments)
