"""The benchmark process that runs simulations, so that the harness can interrupt them."""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from quorate.bench.simulated import costs
from quorate.chaos.process.worker import Handler, serve

BURSTS = costs.BurstRunner()
MEASUREMENTS = (BURSTS.start, BURSTS.prepare, BURSTS.burst, costs.commit_wait_ms)
THREAD = ThreadPoolExecutor(1)
"""A simulation has its own event loops, so it needs its own thread."""


def _handler(measure: Callable[..., Any]) -> Handler:
    return lambda command: asyncio.wrap_future(THREAD.submit(measure, **command["arguments"]))


if __name__ == "__main__":
    asyncio.run(serve({measure.__name__: _handler(measure) for measure in MEASUREMENTS}))
