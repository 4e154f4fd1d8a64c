"""Values longer than one message, requested through a host that does not have them."""

from dataclasses import replace

import pytest

from quorate import NotCommitted
from quorate.chaos.virtual import network
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.chaos.virtual.network import SIM_LIMITS
from quorate.consistency.store import large_messages
from tests.consistency.store.support import key_not_of, owners, settled
from tests.scenarios import FAST

ITEMS = [str(number) + "x" * 60_000 for number in range(40)]
"""Longer than a message of these hosts."""


@pytest.fixture(autouse=True)
def short_messages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(network, "SIM_LIMITS", replace(SIM_LIMITS, message_bytes_max=2 << 20))
    monkeypatch.setattr(large_messages, "LONG_BYTES", 1 << 20)
    monkeypatch.setattr(large_messages, "PART_BYTES", 300_000)


async def test_a_non_owner_inserts_and_reads_a_long_text() -> None:
    async with VirtualCluster.local(4, **FAST) as cluster:
        hosts = list(cluster.hosts.values())
        a = hosts[0]
        await a.store("s", consistency="eventual").put("warm", 1)
        await settled(hosts, 4)
        key = key_not_of(a, "s")
        text = a.store("s", consistency="eventual").sequence(key)
        receipt = await text.insert(0, *ITEMS, timeout=10, wait_for=2)
        assert set(receipt.replicas) <= set(owners(a, "s", key))
        assert await text.value(timeout=10) == ITEMS
        async with a.session(receipt.token) as session:
            assert await text.value(session=session, timeout=10) == ITEMS
        with pytest.raises(NotCommitted, match="has expired"):
            await a.runtime.stores.request_handler.plane.group.requests.ask(
                "b", large_messages.REST, [99, 0], 5
            )
