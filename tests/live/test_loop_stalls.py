"""A method blocks a real host's event loop for longer than its lease, with or without the GIL.

Heartbeats keep the host's agents in place, but never cover a dead, suspended or partitioned host.
"""

import asyncio
import ctypes
import json
import os
import signal
import sys
import time
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from types import SimpleNamespace

import pytest

import quorate
from quorate.chaos.live.cluster.links import Condition, ProxyLinks
from quorate.chaos.live.toxiproxy.server import ToxiproxyServer
from quorate.chaos.process.environment import child_environment
from quorate.core.wire.port_allocator import free_addresses, free_ports
from quorate.hosts.node.stalls import heartbeat_process, monitor
from quorate.hosts.node.stalls.heartbeat_process import HeartbeatProcess
from tests.certificates import dev_certificates
from tests.chaos_server import toxiproxy_binary

__all__ = ["toxiproxy_binary"]

pytestmark = [pytest.mark.processes, pytest.mark.runner(run=asyncio.run)]

STALL_S = 4
"""A host that is silent for 1.5 s loses its agents."""
LONG_STALL_S = 8
"""A link that is silent for 5 s is closed, which fails the calls on it."""
MAX_WAIT_S = 120.0
STANDSTILL_MAX_S = 2 * MAX_WAIT_S
"""Heartbeats that cover the wrong fault therefore outlast the test."""
SECRET = "a-shared-secret-for-tests"


class Sleeper(quorate.Agent):
    kind = "live.Sleeper"

    def __init__(self) -> None:
        self.slept = 0

    async def sleep(self, seconds: int, holds_gil: bool = False) -> list[object]:
        (ctypes.PyDLL(None).sleep if holds_gil else time.sleep)(seconds)
        self.slept += 1
        return [self.slept, self.host_id, self.epoch]

    async def wait(self, seconds: float) -> str:
        await asyncio.sleep(seconds)
        return self.host_id

    async def sleep_repeatedly(self, seconds: float, times: int) -> None:
        for _ in range(times):
            time.sleep(seconds)  # noqa: ASYNC251 - the stall under test
            await asyncio.sleep(0)

    async def heartbeat_process(self) -> int | None:
        process = quorate.host_of(self).runtime.stall_monitor._heartbeat_process
        return process._child.pid if process.is_ready() else None


def host(host_id, folder, peers, dial, tls):
    return quorate.Host(
        host_id,
        data=Path(folder) / host_id,
        peers=peers,
        listen=peers[host_id],
        dial=dial.get(host_id, {}),
        **({"tls": quorate.TlsFiles(*tls[host_id])} if tls else {"secret": SECRET}),
        standstill_max_s=STANDSTILL_MAX_S,
        timeout_s=MAX_WAIT_S,
    )


async def until(is_true):
    while not await is_true():  # noqa: ASYNC110 - another process
        await asyncio.sleep(0.05)


@asynccontextmanager
async def sleeper_in_a_process(
    folder, leader="b", peers=None, dial=None, *, has_child=True, tls=None
):
    """Yield host b, the process of host a, and an agent there. Hosts b and c run here."""
    peers, dial = peers or dict(zip("abc", free_addresses(3), strict=True)), dial or {}
    words = [sys.executable, __file__, json.dumps([str(folder), peers, dial, tls, has_child])]
    process = await asyncio.create_subprocess_exec(*words, env=child_environment())
    b, c = host("b", folder, peers, dial, tls), host("c", folder, peers, dial, tls)
    try:
        async with asyncio.timeout(MAX_WAIT_S):
            for local in (b, c):
                await local.start()
                local.agents.register(Sleeper)
            while "a" not in b.agents.classes().get(Sleeper.kind, {}):  # noqa: ASYNC110 - a process
                await asyncio.sleep(0.05)
            sleeper = await b.agents.start(Sleeper, "s", hints={"host": "a"})
            if has_child:
                await until(sleeper.heartbeat_process)
            if b.leader != leader:
                await b.transfer_leadership(leader, retry=10)
            await asyncio.sleep(0.5)  # the child learns the term
            yield b, process, sleeper
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await asyncio.gather(process.wait(), b.kill(), c.kill())


async def until_failed_over(b):
    async def has_moved():
        with suppress(quorate.Unavailable):
            return (await b.agents.whereis("s")).host in ("b", "c")

    await until(has_moved)


@pytest.mark.parametrize(("leader", "uses_tls"), [("a", False), ("b", True)])
async def test_a_stall_evicts_nothing_with_or_without_the_gil(tmp_path, leader, uses_tls):
    issued = dev_certificates(tmp_path / "certs", list("abc")) if uses_tls else {}
    tls = {name: [str(files.cert), str(files.key), str(files.ca)] for name, files in issued.items()}
    async with sleeper_in_a_process(tmp_path, leader, tls=tls) as (b, _, sleeper):
        _, *placement = await sleeper.sleep(0)
        assert placement[0] == "a"
        assert await sleeper.sleep(LONG_STALL_S, holds_gil=True) == [2, *placement]
        assert await sleeper.sleep(LONG_STALL_S) == [3, *placement]
        assert "host a were evicted" not in (await b.health(timeout=10)).text


@pytest.mark.heavy_if(lambda leader: leader == "c")
@pytest.mark.parametrize("leader", ["a", "c"])
async def test_consecutive_stalls_fail_no_call_and_evict_no_agent_on_any_host(tmp_path, leader):
    async with sleeper_in_a_process(tmp_path, leader) as (b, _, sleeper):
        bystander = await b.agents.start(Sleeper, "bystander", hints={"host": "b"})
        placements = [(await agent.sleep(0))[1:] for agent in (sleeper, bystander)]
        await sleeper.sleep_repeatedly(2.3, 8)
        assert [(await agent.sleep(0))[1:] for agent in (sleeper, bystander)] == placements


@pytest.mark.parametrize("callee", ["a", "c"], ids=["target", "relay"])
async def test_a_relayed_call_survives_stalls_on_its_route(tmp_path, toxiproxy_binary, callee):
    peers = dict(zip("abc", free_addresses(3), strict=True))
    via = "c" if callee == "a" else "a"
    async with ToxiproxyServer(toxiproxy_binary) as server:
        links = ProxyLinks(server, peers, free_ports(6))
        await links.open()
        dial = {a: {b: links.dialled[a, b] for b in peers if b != a} for a in peers}
        async with sleeper_in_a_process(tmp_path, via, peers, dial) as (b, _, sleeper):
            waiter = await b.agents.start(Sleeper, "waiter", hints={"host": callee})
            await links.apply(
                {pair: Condition("black_hole") for pair in links.pairs if via not in pair}
            )

            async def is_relayed():
                with suppress(quorate.Unavailable):
                    return await waiter.options(timeout=1).wait(0)

            await until(is_relayed)
            answer, _ = await asyncio.gather(waiter.wait(STALL_S), sleeper.sleep_repeatedly(2.3, 6))
            assert answer == callee


async def test_without_the_child_only_the_gil_evicts_and_health_says_why(tmp_path):
    async with sleeper_in_a_process(tmp_path, has_child=False) as (b, _, sleeper):
        _, *placement = await sleeper.sleep(0)
        assert await sleeper.sleep(LONG_STALL_S) == [2, *placement]
        sleeper.tell.sleep(LONG_STALL_S, holds_gil=True)
        await until_failed_over(b)

        async def names_the_setting():
            return "raise `standstill_max_s`" in (await b.health(timeout=2)).text

        await until(names_the_setting)


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports a suspended process")
@pytest.mark.parametrize("signal_number", [signal.SIGKILL, signal.SIGSTOP])
async def test_a_dead_or_suspended_host_gets_no_heartbeats(tmp_path, signal_number):
    async with sleeper_in_a_process(tmp_path) as (b, process, sleeper):
        stat = Path(f"/proc/{await sleeper.heartbeat_process()}/stat")
        os.kill(process.pid, signal_number)
        await until_failed_over(b)
        with suppress(ProcessLookupError):
            process.kill()

        async def has_child_ended():
            try:
                return ") Z" in stat.read_text()  # noqa: ASYNC240 - not a disk
            except OSError:
                return True

        await until(has_child_ended)


async def test_a_killed_heartbeat_process_is_started_again(tmp_path):
    async with sleeper_in_a_process(tmp_path) as (_, _, sleeper):
        killed = await sleeper.heartbeat_process()
        os.kill(killed, signal.SIGKILL)

        async def has_new_child():
            return await sleeper.heartbeat_process() not in (None, killed)

        await until(has_new_child)


async def test_a_host_starts_a_heartbeat_process_only_once_it_has_agent_classes(monkeypatch):
    starts = []
    monkeypatch.setattr(HeartbeatProcess, "start", lambda *_: starts.append(1))
    monkeypatch.setattr(monitor, "_local", {})
    async with quorate.Cluster.local(2) as cluster:
        monitor._local.clear()  # as if each host had its own process
        await asyncio.sleep(3 * heartbeat_process.PULSE_S)
        assert not starts
        cluster.hosts["a"].agents.register(Sleeper)
        await cluster.hosts["a"].agents.ready(MAX_WAIT_S)
        await asyncio.sleep(3 * heartbeat_process.PULSE_S)
        assert starts


def test_a_heartbeat_process_that_dies_at_once_is_restarted_with_backoff(monkeypatch):
    clock, starts = SimpleNamespace(monotonic=lambda: now_s), []
    monkeypatch.setattr(heartbeat_process, "time", clock)
    monkeypatch.setattr(heartbeat_process, "_PROGRAM", "")
    process = HeartbeatProcess()
    for now_s in range(200):
        if process.is_start_due():
            starts.append(now_s)
            process.start(10)
            process._child.wait()
    process.close()
    assert starts == [0, 1, 3, 7, 15, 31, 63, 123, 183]


async def test_a_stalled_host_behind_a_silent_proxy_fails_over(tmp_path, toxiproxy_binary):
    peers = dict(zip("abc", free_addresses(3), strict=True))
    async with ToxiproxyServer(toxiproxy_binary) as server:
        links = ProxyLinks(server, peers, free_ports(6))
        await links.open()
        dial = {a: {b: links.dialled[a, b] for b in peers if b != a} for a in peers}
        async with sleeper_in_a_process(tmp_path, "b", peers, dial) as (b, _, sleeper):
            sleeper.tell.sleep(int(STANDSTILL_MAX_S), holds_gil=True)
            await asyncio.sleep(STALL_S)
            assert (await b.agents.whereis("s", timeout=2)).host == "a"
            await links.apply(
                {pair: Condition("black_hole") for pair in links.pairs if "a" in pair}
            )
            await until_failed_over(b)


async def run_host_a(folder, peers, dial, tls, has_child) -> None:
    if not has_child:
        HeartbeatProcess.start = lambda self, standstill_max_s: None
    async with host("a", folder, peers, dial, tls) as a:
        a.agents.register(Sleeper)
        await asyncio.sleep(MAX_WAIT_S)


if __name__ == "__main__":
    asyncio.run(run_host_a(*json.loads(sys.argv[1])))
