"""Agents keep answering on the minority side, whatever its hosts hear of the majority."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.consistency.replica.states import BESIDE_LOGS
from quorate.hosts.agents.directory.hosts import AgentHosts
from quorate.hosts.agents.messaging.inbox import Inbox
from quorate.hosts.agents.partition import minority
from quorate.hosts.agents.partition.minority import Minority, MinorityReport
from quorate.hosts.agents.state import progress
from tests.async_tests import run_test

pytestmark = pytest.mark.slow


class Till(quorate.Agent):
    partition = "split_brain"

    async def sell(self, item: str) -> str:
        await self.state.pn_counter("sold").increment()
        await self.state.or_set("items").add(item)
        return self.host_id

    async def print_line(self, line: str) -> None:
        await self.state.sequence("roll").append(line)

    async def sell_at(self, name: str) -> str:
        return await self.agents.get(Till, name).sell("forwarded")

    async def sold(self) -> int:
        return await self.state.pn_counter("sold").value()

    async def roll(self) -> list[str]:
        return await self.state.sequence("roll").value()


class IdleTill(Till):
    idle_after_s = 1.0


class ReadOnlyTill(Till):
    partition = "degraded"


class PausedTill(Till):
    partition = "pause_minority"


async def wait(seconds: float) -> None:
    await asyncio.sleep(seconds)  # tidy-ok: in virtual time


class Partition:
    """A cluster whose hosts in `side` can be separated from the others."""

    def __init__(self, cluster: VirtualCluster, side: str) -> None:
        self.hosts = cluster.hosts
        self.network = cluster.world.network
        self.side = side
        self.links = [
            link
            for (source, target), link in self.network.links.items()
            if (source in side) != (target in side)
        ]

    def till(self, host: str, name: str = "till") -> Any:
        return self.hosts[host].agents.get(name).options(timeout=3)

    async def begin(self) -> None:
        self.network.block_all(self.links, 0.0)
        await wait(6)

    async def hear(self, listeners: str) -> None:
        """Let these hosts receive from the majority for a while, without sending to it."""
        inbound = [link for link in self.links if link.target in listeners]
        self.network.unblock_all(inbound)
        await wait(3)
        self.network.block_all(inbound, 0.0)
        await wait(3)

    def placement(self, host: str) -> str:
        return self.hosts[host].agents.look("till").host

    async def heal(self) -> list[MinorityReport]:
        self.network.heal()
        await wait(15)
        reports = [report for host in self.side for report in self.hosts[host].agents.reports()]
        return [report for report in reports if isinstance(report, MinorityReport)]


@asynccontextmanager
async def till_on(
    host: str, cls: type[Till], size: int, side: str, without_class: str = ""
) -> AsyncIterator[Partition]:
    async with VirtualCluster.local(size) as cluster:
        for member in cluster.hosts.values():
            member.agents.register(PausedTill if member.id in without_class else cls)
        await wait(0.5)
        # A host without the class knows only a policy that the start has stored.
        till = await cluster.hosts[host].agents.start(
            cls, "till", hints={"host": host}, partition=cls.partition if without_class else None
        )
        assert await till.sell("before") == host
        yield Partition(cluster, side)


async def test_both_sides_are_merged_after_the_minority_has_heard_of_the_new_placement():
    async with till_on("c", Till, 3, "c") as partition:
        await partition.begin()
        for number in range(3):
            await partition.hear("c")
            assert partition.placement("c") != "c"
            assert await partition.till("c").sell(f"asked {number}") == "c"
            partition.till("c").tell.sell(f"told {number}")
            await partition.till("c").print_line(f"minority {number}")
            await partition.till("a").sell(f"majority {number}")
        for number in range(9):
            await partition.till("a").print_line(f"majority {number}")

        (report,) = await partition.heal()
        assert (report.turns, report.wrote) == (9, True)
        assert report.epoch < report.present_epoch
        assert report.present_host == partition.placement("a") != "c"
        assert await partition.till("c").sell("after") == report.present_host
        assert await partition.till("c").sold() == 11
        assert len(await partition.till("c").roll()) == 12


async def test_a_temporary_instance_and_the_bound_one_both_keep_their_appends():
    async with till_on("a", Till, 3, "c") as partition:
        await wait(1)
        await partition.begin()
        for number in range(3):
            for host in "ac":
                await partition.till(host).print_line(f"{host}{number}")
        await partition.heal()
        await partition.till("c").print_line("end")
        assert sorted(await partition.till("a").roll()) == [
            "a0",
            "a1",
            "a2",
            "c0",
            "c1",
            "c2",
            "end",
        ]


async def test_a_degraded_agent_keeps_answering_and_writes_nothing():
    async with till_on("c", ReadOnlyTill, 3, "c") as partition:
        await partition.begin()
        await partition.hear("c")
        assert partition.placement("c") != "c"
        assert await partition.till("c").sold() == 1
        with pytest.raises(quorate.Partitioned):
            await partition.till("c").sell("refused")
        (report,) = await partition.heal()
        assert not report.wrote
        assert await partition.till("c").sell("after") != "c"


async def test_a_paused_agent_stays_paused():
    async with till_on("c", PausedTill, 3, "c") as partition:
        await partition.begin()
        await partition.hear("c")
        with pytest.raises(quorate.Partitioned):
            await partition.till("c").sold()
        assert await partition.heal() == []


async def test_an_agent_that_is_passivated_in_the_minority_answers_again_and_has_one_report():
    async with till_on("c", IdleTill, 3, "c") as partition:
        await partition.begin()
        for number in range(3):
            assert await partition.till("c").sell(f"item {number}") == "c"
            await wait(5)
            assert "till" not in partition.hosts["c"].runtime.agents.parts.activations.live
        (report,) = await partition.heal()
        assert (report.turns, report.wrote) == (3, True)
        assert await partition.till("a").sold() == 4


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("listeners", ["d", "e", "de"])
@pytest.mark.parametrize("own_host", ["d", "e"])
async def test_two_hosts_of_five_keep_using_one_instance(own_host, listeners):
    async with till_on(own_host, Till, 5, "de") as partition:
        await partition.begin()
        for host in "de":
            assert await partition.till(host).sell("cut off") == own_host
        await partition.hear(listeners)
        for host in "de":
            partition.till(host).tell.sell("told")
            assert await partition.till(host).sell("asked") == own_host
        (report,) = await partition.heal()
        assert report.turns == 6
        assert await partition.till("a").sold() == 7


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("listeners", ["d", "e", "de"])
@pytest.mark.parametrize("own_host", ["d", "e"])
async def test_hosts_that_know_different_placements_answer_after_passivation(own_host, listeners):
    async with till_on(own_host, IdleTill, 5, "de") as partition:
        await partition.begin()
        await partition.hear(listeners)
        for host in "de":
            assert await partition.till(host).sell("asked") in "de"
            await wait(5)
        await partition.heal()
        assert await partition.till("a").sold() == 3


async def test_a_host_without_the_class_finds_a_host_whose_lease_has_ended():
    async with till_on("d", Till, 5, "de", without_class="e") as partition:
        await partition.begin()
        await partition.hear("de")
        assert partition.placement("e") != "d"
        assert await partition.till("e").sell("asked") == "d"


async def test_an_agent_in_the_minority_can_still_call_another_host_there():
    async with till_on("d", Till, 5, "de") as partition:
        other = await partition.hosts["e"].agents.start(Till, "other", hints={"host": "e"})
        await other.sell("before")
        await partition.begin()
        assert await partition.till("d").sell_at("other") == "e"
        await partition.hear("de")
        assert await partition.till("d").sell_at("other") == "e"


def returning_ended_activations(real: Any) -> Any:
    def activation_for(self: Any, record: Any) -> Any:
        detached = self._detached.get(record.name)
        return real(self, record) if detached is None else detached.activation

    return activation_for


@pytest.mark.parametrize(
    ("owner", "name", "bug", "test"),
    [
        (
            Minority,
            "outlasts",
            lambda *_: False,
            test_both_sides_are_merged_after_the_minority_has_heard_of_the_new_placement,
        ),
        (
            Minority,
            "activation_for",
            returning_ended_activations(Minority.activation_for),
            test_an_agent_that_is_passivated_in_the_minority_answers_again_and_has_one_report,
        ),
        (
            minority._DetachedActivation,
            "continue_report",
            lambda *_: None,
            test_an_agent_that_is_passivated_in_the_minority_answers_again_and_has_one_report,
        ),
        (
            Minority,
            "before_changes",
            lambda *_: None,
            lambda: run_test(
                test_two_hosts_of_five_keep_using_one_instance, own_host="e", listeners="de"
            ),
        ),
        (
            progress,
            "actor_of",
            lambda epoch: BESIDE_LOGS,
            test_a_temporary_instance_and_the_bound_one_both_keep_their_appends,
        ),
        (
            AgentHosts,
            "last_rows",
            lambda self: self.rows.values(),
            test_a_host_without_the_class_finds_a_host_whose_lease_has_ended,
        ),
        (
            Inbox,
            "_is_in_minority",
            lambda *_: False,
            test_an_agent_in_the_minority_can_still_call_another_host_there,
        ),
    ],
)
def test_an_injected_bug_is_detected(monkeypatch, owner, name, bug, test):
    monkeypatch.setattr(owner, name, bug)
    with pytest.raises((AssertionError, quorate.Unavailable)):
        run_test(test)
