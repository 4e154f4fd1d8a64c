"""A removal pauses writes no longer than a transfer, and a refused removal changes nothing."""

import asyncio

import pytest

from quorate import MembershipRefused, QuorateError, Unavailable
from quorate.chaos.virtual.cluster import VirtualCluster, run
from quorate.core.raft.elections import Elections
from quorate.hosts.node.membership.client_redirect import ClientRedirector
from quorate.hosts.node.membership.members import Members
from quorate.hosts.workers.departure import Departure


async def nothing(*_):
    return None


@pytest.mark.parametrize(
    ("how", "bugs", "is_quick"),
    [
        ("remove", "", True),
        ("leave", "", True),
        ("force", "", True),
        ("remove", "no transfer", True),
        ("remove", "no transfer, no successor", False),
    ],
)
def test_removing_the_leader_needs_no_election_timeout(how, bugs, is_quick, monkeypatch):
    if "no transfer" in bugs:
        monkeypatch.setattr(Members, "_transfer", nothing)
    if "no successor" in bugs:
        monkeypatch.setattr(Elections, "on_timeout_now", lambda *_: None)

    async def longest_write_s():
        async with VirtualCluster.local(3) as cluster:
            leader = await cluster.leader()
            other = next(host for host in cluster.hosts.values() if host is not leader)
            removal = asyncio.create_task(
                leader.leave()
                if how == "leave"
                else other.members.remove(leader.id, force=how == "force")
            )
            now, durations = asyncio.get_running_loop().time, []
            for number in range(50):
                began = now()
                await other.kv.put("orders", number, retry=5)
                durations.append(now() - began)
                await asyncio.sleep(0.02)
            await removal
            assert other.members.get(leader.id) is None
            return max(durations)

    assert (run(longest_write_s()) < 0.3) == is_quick


@pytest.mark.parametrize("injected", [False, True])
@pytest.mark.parametrize("why", ["no majority", "frozen voter", "no leader", "last voter"])
@pytest.mark.parametrize("how", ["remove", "leave"])
def test_a_refused_removal_does_not_disturb_the_host(how, why, injected, monkeypatch):
    """Injected bug: the host hands over before the leader has checked the removal."""
    if injected:
        monkeypatch.setattr(Members, "check_removal", nothing)

    async def scenario():
        async with VirtualCluster.local(1 if why == "last voter" else 3) as cluster:
            host = cluster.hosts["a"]
            await host.transfer_leadership("a")
            if why == "frozen voter":
                for link in cluster.world.network.of("c"):
                    cluster.world.network.block(link, 30)
            elif why != "last voter":
                for host_id in "bc" if why == "no leader" else "c":
                    await cluster.kill(host_id)
            phases = []
            with monkeypatch.context() as patch:
                patch.setattr(Departure, "advance", lambda _, phase: phases.append(phase))
                with pytest.raises((MembershipRefused, Unavailable)) as raised:
                    await (
                        host.leave(timeout=4)
                        if how == "leave"
                        else host.members.remove("a", timeout=4)
                    )
            assert injected or raised.value.outcome == "not_applied"
            return phases

    assert bool(run(scenario())) == injected


def test_a_host_takes_clients_again_when_its_removal_fails_late(monkeypatch):
    async def refuse(*_):
        raise MembershipRefused("injected")

    async def ask(self, host_id, timeout_s):
        await self._runtime.group.requests.ask(host_id, "clients.leave", [timeout_s], timeout_s)

    async def scenario():
        async with VirtualCluster.local(3) as cluster:
            clients = cluster.hosts["b"].members.clients
            clients.redirect = nothing
            with pytest.raises(QuorateError, match="injected"):
                await cluster.hosts["a"].members.remove("b")
            assert clients.is_leaving
            await asyncio.sleep(0.2)
            assert not clients.is_leaving

    monkeypatch.setattr(ClientRedirector, "before_removing", ask)  # there is no admin API here
    monkeypatch.setattr(Members, "_change", refuse)
    run(scenario())
