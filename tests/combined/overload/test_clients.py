"""A host refuses the calls of a client whose link cannot carry their replies."""

import asyncio
import os
from itertools import count

import pytest

from quorate.chaos.virtual.cluster import run
from quorate.hosts.agents.model.envelope import encode_call
from quorate.hosts.client import frames
from quorate.hosts.client.values import pack, unpack
from quorate.hosts.server.rpc.connection import CallHandler
from tests.combined.overload.load import Worker, cluster_of, counted, offer

pytestmark = pytest.mark.slow

REPLY_BYTES, CAPACITY, TIMEOUT_S = 200_000, 10, 5
CALLS = {
    "kv": ("group.read", ("linearizable", "kv_get", ("key", ""))),
    "agent": (
        "agents.ask",
        (("worker", "download", encode_call((REPLY_BYTES,), {}, ""), {}, None),),
    ),
}


class NarrowClient:
    """A client whose link from the host carries `CAPACITY` replies a second."""

    def __init__(self, host):
        self._handler = CallHandler(host, "admin", lambda *_: None)
        self._ids, self._replies = count(1), {}

    async def carry(self):
        while True:
            data = await self._handler.next_message()
            await asyncio.sleep(len(data) / REPLY_BYTES / CAPACITY)  # tidy-ok: virtual time
            for reply in frames.read_replies(data):
                self._replies.pop(reply.id).set_result(reply)

    async def call(self, name, args):
        request = frames.Request(
            frames.CALL, next(self._ids), TIMEOUT_S * 1000, name, pack(args, "")
        )
        arrival = self._replies[request.id] = asyncio.get_running_loop().create_future()
        self._handler.on_message(frames.write([request]))
        reply = await arrival
        if reply.kind == frames.ERROR:
            raise unpack(reply.body)


def with_client(scenario):
    async def main():
        async with cluster_of(1) as cluster:
            host = cluster.hosts["a"]
            await host.kv.put("key", os.urandom(REPLY_BYTES))
            await host.agents.start(Worker, "worker")
            client = NarrowClient(host)
            link = asyncio.create_task(client.carry())
            try:
                return await scenario(client)
            finally:
                link.cancel()

    return run(main())


def summary(outcomes):
    """Count the outcomes. A reply after its timeout, or a refusal after a second, is late."""
    limits_s = {"ok": TIMEOUT_S, "Overloaded": 1}
    return counted((name if s <= limits_s.get(name, 0) else "late", s) for name, s in outcomes)


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("factor", [2, 10])
@pytest.mark.parametrize("kind", CALLS)
@pytest.mark.runner(run=with_client)
async def test_goodput_holds_and_the_excess_is_refused_at_once(client, /, kind, factor):
    def call():
        return client.call(*CALLS[kind])

    renewals = asyncio.create_task(offer(lambda: client.call("leases.renew", ([1],)), 2, 10))
    burst = await offer(call, factor * CAPACITY, 10)
    await offer(call, CAPACITY / 2, 3)
    after = await offer(call, CAPACITY / 2, 3)
    burst = summary(await burst)
    after = summary(await after)
    renewals = summary(await (await renewals))
    assert burst["ok"] >= 0.9 * 10 * CAPACITY
    assert burst["Overloaded"] >= 0.95 * (burst.total() - burst["ok"])
    assert after.keys() == renewals.keys() == {"ok"}


@pytest.mark.runner(run=with_client)
async def test_a_burst_that_fits_its_deadline_is_not_refused(client, /):
    assert summary(await (await offer(lambda: client.call(*CALLS["kv"]), 45, 1))) == {"ok": 45}
