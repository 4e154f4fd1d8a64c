"""Runs hosts in a fresh process, and prints what that changed in the standard library, as JSON.

The argument is a module to import first.
"""

import asyncio
import gc
import json
import logging
import os
import signal
import socket
import sys
import tempfile
import threading
import warnings
from contextlib import suppress
from importlib import import_module

WITH_SIDE_EFFECTS = {"antigravity", "this", "idlelib", "turtledemo", "turtle", "tkinter"}
SUBMODULES = ("concurrent.futures.thread", "http.client", "logging.handlers", "urllib.request")


def import_standard_library():
    with warnings.catch_warnings(action="ignore"):
        for name in (*sorted(sys.stdlib_module_names - WITH_SIDE_EFFECTS), *SUBMODULES):
            with suppress(ImportError):
                import_module(name)


def record_callables(path, value, callables):
    """Record a function or class, and those in a class's attributes or in a dispatch table."""
    if callable(value) or isinstance(value, property | classmethod):
        callables[path] = value
    if isinstance(value, dict):
        callables.update(
            {f"{path}[{key!r}]": item for key, item in value.items() if callable(item)}
        )
    elif isinstance(value, type) and path == f"{value.__module__}.{value.__qualname__}":
        for name, member in vars(value).items():
            record_callables(f"{path}.{name}", member, callables)


def standard_callables():
    callables = {}
    for name, module in list(sys.modules.items()):
        if name.partition(".")[0] in sys.stdlib_module_names:
            for attribute, value in list(vars(module).items()):
                record_callables(f"{name}.{attribute}", value, callables)
    return callables


def process_settings():
    return {
        "collector": (gc.isenabled(), gc.get_threshold(), gc.get_freeze_count()),
        "interpreter": (sys.getswitchinterval(), sys.getrecursionlimit(), sys.gettrace()),
        "signals": [signal.getsignal(number) for number in signal.Signals],
        "environment": (dict(os.environ), os.getcwd(), list(sys.path)),
        "root logger": (logging.root.level, list(logging.root.handlers)),
        "socket timeout": socket.getdefaulttimeout(),
        "thread stack size": threading.stack_size(),
    }


async def use_a_host(quorate, folder):
    class Doubler(quorate.Agent):
        @quorate.durable
        async def double(self, number: int) -> int:
            return await asyncio.wait_for(quorate.step("wait", asyncio.sleep, 0, 2 * number), 60)

    async with quorate.Host("a", data=folder, admin="127.0.0.1:0", timeout_s=60) as host:
        await host.ready(60)
        host.agents.register(Doubler)
        assert await host.agents.get(Doubler, "doubler").double(2) == 4
        worker = asyncio.create_task(host.queue("jobs").work(asyncio.sleep))
        async with quorate.connect(host.admin_address, timeout=60) as client:
            await (await client.queue("jobs").put(0))
        worker.cancel()
        await asyncio.wait([worker])


def main():
    gc.callbacks.clear()  # see tests/loopback/startup_freeze.py
    gc.unfreeze()
    import_standard_library()
    import_module("typing_extensions")  # aiohttp needs it, and it extends `typing` by design
    callables, settings = standard_callables(), process_settings()
    import_module(sys.argv[1])
    quorate = import_module("quorate")
    with tempfile.TemporaryDirectory() as folder:
        asyncio.run(use_a_host(quorate, folder))
        with quorate.sync.Host("a", data=folder, timeout_s=60) as host:
            host.kv.put("key", 1)
    after = standard_callables() | process_settings()
    before = callables | settings
    print(json.dumps(sorted(path for path, value in before.items() if after.get(path) != value)))


if __name__ == "__main__":
    main()
