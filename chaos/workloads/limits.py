"""The workload `limits`: one rate limit that is always exhausted, and one that rarely is.

It shares its checker with the simulator, which works because all processes use the same monotonic
clock. The verdict is unknown if no limit was ever half used.
"""

from typing import TYPE_CHECKING, ClassVar

from quorate.chaos.workloads.coordination_checker import Take, fullest, total
from quorate.chaos.workloads.workload import Workload
from quorate.consistency.check.history import History
from quorate.consistency.check.verdict import Anomaly, Verdict, evaluated

if TYPE_CHECKING:
    from quorate.chaos.workloads.client import Client

AMOUNTS = {"tight": 60, "wide": 3000}
PER_S = 2.0
WAIT_S = 0.3
"""A short timeout, so that the time of each grant is known precisely."""


class LimitsWorkload(Workload):
    """Takes 1 to 5 units. A fifth of the takes are partly refunded."""

    name: ClassVar[str] = "limits"
    promise: ClassVar[str] = "no period grants more than the limit"

    async def invoke(self, client: Client) -> None:
        rng = client.rng
        name, amount = "tight" if rng.random() < 0.2 else "wide", rng.randint(1, 5)
        limit = client.host.limit(name, AMOUNTS[name], per=PER_S)
        take = limit.take(amount, timeout=WAIT_S, wait=rng.random() < 0.3)
        async with client.op("take", name, amount, level="strong") as op, take as budget:
            if rng.random() < 0.2:
                budget.used = rng.randint(0, amount)
            op.ok(budget.used)

    def check(self, history: History) -> Verdict:
        found: list[Anomaly] = []
        notes: list[str] = []
        granted, tried = 0, False
        for name, amount in AMOUNTS.items():
            takes = [
                (Take(op.start / 1e9, op.end / 1e9, op.result), op)
                for op in history.operations
                if op.key == name and op.outcome == "ok" and op.end is not None
            ]
            most = fullest([take for take, _ in takes], PER_S)
            granted, tried = granted + len(takes), tried or total(most) > amount / 2
            notes.append(
                f"{name!r} granted {total(most)} within {PER_S:g} s; its limit is {amount}"
            )
            if total(most) > amount:
                shown = tuple(map(dict(takes).__getitem__, most))
                found.append(Anomaly("limit-exceeded", notes.pop(), shown))
        doubts = [] if tried else ["no limit was ever half used"]
        return evaluated("limits", granted, found, history=history, unknown=doubts, notes=notes)
