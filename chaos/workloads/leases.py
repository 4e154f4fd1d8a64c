"""The workload `leases`: elected leaders act under their terms, and keys expire with leases.

Terms are fencing tokens. A linearizable read must find a leased key while its holder can rely on
the lease, and must not find it after the lease is revoked.
"""

from typing import TYPE_CHECKING, ClassVar

from quorate.chaos.workloads.locks import hold
from quorate.chaos.workloads.outcome_checker import failed_but_applied
from quorate.chaos.workloads.workload import CALL_S, Workload, part
from quorate.consistency.check import models
from quorate.consistency.check.history import History, Operation
from quorate.consistency.check.verdict import Anomaly, Verdict, evaluated

if TYPE_CHECKING:
    from quorate.chaos.workloads.client import Client

ELECTIONS = 4
TTL_S = 2.0
READS = 4


class LeasesWorkload(Workload):
    """Wins an election and acts, or reads a leased key before and after revoking its lease."""

    name: ClassVar[str] = "leases"
    promise: ClassVar[str] = "terms increase and fence; a key exists exactly as long as its lease"
    rate_per_client: ClassVar[float] = 5.0

    async def invoke(self, client: Client) -> None:
        if client.rng.random() < 0.5:
            name = f"election/{client.rng.randrange(ELECTIONS)}"
            election = client.host.election(name)
            await hold(client, name, election.campaign(client.id, timeout=CALL_S))
        else:
            await self._key(client)

    async def _key(self, client: Client) -> None:
        kv, key = client.host.kv, f"leased/{client.unique()}"
        lease = None
        async with client.op("hold", key, level="strong") as op:
            lease = await client.host.leases.grant(TTL_S, timeout=CALL_S)
            await kv.put(key, client.id, lease=lease.id, timeout=CALL_S)
            op.ok()
        if lease is None or not op.done:
            return
        for _ in range(READS):
            async with client.op("look", key, level="linearizable") as op:
                there = await kv.get(key, timeout=CALL_S) is not None
                op.ok([there, lease.remaining > 0])
        async with client.op("revoke", key, level="strong") as op:
            await lease.revoke(timeout=CALL_S)
            op.ok()
        async with client.op("gone", key) as op:
            op.ok(await kv.get(key, timeout=CALL_S) is None)

    def check(self, history: History) -> list[Verdict]:
        terms = part(history, lambda op: op.f in ("acquire", "release", "effect"))
        return [models.check("locks", terms), check_leased(history)]


def check_leased(history: History) -> Verdict:
    """Check `look` (result: [key exists, lease valid]), `revoke`, and `gone` (result: key
    absent).
    """
    revoked: dict[object, Operation] = {}
    asked = part(history, lambda op: op.f in ("hold", "look", "revoke", "gone"))
    # A revocation stops the renewals at once, so even one that fails ends the lease.
    keys = {op.key for op in asked.operations}
    found = failed_but_applied(asked, "revoke", lambda op: op.key, keys)
    for op in asked.operations:
        if op.outcome != "ok":
            continue
        if op.f == "revoke":
            revoked[op.key] = op
        elif op.f == "look" and op.result[1] and not op.result[0]:
            text = f"{op.key!r} is not there at {op.where}, while its lease could be relied on"
            found.append(Anomaly("died-early", text, (op,)))
        elif op.f == "gone" and not op.result and op.key in revoked:
            text = f"{op.key!r} is there at {op.where}, after its lease was revoked"
            found.append(Anomaly("outlived-its-lease", text, (revoked[op.key], op)))
    return evaluated("leased", len(asked.operations), found, history=asked)
