"""An order service on FastAPI. Each replica embeds a host, and a rolling deploy repeats no work.

    pip install fastapi uvicorn
    HOST_ID=a ADMIN=127.0.0.1:7501 uvicorn --app-dir examples/embed orders:app --port 8081 &
    HOST_ID=b ADMIN=127.0.0.1:7502 uvicorn --app-dir examples/embed orders:app --port 8082 &
    HOST_ID=c ADMIN=127.0.0.1:7503 uvicorn --app-dir examples/embed orders:app --port 8083 &
    curl --retry 9 --retry-connrefused -X PUT 'localhost:8081/customers/ann/orders/1?cents=450'
    curl localhost:8082/customers/ann

To deploy, do this for one replica after the other: wait for `quorate member ok-to-stop ID --wait
300`, send SIGTERM, and start the new code when the process has ended.

Do not add `--workers`, because only one process can open a data folder. The HTTP port has no
authentication. `service.py` shows the settings for hosts on several machines.
"""

import asyncio
import logging
import os
import signal
import sqlite3
import time
from collections.abc import AsyncGenerator
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from typing import Annotated, Any

from fastapi import Depends, FastAPI, Request
from fastapi.responses import JSONResponse

import quorate

LOCAL_PEERS = "a=127.0.0.1:7401,b=127.0.0.1:7402,c=127.0.0.1:7403"
PROVIDER_DELAY_S = 1.0
"""Stands in for the time that a payment or mail provider takes to answer."""
LOCK_TIMEOUT_S = 30
SCHEMA = """
PRAGMA journal_mode = WAL;
CREATE TABLE IF NOT EXISTS payments (id TEXT PRIMARY KEY, customer TEXT, cents INT, attempts INT);
CREATE TABLE IF NOT EXISTS receipts (id TEXT PRIMARY KEY, attempts INT);
"""


def create_schema(connection: sqlite3.Connection) -> None:
    # Replicas start together, and SQLite does not wait for the lock that the switch to WAL needs.
    deadline = time.monotonic() + LOCK_TIMEOUT_S
    while True:
        try:
            connection.executescript(SCHEMA)
            return
        except sqlite3.OperationalError as error:
            if not error.sqlite_errorname.startswith("SQLITE_BUSY") or time.monotonic() > deadline:
                raise
        time.sleep(0.05)


class Database:
    """The process's database client. One SQLite file stands in for a database server."""

    _connection: sqlite3.Connection

    def __init__(self) -> None:
        # SQLite blocks, and the host shares the event loop, so statements run in a thread.
        self._thread = ThreadPoolExecutor(1, "database")

    @asynccontextmanager
    async def connect(self, path: str) -> AsyncGenerator[None]:
        def open_connection() -> None:
            self._connection = sqlite3.connect(path, timeout=LOCK_TIMEOUT_S, isolation_level=None)
            create_schema(self._connection)

        await asyncio.wrap_future(self._thread.submit(open_connection))
        try:
            yield
        finally:
            await asyncio.wrap_future(self._thread.submit(self._connection.close))

    async def execute(self, statement: str, *parameters: object) -> list[Any]:
        def fetch() -> list[Any]:
            return self._connection.execute(statement, parameters).fetchall()

        return await asyncio.wrap_future(self._thread.submit(fetch))


# Agents, steps and jobs use the client of whichever process runs them. It cannot be an argument or
# part of an agent's state, because those are stored and sent to other hosts.
database = Database()


async def charge(order_id: str, customer: str, cents: int) -> None:
    """A step. A crash can repeat it, so the order's ID keeps it from charging twice."""
    await database.execute(
        "INSERT INTO payments VALUES (?, ?, ?, 1) "
        "ON CONFLICT DO UPDATE SET attempts = attempts + 1",
        *(order_id, customer, cents),
    )
    await asyncio.sleep(PROVIDER_DELAY_S)


async def send_receipt(order_id: str) -> None:
    """A job."""
    await database.execute(
        "INSERT INTO receipts VALUES (?, 1) ON CONFLICT DO UPDATE SET attempts = attempts + 1",
        order_id,
    )
    await asyncio.sleep(PROVIDER_DELAY_S)


class Customer(quorate.Agent):
    @quorate.durable
    async def order(self, order_id: str, cents: int) -> None:
        # The body is replayed on the agent's next host, so it uses the database only in steps.
        await quorate.step("charge", charge, order_id, self.name, cents, retry=3)
        await quorate.step("queue receipt", self.queue_receipt, order_id, retry=3)

    async def queue_receipt(self, order_id: str) -> None:
        await quorate.host_of(self).queue("receipts").put(order_id, request_id=order_id)

    @quorate.shared
    async def spent_cents(self) -> int:
        """An ordinary method, which may use the database directly."""
        query = "SELECT coalesce(sum(cents), 0) FROM payments WHERE customer = ?"
        return (await database.execute(query, self.name))[0][0]


def create_host() -> quorate.Host:
    env = os.environ
    peers = dict(peer.split("=") for peer in env.get("PEERS", LOCAL_PEERS).split(","))
    data = env.get("DATA", f"data/orders-{env['HOST_ID']}")
    return quorate.Host(
        env["HOST_ID"], data=data, peers=peers, admin=env.get("ADMIN"), timeout_s=30
    )


async def send_receipts(host: quorate.Host) -> None:
    """Work until the host stops. If it fails, end the server so that it is restarted."""
    try:
        await host.queue("receipts").work(send_receipt, concurrency=10)
    except Exception as error:
        if host.failure is not None or not isinstance(error, quorate.Stopped):
            logging.exception("the worker has failed")
            signal.raise_signal(signal.SIGTERM)


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncGenerator[dict[str, quorate.Host]]:
    # The database opens first and closes last: a stopping host lets its running steps finish.
    async with database.connect(os.environ.get("DATABASE", "orders.db")), create_host() as host:
        host.agents.register(Customer)
        await host.agents.ready(timeout=300)
        worker = asyncio.create_task(send_receipts(host))
        yield {"host": host}
    await worker  # the host has ended it after its jobs; `cancel()` would interrupt them


logging.basicConfig()
app = FastAPI(lifespan=lifespan)


async def get_host(request: Request) -> quorate.Host:
    return request.state.host


EmbeddedHost = Annotated[quorate.Host, Depends(get_host)]


@app.exception_handler(quorate.Unavailable)
async def report_unavailable(_: Request, error: quorate.Unavailable) -> JSONResponse:
    return JSONResponse({"detail": str(error)}, status_code=503)


@app.put("/customers/{name}/orders/{number}")
async def place_order(name: str, number: int, cents: int, host: EmbeddedHost) -> dict[str, str]:
    """Charge an order. Repeating the request is safe, because the order's ID names the run."""
    order_id = f"{name}-{number}"
    order = host.agents.get(Customer, name).order(order_id, cents)
    await (await host.runs.start(order, request_id=order_id))
    return {"order": order_id}


@app.get("/customers/{name}")
async def show_customer(name: str, host: EmbeddedHost) -> dict[str, int]:
    return {"spent_cents": await host.agents.get(Customer, name).spent_cents()}
