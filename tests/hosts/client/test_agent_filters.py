"""Every transport lists agents by class, host, status and metadata, in full pages."""

import asyncio
import json

import aiohttp
import pytest

import quorate
import quorate.sync
from quorate.core.machine.agents import agent_reads
from quorate.hosts.api import listing
from quorate.hosts.cli.main import _command
from quorate.hosts.cli.parser import build
from tests.hosts.client.cluster_support import PATIENT, Item, Shop, hosts, ports, scenario

pytestmark = pytest.mark.processes


class Till(quorate.Agent):
    kind = "till"


class Register(quorate.Agent):
    former_kinds = ("till",)


META = {1: {"tier": "gold", "tags": ["x"]}, 4: {"tier": "gold"}, 7: Item("tea", 2), 8: "plain"}
TILLS = (1, 8, 9)


def names(*numbers):
    return [f"n{number}" for number in numbers]


@pytest.fixture(autouse=True)
def short_scans(monkeypatch):
    monkeypatch.setattr(listing, "SCAN_AGENTS", 3)


async def populate(cluster):
    first, *_ = everybody = list(cluster.hosts.values())
    first.agents.register(Till)
    await first.agents.ready(60)
    for number in range(10):
        cls, host = (Till, first) if number in TILLS else (Shop, everybody[-1])
        await host.agents.start(cls, f"n{number}", meta=META.get(number), hints={"host": host.id})


@scenario
async def test_hosts_and_clients_filter_alike():
    async with hosts(3) as cluster, quorate.connect(ports(cluster), **PATIENT) as client:
        await populate(cluster)
        for agents in (cluster.hosts["b"].agents, client.agents):
            for filters, found in [
                ({"kind": Till}, TILLS),
                ({"kind": "till"}, TILLS),
                ({"kind": Register}, TILLS),
                ({"kind": (Shop, "till"), "status": "placed"}, range(10)),
                ({"kind": "no.such:Class"}, ()),
                ({"host": "a"}, TILLS),
                ({"host": "a", "pattern": "*9"}, (9,)),
                ({"status": "failed"}, ()),
                ({"meta": {"tier": "gold"}}, (1, 4)),
                ({"meta": {"tier": "gold"}, "kind": Shop}, (4,)),
                ({"meta": {"tags": ["x"]}}, (1,)),
                ({"meta": {"tier": None}}, ()),
                ({"meta": Item("tea", 2)}, (7,)),
                ({"meta": "plain"}, (8,)),
            ]:
                assert [one.name for one in await agents.list(**filters)] == names(*found)
                assert [one.name async for one in agents.list(**filters, limit=1)] == names(*found)
            page = await agents.list(kind=Till, limit=2)
            rest = await agents.list(kind=Till, limit=2, after=page.after)
            assert [[one.name for one in page], rest[0].name] == [names(1, 8), "n9"]
            assert rest.after is None
            for wrong in ({"kind": int}, {"host": 1}, {"meta": object()}, {"host": "", "limit": 0}):
                with pytest.raises(quorate.UsageError):
                    await agents.list(**wrong)
        assert "till" not in cluster.hosts["b"].agents.kinds(), "listing registers no class"
        local = cluster.hosts["a"].agents.list(kind=Till)
        assert ([one.name for one in local], local.after) == (names(1, 8, 9), None)
        assert len(await client.agents.list(kind="__main__:Shop")) == 7


@scenario
async def test_http_the_command_and_blocking_code_filter(capsys):
    def blocking(address):
        with quorate.sync.connect(address, **PATIENT) as client:
            return [one.name for one in client.agents.list(kind=Till, limit=2)]

    async with hosts() as cluster, aiohttp.ClientSession() as http:
        await populate(cluster)
        address, gold = ports(cluster), '{"tier": "gold"}'
        assert await asyncio.to_thread(blocking, address) == names(*TILLS)
        url = f"http://{address}/v1/agents"
        async with http.get(url, params={"meta": gold, "limit": 1}) as answer:
            body = await answer.json()
            assert ([one["name"] for one in body["agents"]], body["after"]) == (["n1"], "n1")
        async with http.get(url, params={"meta": "{"}) as answer:
            assert answer.status == 400
        words = ["agent", "list", "--meta", gold, "--kind", "till", "--admin", address, "--json"]
        assert await _command(build().parse_args(words)) == 0
        assert [one["name"] for one in json.loads(capsys.readouterr().out)["agents"]] == ["n1"]


@scenario
async def test_a_misspelt_status_is_refused():
    async with hosts() as cluster:
        agents = cluster.hosts["a"].agents
        for status in listing.STATUSES:
            assert await agents.list(status=status) == []
        with pytest.raises(quorate.UsageError, match="the status 'faild': use one of starting"):
            await agents.list(status="faild")


@scenario
async def test_a_filter_stops_reading_when_its_page_is_full(monkeypatch):
    monkeypatch.setattr(listing, "SCAN_AGENTS", 10_000)
    async with hosts() as cluster:
        agents = cluster.hosts["a"].agents
        await asyncio.gather(*(agents.start(Till, f"n{n:03}", timeout=60) for n in range(100)))
        decoded = []
        decode = agent_reads.decode
        with monkeypatch.context() as patch:
            patch.setattr(agent_reads, "decode", lambda *row: decoded.append(row) or decode(*row))
            page = agents.list(kind=Till, limit=5)
        assert (len(page), page.after) == (5, "n004")
        assert len(decoded) == 6
