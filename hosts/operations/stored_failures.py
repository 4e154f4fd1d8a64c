"""Counts the failed work that the cluster stores, for the dashboard's front page."""

import asyncio
from collections import Counter
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from quorate.core.errors import LimitExceeded
from quorate.hosts.runs.runs import read_page
from quorate.hosts.topics import rows

if TYPE_CHECKING:
    from quorate.hosts.node.host import Host

EXAMINED_RUNS_MAX: Final = 1000
"""Failed undos are looked for in the newest this many failed runs, and as many cancelled ones."""
SLICE_ROWS: Final = 100


async def stored_failures(host: Host, timeout_s: float) -> dict[str, Any]:
    """Return the fields of `api.cluster.Failures`. Raises `Unavailable`."""
    runs, undos, topics = None, list[str](), Counter[str]()
    are_all_examined = False
    with suppress(LimitExceeded):
        counts = await host.runs.count(timeout=timeout_s)
        runs = counts["failed"]
        are_all_examined = max(runs, counts["cancelled"]) <= EXAMINED_RUNS_MAX
        for status in ("failed", "cancelled"):
            page = await read_page(
                host.runs, status=status, order="newest", limit=EXAMINED_RUNS_MAX
            )
            for run in page:
                undos += [run.id] if run.not_undone() else []
                await asyncio.sleep(0)
    letters = host.runtime.group.machine.kv_rows(rows.key_of(rows.DEAD, ""), rows.NAMESPACE)
    for number, letter in enumerate(letters, 1):
        topics[letter.key.split("*")[1]] += 1
        if number % SLICE_ROWS == 0:
            await asyncio.sleep(0)
    queues = await host.runtime.queues.figures()
    parts = host.runtime.agents.parts
    return {
        "runs": runs,
        "undos": undos,
        "undos_more": not are_all_examined,
        "queues": {name: queue["failed"] for name, queue in queues.items() if queue["failed"]},
        "topics": dict(topics),
        "agents": len(await parts.read_dead_letters(None)),
    }
