"""Singletons and shards on clients, in threads and in real processes."""

import asyncio
import signal
import sys
import threading

import pytest

import quorate
import quorate.sync
from quorate.core.telemetry import error_logging
from tests.hosts.client.cluster_support import PATIENT, connected, hosts, scenario, until
from tests.hosts.test_shards import Fleet

pytestmark = pytest.mark.processes

OWNER = """
import sys, time, quorate, quorate.sync

cluster = quorate.sync.connect(sys.argv[1], ttl=2, timeout=30)

def work(token):
    print("owns", flush=True)
    sys.stdin.readline()
    try:
        cluster.kv.put("late", token)
    except quorate.LockLost:
        print("refused", flush=True)

cluster.singleton("one", work)
"""


@scenario
async def test_hosts_and_clients_share_shards_and_a_closing_client_hands_over():
    async with connected() as (host, client):
        fleet = Fleet(9)
        fleet.join("host", host)
        fleet.join("client", client)
        await until(lambda: len(fleet.owners) == 9 and len(set(fleet.owners.values())) == 2)
        fleet.check()
        await client.stop()
        with pytest.raises(quorate.Stopped):
            await fleet.members.pop("client")
        await until(lambda: list(fleet.owners.values()) == ["host"] * 9)
        await fleet.leave()


@scenario
async def test_a_handover_waits_for_a_thread_of_the_sync_api():
    async with hosts() as cluster:
        host, events = cluster.hosts["a"], []
        blocking = await asyncio.to_thread(quorate.sync.connect, host.admin_address, **PATIENT)

        def work(shard: int, stop: threading.Event):
            events.append(f"thread has {shard}")
            stop.wait()
            threading.Event().wait(0.3)
            blocking.kv.put(f"last/{shard}", 1)
            events.append(f"thread ends {shard}")

        async def take(shard):
            events.append(f"host has {shard}")

        first = asyncio.ensure_future(asyncio.to_thread(blocking.shards, "s", 2, function=work))
        await until(lambda: len(events) == 2)
        second = asyncio.ensure_future(host.shards("s", 2, take))
        await until(lambda: len(events) == 4)
        assert events[2:] == ["thread ends 1", "host has 1"]
        await asyncio.to_thread(blocking.stop)
        await until(lambda: len(events) == 6)
        assert events[4:] == ["thread ends 0", "host has 0"]
        with pytest.raises(quorate.Unavailable):
            await first
        second.cancel()


@scenario
async def test_the_late_write_of_a_paused_owner_is_refused():
    async with hosts() as cluster:
        host, took_over = cluster.hosts["a"], asyncio.Event()
        pipes = dict.fromkeys(("stdin", "stdout"), asyncio.subprocess.PIPE)
        owner = await asyncio.create_subprocess_exec(
            sys.executable, "-c", OWNER, host.admin_address, **pipes
        )
        try:
            assert await owner.stdout.readline() == b"owns\n"
            standby = asyncio.ensure_future(host.singleton("one", took_over.set))
            owner.send_signal(signal.SIGSTOP)
            await took_over.wait()
            owner.stdin.write(b"\n")
            owner.send_signal(signal.SIGCONT)
            assert await owner.stdout.readline() == b"refused\n"
            assert await host.kv.get("late") is None
            standby.cancel()
        finally:
            owner.kill()
            await owner.wait()


@scenario
async def test_health_reports_a_function_that_keeps_failing_in_a_client(monkeypatch):
    monkeypatch.setattr(error_logging, "PERSISTENT_S", 0.2)

    async def work():
        raise RuntimeError("a bad deployment")

    async def health_when(is_ok):
        while (health := await other.health()).ok != is_ok:  # noqa: ASYNC110 - nothing to wait on
            await asyncio.sleep(0.1)
        return str(health)

    async with hosts(3) as cluster:
        own, other, _ = cluster.hosts.values()
        async with quorate.connect(own.admin_address, **PATIENT) as client:
            await health_when(True)
            running = asyncio.create_task(client.singleton("one", work))
            await until(own.survey.clients.lasting_errors)
            text = await health_when(False)
            assert "singleton 'one' has been failing in client" in text
            assert "RuntimeError: a bad deployment" in text
            running.cancel()
            await health_when(True)
