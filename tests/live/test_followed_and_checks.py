"""`Followed.changed`, `Followed.age` and health checks through a client and the sync API."""

import asyncio
import threading

import pytest

import quorate
import quorate.sync
from quorate.core.coordination import mirror, name_keeper
from tests.hosts.client.cluster_support import PATIENT, hosts, scenario, until

pytestmark = pytest.mark.processes


@scenario
async def test_a_thread_waits_for_changes_and_checks_its_health(monkeypatch):
    monkeypatch.setattr(mirror, "CONFIRM_S", 0.05)
    monkeypatch.setattr(name_keeper, "HEALTH_CHECK_S", 0.05)
    healthy = threading.Event()

    def program(address):
        with quorate.sync.connect(address, **PATIENT) as cluster:
            members = cluster.registry.follow("svc/")
            assert members.copy() == {}
            healthy.set()
            # The check makes a blocking call, so it must run in a thread.
            cluster.registry.keep_registered(
                "svc/a", "a:1", check=lambda: not cluster.kv.get("sick") and healthy.is_set()
            )
            members.changed(timeout=60)
            assert dict(members) == {"svc/a": "a:1"}
            with pytest.raises(quorate.Timeout):
                members.changed(timeout=0.1)
            healthy.clear()
            members.changed(timeout=60)
            assert not members
            assert 0 <= members.age < 60

    async with hosts() as cluster:
        await asyncio.to_thread(program, cluster.hosts["a"].admin_address)


@scenario
async def test_the_copy_of_a_client_is_confirmed_while_only_other_keys_change(monkeypatch):
    monkeypatch.setattr(mirror, "CONFIRM_S", 0.05)
    async with (
        hosts() as cluster,
        quorate.connect(cluster.hosts["a"].admin_address, **PATIENT) as client,
    ):
        config, now = await client.kv.follow("config/"), asyncio.get_running_loop().time
        await client.kv.put("other", 1)
        written_at = now()
        await until(lambda: now() - config.age > written_at + 0.01)
