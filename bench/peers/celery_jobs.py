# pyright: basic, reportMissingImports=false
"""A Celery worker, or a benchmark process that submits jobs and waits for their results.

Run by the harness, for Redis in a separate Python: `celery_jobs.py URL [WORKER_NAME]`.
"""

import asyncio
import os
import sys
import time
from collections import deque
from importlib import import_module
from typing import Any

from celery import Celery

from quorate.bench.load.closed_loop import closed_loop
from quorate.chaos.process.worker import Command, serve

CALL_TIMEOUT_S = 30.0
PREFETCH_JOBS = 64
PING_S = 0.2

URL = sys.argv[1]
if URL.startswith("quorate:"):
    import_module("quorate.celery")
app = Celery("bench", broker=URL, backend=URL)
app.conf.update(task_acks_late=True, worker_prefetch_multiplier=PREFETCH_JOBS)


@app.task(name="nothing")
def nothing(value: str) -> None:
    return None


async def ready(command: Command) -> None:
    """Wait until `workers` workers answer."""
    while len(await asyncio.to_thread(app.control.ping, timeout=PING_S)) < command["workers"]:
        pass
    nothing.delay("").get(timeout=CALL_TIMEOUT_S)


async def load(command: Command) -> dict[str, Any]:
    """Run a closed loop of jobs.

    Celery's client blocks, and a thread per caller would cost more than the jobs do. The callers
    therefore share one thread: in turn, each waits for its job and submits the next. The rate
    covers all jobs from the first submission to the last result, so a short load defers no work.
    """
    value = os.urandom(command["value_bytes"] // 2).hex()

    async def job(n: int) -> None:
        await asyncio.sleep(0)
        try:
            sent.popleft().get(timeout=CALL_TIMEOUT_S)
        finally:
            sent.append(nothing.delay(value))

    began = time.monotonic()
    sent = deque(nothing.delay(value) for _ in range(command["in_flight"]))
    measured = await closed_loop(job, in_flight=len(sent), warmup_s=0, seconds=command["seconds"])
    for result in sent:
        result.get(timeout=CALL_TIMEOUT_S)
    measured.ops = measured.calls = measured.calls + len(sent)
    measured.window_s = time.monotonic() - began
    return measured.to_json()


if __name__ == "__main__":
    if sys.argv[2:]:
        options = ["--pool=solo", "--concurrency=1", "--without-mingle", "--without-gossip"]
        app.worker_main(["worker", f"--hostname={sys.argv[2]}", *options])
    else:
        asyncio.run(serve({"ready": ready, "load": load}))
