"""A client with `prefer_leader=True` moves to the leader, and no call notices."""

import asyncio

import pytest

import quorate
from quorate.core.values import codec
from quorate.hosts.client import connection as link
from quorate.hosts.server.rpc import endpoint, group
from tests.hosts.client.cluster_support import PATIENT, Line, Shop, hosts, scenario, signs, until
from tests.hosts.client.rolling_restart_support import Slow, load, progress, slow_agent

pytestmark = pytest.mark.processes

STABLE = {"election_min_s": 3, "election_max_s": 5}


@pytest.fixture(autouse=True)
def ask_often(monkeypatch):
    monkeypatch.setattr(link, "LEADER_S", 0.05)


async def roles(cluster):
    """Return the leader and a follower."""
    leader = cluster.hosts[cluster.hosts["a"].status()["leader"]]
    return leader, next(one for one in cluster.hosts.values() if one is not leader)


async def move(cluster, client):
    leader, follower = await roles(cluster)
    await leader.transfer_leadership(follower.id)
    await until(lambda: client.statistics()["host"] == follower.id)


@scenario
async def test_the_client_follows_the_leader_under_load():
    async with hosts(3, **STABLE) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Shop)
        leader, follower = await roles(cluster)
        client = quorate.connect(follower.admin_address, prefer_leader=True, **PATIENT)
        async with client, client.lock("held"), load(client) as rounds:
            await until(lambda: client.statistics()["host"] == leader.id)
            store, session = client.store("own", consistency="eventual"), client.session()
            for number in range(2):
                await store.put("k", number, consistency="eventual", session=session)
                await move(cluster, client)
                assert await store.get("k", session=session) == number
                await progress(rounds)
            assert client.statistics()["connections_total"] == 4


@pytest.mark.parametrize("has_bug", [False, True])
@scenario
async def test_a_long_call_ends_on_the_old_connection(monkeypatch, has_bug):
    monkeypatch.setattr(endpoint, "SILENT_S", 3)
    if has_bug:  # no pulses on the old connection
        monkeypatch.setattr(
            link.ClusterLink, "_while_it_answers", lambda *_: asyncio.Event().wait()
        )
    async with hosts(3, **STABLE) as cluster:
        await slow_agent(cluster)
        address = (await roles(cluster))[0].admin_address
        async with quorate.connect(address, prefer_leader=True, timeout=60, silence=2) as client:
            answer = asyncio.ensure_future(client.agents.get(Slow, "slow").answer())
            await signs["asked"].wait()
            await move(cluster, client)
            await asyncio.wait([answer], timeout=4)
            signs["go"].set()
            await asyncio.wait([answer])
            assert isinstance(answer.exception(), quorate.OutcomeUnknown) == has_bug
            assert has_bug or answer.result() == "done"


@pytest.mark.parametrize("why", ["a proxy", "discover=False"])
@scenario
async def test_the_client_stays_if_it_may_not_use_the_leader(why):
    async with hosts(3, **STABLE) as cluster:
        _, follower = await roles(cluster)
        async with Line(follower) as line:
            address = line.address if why == "a proxy" else follower.admin_address
            options = {"prefer_leader": True, "discover": why != "discover=False", **PATIENT}
            async with quorate.connect(address, **options) as client:
                await client.kv.put("k", 1)
                await asyncio.sleep(0.5)  # tidy-ok: ten chances to move
                assert client.statistics()["connections_total"] == 1


@scenario
async def test_the_client_stays_if_the_leaders_address_reaches_its_own_host(monkeypatch):
    async with hosts(3, **STABLE) as cluster:
        _, follower = await roles(cluster)
        # As when every machine's host listens on the same port of 127.0.0.1.
        address = codec.encode_value(follower.admin_address)
        monkeypatch.setattr(group, "admin_address", lambda *_: address)
        async with quorate.connect(follower.admin_address, prefer_leader=True, **PATIENT) as client:
            await asyncio.sleep(0.5)  # tidy-ok: ten chances to move
            assert client.statistics()["connections_total"] == 1


def test_the_option_is_checked():
    with pytest.raises(quorate.ConfigError, match="prefer_leader="):
        quorate.connect(prefer_leader="yes")
