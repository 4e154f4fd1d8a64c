"""Starting, changing and stopping agents is idempotent under one request ID, across hosts."""

import pytest

from quorate import NameTaken
from tests.hosts.agents.conftest import AgentCluster
from tests.hosts.agents.sample_agents import Scribe

pytestmark = pytest.mark.runner(fixture="harness")


async def test_a_request_starts_changes_and_stops_one_incarnation(harness: AgentCluster) -> None:
    a, b, c = (host.agents for host in harness.hosts)
    name = harness.name()
    scribe = await a.start(Scribe, name, request_id="r-1", retry=3)
    await scribe.note("kept")
    again = await b.start(Scribe, name, request_id="r-1")
    assert await again.read() == ["kept"], "and not NameTaken, nor a new life"
    with pytest.raises(NameTaken):
        await b.start(Scribe, name, request_id="r-2")
    await a.update_meta(name, "first", request_id="r-1")
    await b.update_meta(name, "second")
    await c.update_meta(name, "first", request_id="r-1")
    (shown,) = await c.list(name)
    assert shown.meta == "second"
    assert await b.stop(name, request_id="r-1")
    await a.start(Scribe, name)
    assert await c.stop(name, request_id="r-1", timeout=2), "the first answer"
    assert await a.list(name), "the next life is none of its business"
    assert await c.stop(name, retry=2) and not await c.stop(name, retry=2)


async def test_a_request_stops_those_that_lived_when_it_came(harness: AgentCluster) -> None:
    a, b, _ = (host.agents for host in harness.hosts)
    names = [harness.name("many") for _ in range(4)]
    for name in names[:3]:
        await a.start(Scribe, name)
    assert await b.stop_matching("*many*", request_id="r-1") == 3
    await a.start(Scribe, names[3])
    assert await a.stop_matching("*many*", request_id="r-1", retry=2) == 0
    assert await a.stop_matching("*many*") == 1


async def test_calls_that_set_a_value_can_be_repeated(harness: AgentCluster) -> None:
    a, b, _ = (host.agents for host in harness.hosts)
    name = harness.name()
    await a.start(Scribe, name, hints={"host": "a"})
    places = [await one.move(name, "b", request_id="r-1", retry=2) for one in (a, b)]
    assert places[0] == places[1]
    for _ in range(2):
        await a.set_labels({"disk": "fast"}, "b", request_id="r-1")
        await b.set_capacity({"slots": 100}, "b", retry=2)
        await a.drain("b", request_id="r-1")
    for _ in range(2):
        await a.undrain("b", request_id="r-1")
    await b.set_labels({}, "b")
    await b.set_capacity({}, "b")
    await a.stop(name)
