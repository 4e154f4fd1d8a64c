"""A benchmark process that connects many clients to one host, and then leaves them idle."""

from __future__ import annotations

from contextlib import AsyncExitStack

import quorate
from quorate.chaos.process.worker import Command, serve
from quorate.hosts.settings.loop import run as run_loop

CONNECT_TIMEOUT_S = 30.0


async def main() -> None:
    """Serve the command `connect`, and keep its clients until the harness ends the process."""
    async with AsyncExitStack() as clients:

        async def connect(command: Command) -> None:
            for _ in range(command["count"]):
                client = quorate.connect(command["address"], timeout=CONNECT_TIMEOUT_S)
                await clients.enter_async_context(client)
                await client.kv.get("key")

        await serve({"connect": connect})


if __name__ == "__main__":
    run_loop(main())
