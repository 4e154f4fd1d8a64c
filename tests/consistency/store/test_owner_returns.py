"""A write on a non-owner goes to an owner that becomes reachable while the write waits."""

from quorate.consistency.store.writes import Writes
from tests.consistency.store.sides import isolate, key_owned, rejoin, running


async def test_a_waiting_write_is_forwarded(monkeypatch):
    async with running(3, replicas=1, resolver="siblings") as (cluster, stores):
        key = key_owned(cluster, by="c")
        await isolate(cluster, "c")
        caught_up = Writes.caught_up

        async def while_the_owner_returns(*args):
            monkeypatch.setattr(Writes, "caught_up", caught_up)
            await rejoin(cluster)

        monkeypatch.setattr(Writes, "caught_up", while_the_owner_returns)
        receipt = await stores["a"].put(key, 1, timeout=30)
        assert receipt.replicas == ("c",)
