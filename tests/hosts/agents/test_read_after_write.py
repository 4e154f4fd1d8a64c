"""Once one host has acknowledged a change, awaited reads on every other host see it."""

from typing import Any

import pytest

from quorate import Agent, AgentNotFound, Host, UnknownClass
from tests.hosts.agents.conftest import AgentCluster
from tests.hosts.agents.sample_agents import Scribe

ROUNDS = 6
"""Each test starts at a different host, so that the leader and the followers take every role."""


def turns(harness: AgentCluster) -> list[tuple[Host, Host, Host]]:
    """(acting host, observing host, third host), with each host in each role."""
    a, b, c = harness.hosts
    return [(a, b, c), (b, c, a), (c, a, b), (a, c, b), (b, a, c), (c, b, a)][:ROUNDS]


def test_a_start_a_move_and_an_end_are_seen(harness: AgentCluster) -> None:
    async def scenario(acts: Host, looks: Host, third: Host) -> None:
        name = harness.name("seen")
        await acts.agents.start(Scribe, name, hints={"host": acts.id})
        assert (await looks.agents.whereis(name)).host == acts.id
        assert [one.name for one in await third.agents.list(name)] == [name]

        await acts.agents.move(name, third.id)
        place = await looks.agents.whereis(name)
        assert (place.host, place.status) == (third.id, "passive")
        await acts.agents.move(name, acts.id)
        shown = await looks.agents.describe(name)
        assert (shown["host"], shown["status"]) == (acts.id, "passive")
        await acts.agents.move(name, looks.id)
        assert (await third.agents.inspect(name))["keys"] == {}
        await acts.agents.move(name, acts.id)
        await looks.agents.update_meta(name, "new")
        assert [one.meta for one in await third.agents.find(name)] == ["new"]
        assert (await looks.agents.move(name, looks.id)).host == looks.id

        await acts.agents.stop(name)
        with pytest.raises(AgentNotFound):
            await looks.agents.whereis(name)
        await third.agents.start(Scribe, name, hints={"host": third.id})
        await acts.agents.stop(name)
        await looks.agents.start(Scribe, name, hints={"host": looks.id})
        assert (await acts.agents.whereis(name)).host == looks.id
        assert await third.agents.stop_matching(f"{name}*") == 1
        assert await acts.agents.list(name) == []

    for acts, looks, third in turns(harness):
        harness.run(scenario(acts, looks, third))


def test_a_class_just_registered_can_be_started_from_every_host(harness: AgentCluster) -> None:
    async def scenario(number: int, has_it: Host, starts: Host) -> None:
        kind = f"late.{number}"
        has_it.agents.register(type("Late", (Agent,), {"kind": kind}))
        assert await starts.agents.given_now(kind) == kind
        has_it.agents.register(type("Later", (Agent,), {"kind": f"{kind}r"}))
        await starts.agents.start(f"{kind}r", harness.name())
        mine: Any = type("Own", (Agent,), {"kind": f"{kind}, own"})
        starts.agents.register(mine)
        await starts.agents.start(mine, harness.name())
        with pytest.raises(UnknownClass):
            await starts.agents.start("nobody.has.it", harness.name())

    for number, (has_it, starts, _) in enumerate(turns(harness)):
        harness.run(scenario(number, has_it, starts))


@pytest.mark.runner(fixture="harness")
async def test_a_list_is_there_at_once_and_goes_on_when_it_is_awaited(
    harness: AgentCluster,
) -> None:
    a, b, _ = harness.hosts
    names = [f"pages:{number}" for number in range(5)]
    for name in names:
        await a.agents.start(Scribe, name)
    page = a.agents.list("pages:*", limit=2)
    assert isinstance(page, list)
    assert [one.name for one in page] == names[:2]
    assert page.after == names[1]
    assert [one.name async for one in b.agents.list("pages:*", limit=2)] == names
    assert (await b.agents.list("pages:*", limit=2, after=names[3])).after is None
    assert await b.agents.stop_matching("pages:*") == 5
