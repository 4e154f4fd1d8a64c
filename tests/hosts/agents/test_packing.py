"""Only large messages to distant hosts are compressed."""

import os

import pytest

from quorate.hosts.agents.messaging.envelope_batcher import packed, unpacked
from tests.hosts.agents.conftest import AgentCluster
from tests.hosts.agents.sample_agents import Keeper


def test_a_compressible_batch_is_packed_and_unpacked_unchanged() -> None:
    batch = [[0, 7, "cart:7", b'{"name": "tea", "count": 2}' * 5000]]
    data = packed(batch)
    assert data is not None and len(data) < 10_000 and unpacked(data) == batch
    assert packed([os.urandom(100_000)]) is None
    for wrong in (b"", b"no such thing", data[:-9]):
        with pytest.raises(ValueError, match="compressed batch"):
            unpacked(wrong)


@pytest.mark.runner(fixture="harness")
async def test_far_hosts_get_large_messages_packed(harness: AgentCluster) -> None:
    a, b, _ = harness.hosts
    keeper = await a.agents.start(Keeper, harness.name(), hints={"host": "b"})
    batchers = [host.runtime.agents.parts.envelopes for host in (a, b)]
    text = "two cups of tea, " * 10_000
    assert await keeper.echo(text) == [text, None]
    assert [batcher.packed for batcher in batchers] == [0, 0], "hosts side by side"
    for batcher, far in zip(batchers, "ba", strict=True):
        batcher.far = {far}
    assert await keeper.echo("short") == ["short", None]
    assert await keeper.echo(text) == [text, None]
    assert [batcher.packed for batcher in batchers] == [1, 1]
