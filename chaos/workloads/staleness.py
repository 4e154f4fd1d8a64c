"""The workload `staleness`: a bounded read is within its bound, is degraded, or fails.

Each key has one writer that writes 1, 2, 3 and so on, so a value shows how fresh a read is. A read
at time T must reflect all writes acknowledged before T minus the bound and the clock error.
"""

from typing import TYPE_CHECKING, ClassVar

from quorate.chaos.workloads.workload import CALL_S, Workload
from quorate.consistency.check import models
from quorate.consistency.check.history import History
from quorate.consistency.check.models import Options
from quorate.consistency.check.verdict import Verdict
from quorate.consistency.guarantees.levels import bounded

if TYPE_CHECKING:
    from quorate.chaos.workloads.client import Client

STORE = "staleness"
BOUNDS_MS = (100, 300, 1000)
CLOCK_ERROR_MS = 5.0
SHELF = "staleness keys"
KEYS_KNOWN_MAX = 60


class StalenessWorkload(Workload):
    """Each client writes its own key, and makes bounded reads of all keys."""

    name: ClassVar[str] = "staleness"
    promise: ClassVar[str] = "a bounded read is within its bound, is marked degraded, or fails"

    async def invoke(self, client: Client) -> None:
        store = client.host.store(STORE, consistency="eventual")
        if client.rng.random() < 0.4:
            key, number = f"st/{client.id}", client.number()
            async with client.op("write", key, number, session=client.id, level="eventual") as op:
                await store.put(key, number, timeout=CALL_S)
                op.ok()
            if number == 1:
                await client.resource.give(SHELF, key)
            return
        known: list[str] = client.here.setdefault("known", [])
        found = await client.resource.take(SHELF)
        if found is not None:
            known.append(found)
            await client.resource.give(SHELF, found)
            del known[:-KEYS_KNOWN_MAX]
        if not known:
            return
        key, ms = client.rng.choice(known), client.rng.choice(BOUNDS_MS)
        async with client.op("read", key, {"ms": ms}, level="bounded") as op:
            entry = await store.get_entry(key, level=bounded(ms=ms), timeout=CALL_S)
            if entry.degraded:  # the key's one writer may be a host that the bound does not cover
                op.fail("degraded")
            else:
                op.ok(entry.value)

    def check(self, history: History) -> Verdict:
        return models.check("staleness", history, Options(clock_error_ms=CLOCK_ERROR_MS))
