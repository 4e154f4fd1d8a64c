"""Measures Celery's tasks per second on quorate, and on Redis with `appendfsync always`."""

from __future__ import annotations

from typing import Any, Final

from quorate.bench.load.closed_loop import summary_of
from quorate.bench.questions.base import Context
from quorate.bench.systems.base import Work

CALLERS: Final = (1, 192)
WARMUP_S: Final = 0.4


async def ask(context: Context) -> None:
    """Start each system once, and measure it `repetitions` times with each number of callers."""
    plan = context.plan
    rows: list[dict[str, Any]] = []
    for kind in [kind for kind in context.systems if "celery" in kind.only_for]:
        async with context.unless_lost(kind), context.running(kind) as system:
            for callers in CALLERS:
                share = 0.5 if callers == 1 else 1.0  # a median latency needs fewer samples
                warmup_s = min(plan.warmup_s, WARMUP_S) * share
                work = Work("job", callers, "leader", plan.seconds * share, warmup_s)
                loads = [await system.load(work) for _ in range(plan.repetitions)]
                rates = ", ".join(f"{load.ops_per_s:,.0f}/s" for load in loads)
                context.say(f"celery: {kind.name}, {callers}: {rates}")
                named = {"system": kind.name, "case": "task", "in_flight": callers}
                rows.append(named | summary_of(loads))
                context.found["celery"] = rows
