"""Between hosts and clients from 0.2.0 on, the wording of a refusal decides nothing."""

import pytest

import quorate
from quorate.core.errors import Unsupported
from quorate.core.group import rpc
from quorate.hosts.admin.rpc import connection, group
from tests.hosts.client.cluster_support import connected, hosts, scenario

pytestmark = pytest.mark.processes


@scenario
async def test_a_client_does_not_send_a_call_that_its_host_has_not_announced(monkeypatch):
    monkeypatch.delitem(connection.CALLS, "agents.scan")
    async with connected() as (_, client):
        assert client._parts.link.connection.release == quorate.__version__
        with pytest.raises(Unsupported, match=r"upgrade the hosts \(agents.scan was not sent"):
            await client.agents.list(host="a")
        assert await client.agents.list() == []


@scenario
async def test_a_client_recognizes_a_reworded_refusal(monkeypatch):
    monkeypatch.delitem(group.READS, "kv_many")
    monkeypatch.setattr(group, "NO_READ", "reworded")
    async with connected() as (_, client):
        with pytest.raises(Unsupported, match=r"kv\.get_many.*upgrade the hosts.*reworded"):
            await client.kv.get_many(["a"])


@scenario
async def test_a_host_recognizes_a_reworded_refusal_and_ignores_the_old_text(monkeypatch):
    monkeypatch.setattr(rpc, "NO_METHOD", "reworded")
    lookalike = quorate.UsageError("host 'b' has no method 'x'")
    async with hosts(2) as cluster:
        asking, asked = (host.runtime.group.requests for host in cluster.hosts.values())
        asked.handle("known", lambda peer, args, reply: reply(lookalike))
        with pytest.raises(Unsupported, match="reworded"):
            await asking.ask("b", "unknown", [], 60)
        with pytest.raises(quorate.UsageError) as raised:
            await asking.ask("b", "known", [], 60)
        assert raised.type is quorate.UsageError
