"""The workload `register`: reads, writes and compare-and-set must be linearizable per key.

Values are unique, and each write records its log position. Clients move to new keys before a key's
history grows too long to check.
"""

from typing import TYPE_CHECKING, Any, ClassVar

from quorate.chaos.workloads.workload import CALL_S, Workload
from quorate.consistency.check import models
from quorate.consistency.check.history import History
from quorate.consistency.check.verdict import Verdict
from quorate.core.errors import Refused

if TYPE_CHECKING:
    from quorate.chaos.workloads.client import Client

KEYS = 4
"""The number of keys in use at a time."""
ROUND_CALLS = 40
"""A client moves to new keys after this many calls."""


class RegisterWorkload(Workload):
    """Read 45 %, write 30 %, compare-and-set 25 %."""

    name: ClassVar[str] = "register"
    promise: ClassVar[str] = "read, write and cas are linearizable per key, with unknown outcomes"

    async def invoke(self, client: Client) -> None:
        kv, number = client.host.kv, client.number()
        key = f"r/{number // ROUND_CALLS}/{client.rng.randrange(KEYS)}"
        rng = client.rng.random()
        if rng < 0.45:
            async with client.op("read", key, level="linearizable") as op:
                value = await kv.get(key, timeout=CALL_S)
                client.here[key] = value
                op.ok(value)
            return
        value = f"{client.id}#{number}"
        if rng < 0.75:
            async with client.op("write", key, value, level="strong") as op:
                receipt = await kv.put(key, value, timeout=CALL_S)
                op.ok(**self.position(receipt))
            return
        expected = client.here.get(key)
        async with client.op("cas", key, [expected, value], level="strong") as op:
            try:
                receipt = await kv.cas(key, value, expected=expected, timeout=CALL_S)
            except Refused:
                op.ok(False)
            else:
                op.ok(True, **self.position(receipt))

    def position(self, receipt: Any) -> dict[str, Any]:
        """Return the fields of the history that place a write in the log."""
        return {"witness": (receipt.term, receipt.index, receipt.revision)}

    def check(self, history: History) -> Verdict:
        return models.check("register", history)
