"""The workload `sets`: sets and counters on the Raft group's keys.

The final set must contain every acknowledged element once, and only attempted elements. Each
element is its own key, and a set is read as a range. Counters use compare-and-set.
"""

from typing import TYPE_CHECKING, ClassVar

from quorate.chaos.workloads.workload import CALL_S, Workload, part
from quorate.consistency.check import models
from quorate.consistency.check.history import History
from quorate.consistency.check.verdict import Verdict
from quorate.core.errors import Refused

if TYPE_CHECKING:
    from quorate.chaos.workloads.client import Client

SETS = 12
COUNTERS = 6
ELEMENTS_MAX = 10_000
TRIES_MAX = 5


async def _read_set(client: Client, function: str, key: str) -> None:
    async with client.op(function, key, level="strong") as op:
        records = await client.host.kv.range(f"{key}/", limit=ELEMENTS_MAX, timeout=CALL_S)
        op.ok([record.key.removeprefix(f"{key}/") for record in records])


async def _read_counter(client: Client, function: str, key: str) -> None:
    async with client.op(function, key, level="strong") as op:
        op.ok(await client.host.kv.get(key, default=0, timeout=CALL_S))


class SetsWorkload(Workload):
    """Adds and reads of sets, increments and reads of counters."""

    name: ClassVar[str] = "sets"
    promise: ClassVar[str] = (
        "the final set has every acknowledged element once, and only attempted ones"
    )

    async def invoke(self, client: Client) -> None:
        rng = client.rng.random()
        if rng < 0.6:
            await self._set(client, f"set/{client.rng.randrange(SETS)}", read=rng < 0.1)
        else:
            await self._counter(client, f"sum/{client.rng.randrange(COUNTERS)}", read=rng > 0.85)

    async def _set(self, client: Client, key: str, *, read: bool) -> None:
        kv = client.host.kv
        if read:
            await _read_set(client, "read", key)
            return
        element = client.unique().replace("/", "-")
        async with client.op("add", key, element, level="strong") as op:
            receipt = await kv.put(f"{key}/{element}", 1, timeout=CALL_S)
            op.ok(witness=(receipt.term, receipt.index))

    async def _counter(self, client: Client, key: str, *, read: bool) -> None:
        kv = client.host.kv
        if read:
            await _read_counter(client, "read", key)
            return
        async with client.op("increment", key, 1, level="strong") as op:
            for _ in range(TRIES_MAX):
                record = await kv.get_record(key, timeout=CALL_S)
                value, version = (0, 0) if record is None else (record.value, record.version)
                try:
                    await kv.cas(key, value + 1, version=version, timeout=CALL_S)
                except Refused:
                    continue
                op.ok()
                break
            else:
                op.fail("somebody was always faster")

    async def final_reads(self, client: Client) -> None:
        for number in range(SETS):
            await _read_set(client, "final", f"set/{number}")
        for number in range(COUNTERS):
            await _read_counter(client, "final", f"sum/{number}")

    def check(self, history: History) -> list[Verdict]:
        return [
            models.check("set", part(history, lambda op: str(op.key).startswith("set/"))),
            models.check("counter", part(history, lambda op: str(op.key).startswith("sum/"))),
        ]
