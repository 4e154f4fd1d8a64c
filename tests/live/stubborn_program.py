"""A program in which something keeps running after a request to stop: `python -m
tests.live.stubborn_program WHAT FOLDER`.
"""

import asyncio
import sys
import time
from contextlib import suppress

import quorate
from quorate.hosts.node import run_main

run_main.MAIN_S = run_main.THREADS_S = 0.3


class Stubborn(quorate.Agent):
    async def go_on(self) -> None:
        await go_on()

    async def block(self) -> None:
        print("running", flush=True)
        for _ in range(1000):  # Python handles a signal from just before a sleep only after it
            time.sleep(1)  # noqa: ASYNC251 - the fault


async def go_on() -> None:
    while True:
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(1000)


async def main(what: str, folder: str) -> None:
    if what == "loop":
        run_main.MORE_S = 0.3
    host = quorate.Host.open(folder, drain_timeout_s=0.3, stop_timeout_s=0.3)
    await host.start()  # and never stopped here
    await host.ready(120)
    host.agents.register(Stubborn)
    agent = await host.agents.start(Stubborn, "stubborn")
    task = asyncio.create_task(go_on())
    if what == "loop":
        agent.tell.block()
    else:
        agent.tell.go_on()
        asyncio.get_running_loop().run_in_executor(None, time.sleep, 1000)
        print("running", flush=True)
    try:
        await (go_on() if what == "main" else host.wait_stopped())
    finally:
        await host.kv.put("last", "word")
        print("cleaned up", flush=True)
        del task


if __name__ == "__main__":
    quorate.run(main(*sys.argv[1:]))
