"""The workload `names`: many clients bind a few names, act under their epochs, and unbind them.

Epochs are fencing tokens. They increase with each binding of a name, and each has one binding. The
external resource never accepts a lower epoch, and a linearizable lookup is never stale.
"""

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any, ClassVar

from quorate.chaos.workloads.fencing_checker import with_highest_grant
from quorate.chaos.workloads.outcome_checker import failed_but_applied
from quorate.chaos.workloads.workload import CALL_S, Workload, part
from quorate.consistency.check import models
from quorate.consistency.check.history import History, Operation
from quorate.consistency.check.values import show
from quorate.consistency.check.verdict import Anomaly, Verdict, evaluated
from quorate.core.errors import NameTaken

if TYPE_CHECKING:
    from quorate.chaos.workloads.client import Client

NAMES = 6
EFFECTS_MAX = 5
PAUSE_S = 0.02


class NamesWorkload(Workload):
    """Binds a name, sometimes by force, looks it up, makes effects, and unbinds it."""

    name: ClassVar[str] = "names"
    promise: ClassVar[str] = "each epoch has one binding; epochs increase and fence"
    settings: ClassVar[Mapping[str, Any]] = {"session_lease_s": 2.0}
    rate_per_client: ClassVar[float] = 3.0

    async def invoke(self, client: Client) -> None:
        registry, name = client.host.registry, f"n/{client.rng.randrange(NAMES)}"
        epoch, holder = 0, client.unique()
        policy: Any = "replace" if client.rng.random() < 0.2 else "fail"
        async with client.op("acquire", name, holder, level="strong") as op:
            try:
                bound = await registry.register(name, holder, on_conflict=policy, timeout=CALL_S)
            except NameTaken:
                op.ok(None)
            else:
                epoch = bound.epoch
                op.ok(epoch)
        await self._look_up(client, name, "local" if client.rng.random() < 0.5 else "linearizable")
        if not epoch:
            return
        for _ in range(client.rng.randint(1, EFFECTS_MAX)):
            async with client.op("effect", name, epoch) as op:
                effect = await client.resource.effect(name, epoch, client.id)
                op.ok(witness=(0, effect.place))
            if not op.done:
                break
            await client.pause(client.rng.uniform(0, PAUSE_S))
        async with client.op("release", name, epoch, level="strong") as op:
            op.ok(await registry.unregister(name, epoch=epoch, timeout=CALL_S))

    async def _look_up(self, client: Client, name: str, level: Any) -> None:
        async with client.op("look", name, level=level) as op:
            found = await client.host.registry.whereis(name, level=level, timeout=CALL_S)
            op.ok(None if found is None else [found.value, found.epoch])

    async def final_reads(self, client: Client) -> None:
        for number in range(NAMES):
            await self._look_up(client, f"n/{number}", "linearizable")

    def check(self, history: History) -> list[Verdict]:
        held = part(history, lambda op: op.f in ("acquire", "release", "effect"))
        return [models.check("locks", held), check_bindings(history)]


def check_bindings(history: History) -> Verdict:
    """Check `acquire` (value: the holder; result: the epoch) and `look` (result: [holder,
    epoch]).
    """
    found: list[Anomaly] = []
    bindings: dict[tuple[Any, int], tuple[Any, Operation]] = {}
    for op in history.operations:
        pair = _binding(op)
        if pair is None:
            continue
        holder, epoch = pair
        other = bindings.setdefault((op.key, epoch), (holder, op))
        if other[0] != holder:
            text = f"{op.key!r}: epoch {epoch} binds {show(other[0])} and {show(holder)}"
            found.append(Anomaly("two-bindings", text, (other[1], op)))
    lookups = [op for op in history.operations if op.f == "look" and op.outcome == "ok"]
    grants = [op for op in history.operations if op.f == "acquire" and _binding(op)]
    found += _stale(lookups, grants)
    holders = {holder for holder, _ in bindings.values()}
    found += failed_but_applied(history, "acquire", lambda op: op.value, holders)
    return evaluated("bindings", len(lookups) + len(grants), found, history=history)


def _binding(op: Operation) -> tuple[Any, int] | None:
    if op.outcome != "ok" or op.result is None:
        return None
    if op.f == "acquire":
        return op.value, int(op.result)
    return (op.result[0], int(op.result[1])) if op.f == "look" else None


def _stale(lookups: list[Operation], grants: list[Operation]) -> Iterator[Anomaly]:
    """Check that no linearizable lookup sees an epoch below one acknowledged before it began."""
    for op, before in with_highest_grant(lookups, grants):
        if op.level == "linearizable" and (seen := _binding(op)) and seen[1] < before.result:
            text = f"{op.key!r}: {op.where} shows epoch {seen[1]} after {before.result} was bound"
            yield Anomaly("stale-binding", text, (before, op))
