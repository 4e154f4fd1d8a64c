"""The leader of three real processes gets syncs of 3 s, and the other hosts keep serving."""

import asyncio
import signal
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from tests.live.processes import HostProcess, answer, cluster, wait_for_leader
from tests.live.slow_disk_host import AGENT

pytestmark = pytest.mark.processes

FAILOVER_S = 3.0
MEASURED_S = 10.0
LIMIT_S = 1.0
INTERVAL_S = 0.1
AGENT_FAILOVER_S = 15.0
RECOVERY_S = 60.0


class Api:
    """The HTTP API of one host."""

    def __init__(self, session: aiohttp.ClientSession, host: HostProcess) -> None:
        self._session, self._url = session, f"http://{host.admin.removeprefix('http://')}"

    async def request(self, method: str, path: str, body: object = None) -> tuple[int, Any]:
        async with self._session.request(method, self._url + path, json=body) as response:
            return response.status, await response.json(content_type=None)

    async def write(self) -> bool:
        status, _ = await self.request("PUT", "/v1/kv/load", 1)
        return status == 200

    async def call(self, agent: str) -> list[str] | None:
        status, body = await self.request("POST", f"/v1/agents/{agent}/call", {"method": "record"})
        return body["answer"] if status == 200 else None

    async def is_ready(self) -> bool:
        status, _ = await self.request("GET", "/readyz")
        return status == 200


async def in_time(call: Awaitable[object]) -> bool:
    try:
        return bool(await asyncio.wait_for(call, LIMIT_S))
    except TimeoutError:
        return False


async def eventually(call: Callable[[], Awaitable[object]], deadline: float, what: str) -> None:
    while not await in_time(call()):
        assert time.monotonic() < deadline, what
        await asyncio.sleep(INTERVAL_S)


async def slow_down(hosts: dict[str, HostProcess], leader: str) -> None:
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0)) as session:
        apis = {name: Api(session, host) for name, host in hosts.items()}
        slow = apis.pop(leader)
        first, second = apis.values()
        before = {agent: await first.call(agent) for agent in apis}
        assert [activation and activation[0] for activation in before.values()] == list(apis)

        hosts[leader].process.send_signal(signal.SIGUSR1)
        fault_at = time.monotonic()
        writes: list[asyncio.Task[bool]] = []
        calls: list[asyncio.Task[bool]] = []
        # Calls start at a fixed rate, so that an outage counts for as long as it lasts.
        first_measured = 0
        while (elapsed_s := time.monotonic() - fault_at) < FAILOVER_S + MEASURED_S:
            for api, agent in zip((first, second), reversed(before), strict=True):
                writes.append(asyncio.create_task(in_time(api.write())))
                calls.append(asyncio.create_task(in_time(api.call(agent))))
            if elapsed_s < FAILOVER_S:
                first_measured = len(writes)
            await asyncio.sleep(INTERVAL_S)
        for name, tasks in ("writes", writes), ("agent calls", calls):
            results = (await asyncio.gather(*tasks))[first_measured:]
            print(f"{sum(results)} of {len(results)} {name} succeeded within {LIMIT_S:g} s")
            assert sum(results) >= 0.9 * len(results), name

        assert {agent: await first.call(agent) for agent in before} == before
        await eventually(
            lambda: first.call(leader), fault_at + AGENT_FAILOVER_S, "the slow host keeps its agent"
        )
        assert not await slow.is_ready()
        for api in slow, first:
            _, health = await api.request("GET", "/v1/health")
            problems = [problem for problem in health["problems"] if leader in problem["hosts"]]
            assert any("disk" in problem["text"] for problem in problems), health

        hosts[leader].process.send_signal(signal.SIGUSR2)
        deadline = time.monotonic() + RECOVERY_S
        await eventually(slow.is_ready, deadline, "the host does not become ready again")
        await eventually(slow.write, deadline, "the host does not accept writes again")


@pytest.mark.heavy(covered_by="test_a_leader_whose_disk_hangs_is_replaced_and_costs_no_lease")
def test_the_other_hosts_keep_serving_while_the_leaders_disk_is_slow(tmp_path: Path) -> None:
    with cluster(tmp_path, "a", "b", "c", program="tests.live.slow_disk_host") as hosts:
        for name, host in hosts.items():  # each agent is named after its first host
            answer("agent", "start", AGENT, name, "--host", name, "--admin", host.admin)
        asyncio.run(slow_down(hosts, wait_for_leader(hosts)))
