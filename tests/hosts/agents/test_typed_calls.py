"""Calls with the program's own types: arguments, results, and how agents are started."""

import enum
from dataclasses import dataclass, field

import pytest

import quorate
from quorate.core.errors import AgentError, AgentNotFound, UsageError
from tests.hosts.agents.conftest import AgentCluster, until

pytestmark = pytest.mark.runner(fixture="harness")


class Size(enum.Enum):
    SMALL = "small"
    LARGE = "large"


@dataclass
class Cup:
    size: Size
    extras: set[str] = field(default_factory=set)


class NoMilk(Exception):
    def __init__(self, wanted: int) -> None:
        super().__init__(f"no milk for {wanted} cups")
        self.wanted = wanted


class Barista(quorate.Agent):
    """Uses the program's own types."""

    kind = "typed.Barista"

    async def make(self, cup: Cup, *, more: tuple[str, ...] = ()) -> Cup:
        assert isinstance(cup, Cup) and isinstance(more, tuple), (cup, more)
        if "milk" in more:
            raise NoMilk(len(more))
        await self.state.put("last", cup)
        return Cup(cup.size, {*cup.extras, *more})

    async def last(self) -> Cup | None:
        return await self.state.get("last", type=Cup)

    async def twice(self, cup: Cup) -> Cup:
        return await self.agents.get(Barista, f"{self.name}/helper").make(cup)


SMALL = Cup(Size.SMALL, {"sugar"})


async def here(harness: AgentCluster) -> list[quorate.Host]:
    """All hosts run the class."""
    for host in harness.hosts:
        host.agents.register(Barista)
    await until(
        lambda: all(
            len(host.agents.classes().get(Barista.kind, {})) == len(harness.hosts)
            for host in harness.hosts
        )
    )
    return list(harness.hosts)


@pytest.mark.parametrize("at", ["a", "b"])
async def test_arguments_answers_and_state_keep_their_types(harness: AgentCluster, at: str) -> None:
    await here(harness)
    host, name = harness.cluster.hosts[at], harness.name("bar")
    await harness.hosts[0].agents.start(Barista, name, hints={"host": "a"})
    bar = host.agents.get(Barista, name)
    assert await bar.make(SMALL, more=("lemon",)) == Cup(Size.SMALL, {"sugar", "lemon"})
    assert await bar.last() == SMALL
    assert await bar.ask.make(SMALL) == SMALL
    plain = host.agents.get(name)
    assert await plain.make({"size": "large", "extras": []}) == {"size": "large", "extras": []}
    with pytest.raises(UsageError, match=r"'cup': .*medium"):
        await plain.make({"size": "medium"})
    with pytest.raises(UsageError, match=r"Barista\.make: the argument 'cup'"):
        await bar.make("small")
    with pytest.raises(NoMilk) as caught:
        await bar.make(SMALL, more=("milk", "milk"))
    assert isinstance(caught.value, AgentError) and caught.value.wanted == 2


async def test_the_first_message_brings_it_up(harness: AgentCluster) -> None:
    hosts = await here(harness)
    names = [harness.name("bar") for _ in hosts]
    for host, name in zip(hosts, names, strict=True):
        bar = host.agents.get(Barista, name, meta={"shop": "Bern"})
        bar.tell.make(Cup(Size.LARGE))  # in its order, before it lives
        assert await bar.last() == Cup(Size.LARGE)
        assert await bar.twice(SMALL) == SMALL
        assert [one.meta for one in host.agents.list(name)] == [{"shop": "Bern"}]
        await host.agents.stop(name)
        assert await bar.options(timeout=3).last() is None, "another life"
    with pytest.raises(AgentNotFound):
        await hosts[0].agents.get(harness.name("bar")).last()


async def test_many_first_messages_start_one_agent(harness: AgentCluster) -> None:
    hosts, name = await here(harness), harness.name("bar")
    asks = [host.agents.get(Barista, name).ask.make(SMALL) for host in hosts for _ in range(5)]
    assert [await ask for ask in asks] == [SMALL] * 15
    assert {(await host.agents.whereis(name)).epoch for host in hosts} == {
        (await hosts[0].agents.whereis(name)).epoch
    }
