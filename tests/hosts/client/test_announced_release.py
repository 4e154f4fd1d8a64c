"""A host sends a naive datetime only to a client whose release can decode it.

`tests/live/test_release_0_2_0.py` has the real clients.
"""

from datetime import datetime

import pytest

import quorate
from quorate.hosts.admin.rpc import connection
from quorate.hosts.client import dial
from tests.hosts.client.cluster_support import connected, scenario

pytestmark = pytest.mark.sockets

NOON = datetime(2031, 3, 1, 12)


@pytest.mark.parametrize("release", ["0.1.0", "0.2.0"])
@scenario
async def test_an_old_client_is_not_sent_a_naive_datetime(monkeypatch, release):
    monkeypatch.setattr(dial, "VERSION", release)
    async with connected() as (host, client):
        store = host.store("s")
        await store.put("naive", {"placed": NOON})
        await store.put("aware", NOON.astimezone())
        with pytest.raises(quorate.Unreadable, match="upgrade the client"):
            await client.store("s").get("naive")
        assert await client.store("s").get("aware") == NOON.astimezone()


def test_injected_bug_a_naive_datetime_is_sent_to_every_client(monkeypatch):
    monkeypatch.setattr(connection, "WITHOUT_NAIVE_TIME", ())
    with pytest.raises(pytest.fail.Exception, match="DID NOT RAISE"):
        test_an_old_client_is_not_sent_a_naive_datetime(monkeypatch, "0.2.0")
