"""A client's increments and updates of one key, before and after the switch to version 10."""

import asyncio
from unittest.mock import patch

import pytest

from quorate import UsageError
from quorate.core.machine import commands
from tests.hosts.client.cluster_support import connected, scenario

pytestmark = pytest.mark.processes


@scenario
async def test_increments_fall_back_and_updates_have_their_own_revisions():
    async with connected() as (_, client):
        kv = client.kv
        with patch.object(commands, "increment", side_effect=UsageError):
            assert await kv.increment("n", request_id="r", ttl=600) == 1
            assert [await kv.increment("n"), await kv.increment("n", retry=3)] == [2, 3]
        assert await kv.increment("n", request_id="r", ttl=600) == 1
        assert await kv.increment("n", retry=3, ttl=600) == 4
        updates = (kv.update("n", lambda total: total + 1) for _ in range(10))
        assert len({receipt.revision for receipt in await asyncio.gather(*updates)}) == 10
        record = await kv.get_record("n")
        assert (record.value, record.version) == (14, 14)
