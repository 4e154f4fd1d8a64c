"""The workload `locks`: many clients share a few locks and write to a fenced resource.

Tokens must increase with each grant, and the resource must never accept a lower token. The checker
allows two clients to believe that they hold a lock, because only fencing makes locks safe.
"""

from typing import TYPE_CHECKING, Any, ClassVar

from quorate.chaos.workloads.workload import CALL_S, Workload
from quorate.consistency.check import models
from quorate.consistency.check.history import History
from quorate.consistency.check.verdict import Verdict

if TYPE_CHECKING:
    from quorate.chaos.workloads.client import Client

LOCKS = 6
TTL_S = 1.5
EFFECTS_MAX = 8
PAUSE_S = 0.03


class LocksWorkload(Workload):
    """Acquires a lock and makes effects under its token, without rechecking the lock."""

    name: ClassVar[str] = "locks"
    promise: ClassVar[str] = "fencing tokens increase; the resource accepts no older token"
    rate_per_client: ClassVar[float] = 5.0

    async def invoke(self, client: Client) -> None:
        name = f"lock/{client.rng.randrange(LOCKS)}"
        ttl = TTL_S if client.rng.random() < 0.5 else None
        await hold(client, name, client.host.lock(name, ttl=ttl, timeout=CALL_S))

    def check(self, history: History) -> Verdict:
        return models.check("locks", history)


async def hold(client: Client, name: str, claim: Any) -> None:
    """Take a lock or a leadership, and act under its token a few times."""
    token = 0
    async with client.op("acquire", name, level="strong") as op:
        await claim.__aenter__()
        token = claim.term if hasattr(claim, "term") else claim.token
        op.ok(token)
    if not op.done:
        return
    try:
        for _ in range(client.rng.randint(1, EFFECTS_MAX)):
            async with client.op("effect", name, token) as op:
                effect = await client.resource.effect(name, token, client.id)
                op.ok(witness=(0, effect.place))
            await client.pause(client.rng.uniform(0, PAUSE_S))
    except BaseException as error:
        await claim.__aexit__(type(error), error, error.__traceback__)
        raise
    async with client.op("release", name, token, level="strong") as op:
        await claim.__aexit__(None, None, None)
        op.ok()
