"""A program with hosts that forks workers in every way Python offers, for `test_forks.py`.

Usage: `python -m tests.live.forking_program FOLDER ADDRESS ADDRESS [--forget]`.

It prints its hosts' HTTP addresses, waits for a line of input, forks, and prints the result.
`--forget` injects a bug: children keep everything that they inherit.
"""

import asyncio
import json
import multiprocessing
import os
import sys
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Any
from weakref import WeakSet

from quorate import Host
from quorate.core.system import forks

WORK_S = 120.0


def fork(work: Callable[[], object]) -> int:
    """Fork a child directly. The child never returns."""
    child = os.fork()
    if child == 0:
        try:
            work()
        finally:
            os._exit(0)
    return child


async def host_of_its_own(folder: Path) -> str:
    async with Host("child", data=folder) as host:
        await host.kv.put("k", "its own")
        return str(await host.kv.get("k"))


def use_in_child(host: Host, folder: Path, answer: int) -> None:
    """Report what happens when a child uses its parent's host, and then its own."""
    calls: list[Callable[[], Awaitable[object]]] = [
        lambda: host.kv.get("k"),
        lambda: host.store("s").put("k", 2),
        lambda: host_of_its_own(folder / "child"),
    ]
    heard: list[str] = []
    for call in calls:
        try:
            heard.append(str(asyncio.run(asyncio.wait_for(call(), 30))))
        except Exception as error:
            heard.append(f"{type(error).__name__}: {error}")
    os.write(answer, json.dumps(heard).encode())


async def main(folder: Path, addresses: list[str]) -> None:
    peers = dict(zip("ab", addresses, strict=True))
    a, b = (Host(name, data=folder / name, peers=peers, admin="127.0.0.1:0") for name in "ab")
    async with a, b:
        await a.ready(120)
        await a.kv.put("k", 1)
        await a.store("s").put("k", 1)
        tell({"admin": [a.admin_address, b.admin_address]})
        await asyncio.to_thread(sys.stdin.readline)

        context = multiprocessing.get_context("fork")
        worker = context.Process(target=time.sleep, args=(WORK_S,), daemon=True)
        worker.start()
        pool = ProcessPoolExecutor(1, context)
        busy = asyncio.get_running_loop().run_in_executor(pool, time.sleep, WORK_S)
        plain = fork(lambda: time.sleep(WORK_S))
        read, answer = os.pipe()
        fork(lambda: use_in_child(a, folder, answer))
        heard = json.loads(await asyncio.to_thread(os.read, read, 10_000))

        await b.kv.put("k", 2)
        assert await a.kv.get("k") == 2
        assert await a.store("s").get("k") == 1
        connects = [link["connects"] for host in (a, b) for link in links(host)]
        tell({"workers": [worker.pid, *pool._processes, plain], "heard": heard, "up": connects})
        await busy


async def wake_up_after_a_child_that_ended(folder: Path) -> None:
    """Python tears down the child's copy of the loop when the child calls `sys.exit` in a callback.
    The parent's loop must still be woken by other threads.
    """
    async with Host("a", data=folder):
        pass
    forked: asyncio.Future[int] = asyncio.Future()

    def fork_and_exit() -> None:
        forked.set_result(os.fork() or sys.exit())

    # Not in this task: from Python 3.14 on, `sys.exit` in a task does not end a forked child.
    asyncio.get_running_loop().call_soon(fork_and_exit)
    child = await forked
    ended = asyncio.create_task(asyncio.to_thread(os.waitpid, child, 0))
    await asyncio.wait([ended], timeout=WORK_S)  # nothing else wakes this loop


class Forgetful(WeakSet[Any]):
    """The injected bug."""

    def add(self, item: Any) -> None:
        pass

    def __setitem__(self, owner: Any, function: Any) -> None:
        pass

    def items(self) -> list[Any]:
        return []


def links(host: Host) -> list[dict[str, int]]:
    return list(host.statistics()["wire"]["links"].values())


def tell(line: dict[str, Any]) -> None:
    print(json.dumps(line), flush=True)


if __name__ == "__main__":
    if "--forget" in sys.argv:
        forks._parent.files = forks._parent.owners = Forgetful()
    if sys.argv[2:] == ["--end"]:
        asyncio.run(wake_up_after_a_child_that_ended(Path(sys.argv[1])))
    else:
        asyncio.run(main(Path(sys.argv[1]), sys.argv[2:4]))
