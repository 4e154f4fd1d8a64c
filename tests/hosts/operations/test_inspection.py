"""The lists of clients, workers, lock holders and guards, through real clients."""

import asyncio
from contextlib import suppress

import pytest

import quorate
from quorate.core.coordination.guard_and_barrier_rows import BREAKERS
from quorate.hosts.client.dial import process_name
from quorate.hosts.node.health import client_registry, queues
from tests.hosts.client.cluster_support import AGAIN, PATIENT, hosts, scenario
from tests.hosts.server.support import command

CALM = {"heartbeat_s": 0.3, "election_min_s": 2, "election_max_s": 3}


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    monkeypatch.setattr(client_registry, "ASK_MAX_S", 60)


def connect(*hosts):
    return quorate.connect(",".join(one.admin_address for one in hosts), discover=False, **PATIENT)


async def has_workers(host, queue, *expected):
    while True:
        found = (await host.request("queues.show", name=queue))["workers"]
        if tuple((one["host"], one["kind"], one["concurrency"]) for one in found) == expected:
            return
        await asyncio.sleep(0.05)  # tidy-ok: nothing signals this change


@scenario
async def test_clients_and_their_workers_are_seen_from_every_host() -> None:
    async with hosts(3, **CALM) as cluster:
        a, b, c = cluster.hosts.values()
        async with connect(c, b) as worker, connect(a), connect(a):
            working = asyncio.create_task(worker.queue("mail").work(str, concurrency=7))
            await has_workers(a, "mail", ("c", "work", 7))
            first = await b.request("clients.list", limit=1)
            rest = await b.request("clients.list", after=first["after"])
            listed = first["clients"] + rest["clients"]
            assert [one["host"] for one in listed] == ["a", "a", "c"] and not rest["more"]
            assert (listed[2]["name"], listed[2]["queues"]) == (process_name(), ["mail"])
            with pytest.raises(quorate.UsageError, match="previous page"):
                await b.request("clients.list", after="a")

            await cluster.kill(c)
            await has_workers(a, "mail", ("b", "work", 7))
            assert (await a.request("clients.list"))["unanswered"] == ["c"]
            working.cancel()
            await has_workers(a, "mail")


@scenario
async def test_consumers_that_poll_count_as_workers(monkeypatch) -> None:
    monkeypatch.setattr(queues, "UNSERVED_AFTER_S", 0)
    monkeypatch.setattr(client_registry, "RECONNECT_S", 0)
    async with hosts() as cluster:
        a = cluster.hosts["a"]
        async with connect(a) as client:
            assert [job async for job in client.queue("cron").take(wait=False)] == []
            await has_workers(a, "cron", ("a", "poll", None))
        await a.request("queues.take", name="http", wait=False)

        for name in ("cron", "http", "unserved"):
            await a.queue(name).put(1, retry=AGAIN)
        found = await a.survey.queues.unserved(60)
        assert [one["name"] for one in found] == ["unserved"]


@scenario
async def test_guards_and_claimants_are_listed(capsys) -> None:
    async with hosts() as cluster:
        a = cluster.hosts["a"]
        for name, failures in (("pay", 1), ("pay2", 3)):
            with suppress(KeyError):
                async with a.breaker(name, failures=failures, rest=3600):
                    raise KeyError("down")
        await a.kv.namespace(BREAKERS).put("unreadable\0state", 7)
        while True:
            found = (await a.request("breakers.list"))["breakers"]
            if len(found) == 3 and all(one["last_error"] for one in found[:2]):
                break
            await asyncio.sleep(0.05)  # tidy-ok: nothing signals this change
        assert [one["state"] for one in found] == ["open", "closed", "unknown"]
        page = await a.request("breakers.list", after="pay", limit=1)
        assert (page["breakers"][0]["consecutive_failures"], page["after"]) == (1, "pay2")

        await a.limit("sms", 10, per=3600).take(10)
        [limit] = (await a.request("limits.list"))["limits"]
        assert (limit["state"], limit["amount"], limit["reserved"]) == ("used_up", 10, 10)

        async with a.semaphore("gpu", 2, holder="trainer", ttl=300):
            assert "claimants" not in (await a.request("locks.list"))["locks"][0]
            [one] = (await a.request("locks.list", claimants=True))["locks"][0]["claimants"]
            assert (one["name"], one["holds"], one["slots"]) == ("trainer", True, 2)
            assert one["ttl"] == 300

            for line, text in (
                ("locks", "trainer"),
                ("limit list", "used_up"),
                ("breaker list", "KeyError: 'down'"),
                ("clients", "no client is connected"),
                ("queue show mail", "no workers"),
                ("queue retry-failed mail", "jobs requeued: 0"),
            ):
                assert await command(a.admin_address, line) == 0
                assert text in (printed := capsys.readouterr().out) and "OWNER" not in printed
