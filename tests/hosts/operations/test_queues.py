"""The operations for keys, bulk puts, purging and deleting, by name and from the command line."""

import json

import pytest

import quorate
from tests.hosts.client.cluster_support import PATIENT, hosts, ports, scenario
from tests.hosts.server.real_hosts import run
from tests.hosts.server.support import command

TOKENS = {role: f"the-long-token-for-{role}" for role in ("read", "operate")}
WRITES = {
    "queues.set": {"key_limit": 1},
    "queues.put_many": {"values": [1]},
    "queues.purge": {},
    "queues.delete": {},
}


@scenario
async def test_the_operations_need_the_role_application_and_valid_fields() -> None:
    async with (
        hosts(admin_tokens=TOKENS) as cluster,
        quorate.connect(ports(cluster), token=TOKENS["operate"], **PATIENT) as writer,
        quorate.connect(ports(cluster), token=TOKENS["read"], **PATIENT) as reader,
    ):
        for name, fields in WRITES.items():
            with pytest.raises(quorate.Forbidden, match="needs the role 'application'"):
                await reader.request(name, name="q", **fields)
            await writer.request(name, name="q", **fields)
        for call in (reader.queue("q").purge, reader.queue("q").delete):
            with pytest.raises(quorate.Forbidden):
                await call()
        for name, fields, why in (
            ("queues.set", {"key_limit": -1}, "key_limit"),
            ("queues.put_many", {"values": 1}, "values"),
            ("queues.put", {"key": "a*b"}, "key"),
            ("queues.put", {"delay": 2, "expires": 1}, "longer than delay"),
            ("queues.purge", {"status": "old"}, "status"),
        ):
            with pytest.raises(quorate.UsageError, match=why):
                await writer.request(name, name="q", **fields)


@pytest.mark.runner(run=run)
async def test_the_commands_limit_keys_and_empty_a_queue(host, session, url, /, capsys):
    async def printed(line):
        assert await command(host.admin_address, line) == 0
        return capsys.readouterr().out.strip()

    async def take():
        return json.loads(await printed("queue take q --ttl 600 --no-wait --json"))["job"]

    assert await take() is None
    await printed("queue set q --key-limit 1")
    for _ in range(2):
        line = "queue put-many q 1 [2] 3 --key a --expires 600 --request-id r"
        assert (await printed(line)).split() == ["r:0", "r:1", "r:2"]
    await printed("queue put q 4 --key b")
    jobs = [await take() for _ in range(3)]
    assert [job and (job["key"], job["value"]) for job in jobs] == [("a", 1), ("b", 4), None]
    assert (await host.queue("q").get("r:1")).value == [2]
    assert await printed("queue purge q") == "jobs deleted: 2"
    assert await printed("queue purge q --status all") == "jobs deleted: 2"
    await printed("queue delete q")
    assert host.runtime.group.machine.jobs.rules("q").key_limit == 0


@pytest.mark.runner(run=run)
async def test_a_put_with_a_known_id_answers_with_the_stored_job(host, session, url, /, capsys):
    async def answer(line):
        assert await command(host.admin_address, f"queue {line} --json") == 0
        return json.loads(capsys.readouterr().out)

    assert await answer("put q 1 --request-id r:0") == {"id": "r:0"}
    await (await anext(host.queue("q").take())).done("result")
    job = (await answer("put q 1 --request-id r:0"))["existing"]
    assert (job["status"], job["value"]) == ("done", "result")
    assert await command(host.admin_address, "queue put-many q 3 4 --request-id r") == 2
    assert "already used with other arguments" in capsys.readouterr().err
    assert await answer("put-many q 3 4 --request-id s") == {"ids": ["s:0", "s:1"]}
    await (await anext(host.queue("q").take())).done("result")
    many = await answer("put-many q 3 4 --request-id s")
    assert [(job["id"], job["status"]) for job in many["existing"]] == [("s:0", "done")]
