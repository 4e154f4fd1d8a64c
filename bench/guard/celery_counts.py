"""Counts the client calls and the Raft entries of a Celery task.

Celery's threads cannot run in virtual time, so these counts come from real processes. They include
the background work of the workers and the hosts.
"""

import tempfile
from functools import partial
from pathlib import Path

from quorate.bench.systems.base import Work
from quorate.bench.systems.celery import CeleryOnQuorate

NAME = "Celery task"
WORK = Work("job", 1, "leader", seconds=3.0, warmup_s=0.0)


async def count_task() -> dict[str, float]:
    """Return each count per task, with one task in flight."""
    group = CeleryOnQuorate()
    with tempfile.TemporaryDirectory() as folder:
        await group.start(Path(folder))
        try:
            await group.load(WORK)
            counts = await group.counted(await group.leader(), partial(group.load, WORK))
        finally:
            await group.stop()
    return {f"{name.replace('_', ' ')}, {NAME}": count for name, count in counts.items()}
