"""Hosts and clients decide from announcements and marks, never from the wording of an error."""

import pytest

import quorate
from quorate.core.errors import Unsupported
from quorate.hosts.client import auth_failures, dial
from quorate.hosts.server.rpc import connection, group
from tests.hosts.client.cluster_support import PATIENT, Line, connected, hosts, scenario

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
async def test_a_client_recognizes_a_refusal(monkeypatch):
    monkeypatch.delitem(group.READS, "kv_many")
    async with connected() as (_, client):
        with pytest.raises(Unsupported, match=r"upgrade the hosts.*kv_many"):
            await client.kv.get_many(["a"])


@scenario
async def test_a_host_recognizes_a_refusal_and_ignores_its_text():
    lookalike = quorate.UsageError("host 'b' has no method 'x'")
    async with hosts(2) as cluster:
        asking, asked = (host.runtime.group.requests for host in cluster.hosts.values())
        asked.handle("known", lambda peer, args, reply: reply(lookalike))
        with pytest.raises(Unsupported, match="unknown"):
            await asking.ask("b", "unknown", [], 60)
        with pytest.raises(quorate.UsageError) as raised:
            await asking.ask("b", "known", [], 60)
        assert raised.type is quorate.UsageError


@pytest.mark.parametrize("release", ["0.5.0", "0.5.1", "0.10.0", "1.0", "12.0.0rc1"])
@scenario
async def test_the_previous_release_and_later_ones_are_accepted(monkeypatch, release):
    monkeypatch.setattr(dial, "VERSION", release)
    monkeypatch.setattr(connection, "VERSION", release)
    async with connected() as (_, client):
        assert await client.kv.increment("n") == 1


@pytest.mark.parametrize("release", ["", "0.4.10", "x", "4", "².²", "9" * 5000])
@scenario
async def test_a_host_refuses_a_client_that_announces_no_supported_release(monkeypatch, release):
    monkeypatch.setattr(dial, "VERSION", release)
    monkeypatch.setattr(dial, "_check_release", lambda _: None)  # as the old clients
    with pytest.raises(quorate.ConfigError, match=r"upgrade the client to 0\.5\.0 or later"):
        async with connected():
            pass


@scenario
async def test_calls_fail_when_a_client_can_reconnect_only_to_an_old_host(monkeypatch, caplog):
    monkeypatch.setattr(auth_failures, "REFUSED_MAX_S", 0.2)
    async with (
        hosts() as cluster,
        Line(cluster.hosts["a"]) as line,
        quorate.connect(line.address, **PATIENT) as client,
    ):
        monkeypatch.setattr(connection, "VERSION", "0.4.0")
        await line.drop_connections()
        with pytest.raises(quorate.ConfigError, match=r"runs quorate 0\.4\.0.*upgrade the hosts"):
            await client.kv.get("k")
    assert caplog.text.count("this client cannot use the host") == 1
