"""A client's reads and proposals need no task on the host, and behave like its other calls."""

import asyncio
from contextlib import asynccontextmanager
from itertools import count

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.group import wait_queue
from quorate.core.machine import commands
from quorate.core.machine.machine import Machine
from quorate.core.values import codec
from quorate.hosts.client import frames
from quorate.hosts.client.values import pack, unpack
from quorate.hosts.server.rpc import group
from quorate.hosts.server.rpc.connection import CallHandler
from tests.hosts.client.frame_support import replies

GET = "group.read", ("linearizable", "kv_get", ("key", ""))
SIZES = pytest.mark.parametrize("hosts", [1, 3, 5])


def put(value, expiry=0):
    return frames.PROPOSE, (commands.put("key", codec.encode_value(value), expiry),)


class Connection:
    """The host's end of a client's connection, without a socket."""

    def __init__(self, host):
        self.host, self._ids = host, count(1)
        self.handler = CallHandler(host, "admin", lambda *_: None)

    def send(self, *calls, cancel=False):
        requests = [
            frames.Request(
                frames.CALL, next(self._ids), 2000, name, pack(args, "", is_untagged=True)
            )
            for name, args in calls
        ]
        requests += [frames.Request(frames.CANCEL, one.id) for one in requests if cancel]
        self.handler.on_message(frames.write(requests))

    async def answers(self, number):
        ordered = sorted(await replies(self.handler, number), key=lambda reply: reply.id)
        return [unpack(reply.body) for reply in ordered]


@asynccontextmanager
async def connected(hosts=3):
    async with VirtualCluster.local(hosts) as cluster:
        await cluster.hosts["a"].kv.put("key", "first", ttl=600)
        yield Connection(cluster.hosts["a"])


@SIZES
async def test_a_put_and_a_get_start_no_task(hosts):
    async with connected(hosts) as connection:
        for call in (put("second"), GET):
            before = asyncio.all_tasks()
            connection.send(call)
            assert asyncio.all_tasks() == before
            [answer] = await connection.answers(1)
        assert codec.decode_value(answer.value) == "second"


@SIZES
async def test_proposals_keep_their_order_whether_or_not_they_need_a_task(hosts):
    async with connected(hosts) as connection:
        connection.send(*(put(number, (60_000, 0) if number % 2 else 0) for number in range(9)))
        versions = [result[1] for _, _, result in await connection.answers(9)]
        assert versions == list(range(2, 11))


@pytest.mark.parametrize("disconnects", [False, True])
async def test_a_cancelled_call_is_withdrawn_and_gets_one_final_frame(disconnects):
    async with connected() as connection:
        connection.send(put("second"), put("third", (60_000, 0)), GET, cancel=not disconnects)
        if disconnects:
            await connection.handler.close()
        assert [reply.kind for reply in await replies(connection.handler, 3)] == [
            frames.DROPPED
        ] * 3
        assert await connection.host.kv.get("key") != "second"
        assert not connection.handler._open
        assert not connection.handler._unsent


async def test_a_query_that_fails_affects_neither_the_host_nor_other_reads(monkeypatch, caplog):
    def broken(machine: Machine, name: str):
        raise KeyError(name)

    monkeypatch.setitem(group.READS, "lock", (broken, None))
    async with connected() as connection:
        connection.send(("group.read", ("linearizable", "lock", ("name",))), GET)
        error, record = await connection.answers(2)
        assert type(error) is quorate.QuorateError
        assert "the client call group.read failed" in caplog.text
        assert record.key == "key"
        assert connection.host.failure is None


async def test_a_handover_of_a_lock_wakes_only_the_next_waiter(monkeypatch):
    waits, wait = [], wait_queue._notification
    monkeypatch.setattr(wait_queue, "_notification", lambda *args: waits.append(1) or wait(*args))
    async with connected() as connection:
        raft, lease = connection.host.runtime.group, (await connection.host.leases.grant(60)).id
        owners = [b"owner %d" % number for number in range(20)]
        for owner in owners:
            await raft.propose(commands.lock_acquire("lock", lease, owner), 64, None)
        # A client that has lost its connection may ask again before the host has noticed.
        connection.send(
            *(("group.granted", ("lock", "lock", lease, one)) for one in owners[1:] * 2)
        )
        for owner in owners[:-1]:
            await raft.propose(commands.lock_release("lock", lease, owner), 64, None)
            first, second = await connection.answers(2)
            assert first == second == raft.machine.lock("lock").token
        assert len(waits) == 2 * 19
