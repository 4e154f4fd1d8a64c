"""Rolling deploys of `examples/embed/orders.py` under load are invisible.

Three uvicorn processes are restarted in turn with SIGTERM, each after `ok-to-stop`. The example's
database counts how often each step and job has started. One deploy adds methods, which the new
replicas call while the others still run the old code.
"""

import asyncio
import itertools
import os
import runpy
import sqlite3
import sys
from collections import defaultdict
from contextlib import closing, suppress

import aiohttp
import pytest

from quorate.chaos.process.environment import child_environment
from quorate.core.wire.port_allocator import free_addresses
from tests.live.examples_support import EXAMPLES, MAX_WAIT_S
from tests.live.processes import quorate as command
from tests.tidy.source import ROOT

# Beside other tests, a host would rightly warn that its process is kept from running.
pytestmark = pytest.mark.timed

DEPLOYS = 10 if os.environ.get("QUORATE_SOAK") == "1" else 1
CUSTOMERS = 12
CENTS = 450
NEXT_RELEASE = {
    "    async def queue_receipt(": """\
    @quorate.durable
    async def purchase(self, order_id: str, cents: int) -> None:
        await quorate.step("charge", charge, order_id, self.name, cents, retry=3)
        await quorate.step("queue receipt", self.queue_receipt, order_id, retry=3)

    @quorate.shared
    async def total_cents(self) -> int:
        return await self.spent_cents()

    async def queue_receipt(""",
    "name).order(": "name).purchase(",
    "name).spent_cents(": "name).total_cents(",
}
"""The edits of the example that add a durable and an ordinary method, and call them."""


class Service:
    """The replicas, and a load balancer that sends requests to those in service."""

    def __init__(self, folder, session):
        self.folder, self.session = folder, session
        addresses = iter(free_addresses(9))
        self.peers, self.admins, self.http = ({h: next(addresses) for h in "abc"} for _ in range(3))
        self.processes, self.in_service = {}, []
        self.requests = defaultdict(set)
        self.turns = itertools.count()
        self.code = EXAMPLES / "embed"

    def release_new_methods(self):
        source = (self.code / "orders.py").read_text()
        for old, new in NEXT_RELEASE.items():
            assert source.count(old) == 1, old
            source = source.replace(old, new)
        self.code = self.folder
        (self.code / "orders.py").write_text(source)

    async def start(self, host):
        environment = {
            "HOST_ID": host,
            "ADMIN": self.admins[host],
            "PEERS": ",".join(f"{peer}={address}" for peer, address in self.peers.items()),
        }
        with (self.folder / f"{host}.log").open("ab") as log:
            self.processes[host] = await asyncio.create_subprocess_exec(
                *(sys.executable, "-m", "uvicorn", "--app-dir", self.code, "orders:app"),
                *("--port", self.http[host].rpartition(":")[2], "--log-level", "warning"),
                cwd=self.folder,
                env=child_environment(ROOT) | environment,
                stdout=log,
                stderr=log,
            )
        while True:
            assert self.processes[host].returncode is None, self.logs()
            with suppress(aiohttp.ClientConnectorError):
                await self.send(host, "GET", "/openapi.json")
                break
            await asyncio.sleep(0.1)
        self.in_service.append(host)

    async def restart(self, host):
        words = ("member", "ok-to-stop", host, "--wait", "100", "--admin", self.admins[host])
        verdict = await asyncio.to_thread(command, *words)
        assert verdict.returncode == 0, verdict.stdout + verdict.stderr
        # The other replicas keep this host's agents busy until it stops.
        self.in_service.remove(host)
        await asyncio.gather(*self.requests[host])
        self.processes[host].terminate()
        await self.processes[host].wait()
        await self.start(host)

    async def send(self, host, method, path):
        async with self.session.request(method, f"http://{self.http[host]}{path}") as response:
            assert response.status == 200, f"{method} {path} on {host}: {await response.text()}"
            return await response.json()

    async def request(self, method, path):
        host = self.in_service[next(self.turns) % len(self.in_service)]
        request = asyncio.create_task(self.send(host, method, path))
        self.requests[host].add(request)
        request.add_done_callback(self.requests[host].discard)
        return await request

    async def kill(self):
        for process in self.processes.values():
            with suppress(ProcessLookupError):
                process.kill()
            await process.wait()

    def logs(self):
        """Return the output of the replicas, which log only warnings and errors."""
        return "".join(path.read_text() for path in sorted(self.folder.glob("*.log")))

    def attempts(self, table):
        with closing(sqlite3.connect(self.folder / "orders.db", timeout=30)) as database:
            return dict(database.execute(f"SELECT id, attempts FROM {table}"))


async def keep_ordering(service, customer, orders, finished):
    for number in itertools.count(1):
        path = f"/customers/{customer}"
        placed = await service.request("PUT", f"{path}/orders/{number}?cents={CENTS}")
        orders.add(placed["order"])
        assert await service.request("GET", path) == {"spent_cents": number * CENTS}
        if finished.is_set():
            return


async def deploy_under_load(service):
    """Return the IDs of the orders, once the job of each has started."""
    orders, finished = set(), asyncio.Event()
    async with asyncio.timeout(MAX_WAIT_S * DEPLOYS):
        await asyncio.gather(*map(service.start, "abc"))
        async with asyncio.TaskGroup() as load:
            for number in range(CUSTOMERS):
                load.create_task(keep_ordering(service, f"customer{number}", orders, finished))
            while len(orders) < CUSTOMERS:  # noqa: ASYNC110
                await asyncio.sleep(0.1)
            for deploy in range(DEPLOYS):
                if deploy == DEPLOYS // 2:
                    service.release_new_methods()
                for host in "abc":
                    await service.restart(host)
            finished.set()
        while orders - service.attempts("receipts").keys():  # noqa: ASYNC110
            await asyncio.sleep(0.1)
    return orders


@pytest.mark.runner(run=asyncio.run)
async def test_rolling_deploys_repeat_nothing_and_fail_no_call(tmp_path):
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(force_close=True)) as session:
        service = Service(tmp_path, session)
        try:
            orders = await deploy_under_load(service)
        finally:
            logs = service.logs()  # before the kills, which the survivors would report
            print(logs)
            await service.kill()
    print(f"{len(orders)} orders during {DEPLOYS} rolling deploys")
    for table in ("payments", "receipts"):
        attempts = service.attempts(table)
        assert attempts.keys() == orders
        assert {order: count for order, count in attempts.items() if count > 1} == {}, table
    assert logs == ""


@pytest.mark.runner(run=asyncio.run)
async def test_a_replica_waits_while_another_creates_the_database(tmp_path, monkeypatch):
    monkeypatch.setattr("logging.basicConfig", lambda: None)
    database = runpy.run_path(str(EXAMPLES / "embed/orders.py"))["database"]
    path = tmp_path / "orders.db"
    with closing(sqlite3.connect(path, isolation_level=None)) as other_replica:
        other_replica.execute("BEGIN IMMEDIATE")
        asyncio.get_running_loop().call_later(0.5, other_replica.close)
        async with database.connect(str(path)):
            assert await database.execute("PRAGMA journal_mode") == [("wal",)]
            assert await database.execute("SELECT * FROM receipts") == []
