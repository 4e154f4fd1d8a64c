"""The workload `barriers`: clients on all hosts meet in rounds, and some time out.

It shares its checker with the simulator. Every failed call weakens the check of that barrier, so
clients use a new barrier every second.
"""

from collections import defaultdict
from typing import TYPE_CHECKING, ClassVar

from quorate.chaos.workloads.coordination_checker import Wait, early
from quorate.chaos.workloads.workload import Workload
from quorate.consistency.check.history import History, Key, Operation
from quorate.consistency.check.verdict import Anomaly, Verdict, evaluated

if TYPE_CHECKING:
    from quorate.chaos.workloads.client import Client

PARTIES = 3
TTL_S = 1.5


class BarriersWorkload(Workload):
    """Waits at barriers of three parties."""

    name: ClassVar[str] = "barriers"
    promise: ClassVar[str] = "no caller passes a barrier before its round is full"
    clients_per_host: ClassVar[int] = 14

    async def invoke(self, client: Client) -> None:
        name = f"second-{int(client.now())}"
        barrier = client.host.barrier(name, PARTIES, ttl=TTL_S)
        async with client.op("wait", name, level="strong") as op:
            op.ok(await barrier.wait(timeout=0.2 if client.rng.random() < 0.1 else 1.5))

    def check(self, history: History) -> Verdict:
        calls: defaultdict[Key, list[Operation]] = defaultdict(list)
        for op in history.operations:
            if op.f == "wait":
                calls[op.key].append(op)
        found: list[Anomaly] = []
        passed = 0
        for name, ops in calls.items():
            waits = [
                Wait(op.start, op.end if op.outcome == "ok" else None, str(op.process))
                for op in ops
            ]
            passed += sum(op.outcome == "ok" for op in ops)
            if text := early(waits, PARTIES):
                found.append(Anomaly("passed-early", f"barrier {name}: {text}", tuple(ops)))
        return evaluated("barriers", passed, found, history=history)
