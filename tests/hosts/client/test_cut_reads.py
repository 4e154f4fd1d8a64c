"""A client is warned of a read that the default limit has cut."""

from __future__ import annotations

import asyncio

import pytest

from quorate.core import pagination
from tests.hosts.client.cluster_support import connected, scenario, until

pytestmark = pytest.mark.processes


@scenario
async def test_a_cut_read_is_reported(usage_log, monkeypatch) -> None:
    monkeypatch.setattr(pagination, "NEXT_PAGE_S", 0.01)
    async with connected() as (host, client):
        await asyncio.gather(*(host.kv.put(str(number), 1) for number in range(1001)))
        assert len(await client.kv.range()) == 1000
        await until(usage_log)
