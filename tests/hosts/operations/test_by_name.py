"""Hosts and clients call operations by name, with the checks that HTTP applies."""

from contextlib import suppress

import pytest

import quorate
from tests.hosts.client.cluster_support import PATIENT, hosts, ports, scenario

TOKENS = {role: f"the-long-token-for-{role}" for role in ("read", "operate")}


class Idle(quorate.Agent):
    pass


@scenario
async def test_a_job_is_processed_by_name(caplog: pytest.LogCaptureFixture) -> None:
    async with (
        hosts(admin_tokens=TOKENS, audit_data_writes=True) as cluster,
        quorate.connect(ports(cluster), token=TOKENS["operate"], **PATIENT) as writer,
        quorate.connect(ports(cluster), token=TOKENS["read"], **PATIENT) as reader,
    ):
        for caller in (cluster.hosts["a"], writer):
            for _ in range(2):
                put = await caller.request("queues.put", name="q", value=b"\0", request_id="j")
                assert put == {"id": "j"}
            for fields, why in (
                ({}, "needs 'name'"),
                ({"name": "q", "colour": 1}, "unknown field 'colour'"),
                ({"name": 7}, "name=7"),
                ({"name": "q", "priority": "top"}, "expected one of high, normal, low"),
            ):
                with pytest.raises(quorate.UsageError, match=why):
                    await caller.request("queues.put", **fields)
            with pytest.raises(quorate.UsageError, match="there is no operation"):
                await caller.request("queues.nothing")
        with pytest.raises(quorate.Forbidden, match="needs the role 'application'"):
            await reader.request("queues.take", name="q")
        job = (await writer.request("queues.take", name="q", ttl=600))["job"]
        assert job["value"] == b"\0"
        await writer.request("queues.done", name="q", id="j", token=job["token"], result={1: 2})
        page = await reader.request("queues.jobs", name="q", limit=10**6, after=None)
        assert [one["value"] for one in page["jobs"]] == [{1: 2}]
    assert (
        "a client's api.queues.done name='q' id='j' with the token of operate: answered"
        in caplog.text
    )


@scenario
async def test_values_errors_and_the_audit_log(caplog: pytest.LogCaptureFixture) -> None:
    async with hosts(1) as cluster, quorate.connect(ports(cluster), **PATIENT) as client:
        host = cluster.hosts["a"]
        for tier in ("gold", "tin"):
            await host.agents.start(Idle, tier, meta={"tier": tier})
        for caller in (host, client):
            page = await caller.request("agents.list", meta={"tier": "gold"})
            assert [one["name"] for one in page["agents"]] == ["gold"]
        for name in ("host", "status"):
            with pytest.raises(quorate.UsageError, match=f"^{name}= takes a string, not 1$"):
                host.agents.list(**{name: 1})
        with pytest.raises(quorate.NotCommitted, match="no other voter is reachable"):
            await host.request("members.transfer", timeout=0.5)
        with suppress(quorate.QuorateError):
            await client.request("members.remove", member="b")
        await client.request("kv.put", key="k", value="a secret")
    assert "a client's api.members.remove member='b': " in caplog.text
    assert "api.kv.put" not in caplog.text
    assert "a secret" not in caplog.text
