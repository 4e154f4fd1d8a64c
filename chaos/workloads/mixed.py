"""The workload `mixed`: strong and eventual writes, and strong and local reads, on one key.

As `docs/reference/stores.md` states, strong operations are linearizable among themselves. Other
reads return only written values, and all hosts converge after healing.
"""

from typing import TYPE_CHECKING, ClassVar

from quorate.chaos.workloads.workload import CALL_S, Workload, part
from quorate.consistency.check import models
from quorate.consistency.check.history import History, Key, Operation
from quorate.consistency.check.values import show
from quorate.consistency.check.verdict import Anomaly, Verdict, evaluated

if TYPE_CHECKING:
    from quorate.chaos.workloads.client import Client

STORE = "mixed"
KEYS = 24


class MixedWorkload(Workload):
    """Uses each of the four operations equally often."""

    name: ClassVar[str] = "mixed"
    promise: ClassVar[str] = (
        "strong calls are linearizable; other reads return written values and converge"
    )

    async def invoke(self, client: Client) -> None:
        store = client.host.store(STORE, consistency="eventual")
        key = f"m/{client.rng.randrange(KEYS)}"
        strong, read = client.rng.random() < 0.5, client.rng.random() < 0.5
        if read:
            level = "linearizable" if strong else "local"
            async with client.op("read", key, level=level) as op:
                op.ok(await store.get(key, level=level, timeout=CALL_S))
        else:
            value = client.unique()
            level = "strong" if strong else "eventual"
            async with client.op("write", key, value, level=level) as op:
                await store.put(key, value, consistency=level, timeout=CALL_S)
                op.ok()

    async def final_reads(self, client: Client) -> None:
        for number in range(KEYS):
            async with client.op("final", f"m/{number}", level="local") as op:
                found = await client.host.store(STORE, consistency="eventual").get(
                    f"m/{number}", level="local", timeout=CALL_S
                )
                op.ok(found)

    def check(self, history: History) -> list[Verdict]:
        strong = part(history, lambda op: op.level in ("strong", "linearizable"))
        return [models.check("register", strong), check_shown(history)]


def check_shown(history: History) -> Verdict:
    """Check that reads return only written values, no key vanishes, and the final reads agree."""
    found: list[Anomaly] = []
    writes: dict[tuple[Key, object], Operation] = {}
    acknowledged: dict[Key, Operation] = {}
    finals: dict[Key, Operation] = {}
    for op in history.operations:
        if op.f == "write":
            writes[op.key, op.value] = op
            if op.outcome == "ok":
                acknowledged.setdefault(op.key, op)
    reads = [op for op in history.operations if op.f != "write" and op.outcome == "ok"]
    for op in reads:
        write = writes.get((op.key, op.result))
        if op.result is not None and (write is None or write.invoked > op.ended):
            text = f"{op.key!r}: {op.where} shows {show(op.result)}, which nobody had written"
            found.append(Anomaly("phantom-value", text, (op,)))
        if op.f != "final":
            continue
        lost = acknowledged.get(op.key)
        if op.result is None and lost is not None:
            text = f"{op.key!r}: {lost.where} was acknowledged, and {op.where} shows nothing"
            found.append(Anomaly("lost-update", text, (lost, op)))
        first = finals.setdefault(op.key, op)
        if first.result != op.result:
            text = (
                f"{op.key!r}: {first.host} shows {show(first.result)}, {op.host} {show(op.result)}"
            )
            found.append(Anomaly("diverged", text, (first, op)))
    doubts = [] if finals else ["no final reads"]
    return evaluated("shown", len(reads), found, history=history, unknown=doubts)
