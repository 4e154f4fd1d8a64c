"""What the dashboard learns about problems on other hosts."""

import asyncio

import quorate
from quorate.hosts.node.health.overview import overview_of
from tests.hosts.runs.hosts import one_on_b, pause


class Proud(quorate.Agent):
    async def greet(self, other=None):
        if other:
            await pause(0.1)
            await self.agents.get(other).greet()


async def test_deadlocks_and_restarts_are_named():
    async with one_on_b(Proud) as (cluster, one):
        a, b, _ = cluster.hosts.values()
        two = await a.agents.start(Proud, "two", hints={"host": "b"})
        await asyncio.gather(one.greet("two"), two.greet("one"), return_exceptions=True)
        parts = b.runtime.agents.parts
        parts.restarts.restart(parts.activations.live["one"], "no Unicode: \udc80")
        await pause(2)
        for _ in range(3):
            two.tell.greet("one")
        await pause(0.03)
        found = overview_of(await a.survey.find(5, details=True), a.agents.hosts())
    _, b, c = found["hosts"]
    restart, deadlock, *_ = b["report"]["agents"]["troubles"]
    assert (restart["name"], restart["why"]) == ("one", r"no Unicode: \udc80")
    [busy] = b["report"]["agents"]["busiest"]
    assert (busy["name"], busy["running"], busy["mailbox"]) == ("two", "greet", 2)
    assert deadlock["why"] in ("one > two > one", "two > one > two")
    assert [(row["host"], row["agents"]) for row in found["agents"]["classes"]] == [("b", 2)]
    assert {event["host"] for event in found["events"]} == {"a", "b", "c"}
    assert c["links"]["b"]["reaches"] and found["health"]["ok"]
