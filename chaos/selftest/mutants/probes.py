"""Workloads for injected bugs that the standard workloads cannot detect. All pass without a bug."""

from typing import TYPE_CHECKING, Any, ClassVar

from quorate.chaos.workloads.agents import TELLERS, AgentsWorkload
from quorate.chaos.workloads.counter_checker import check_turns
from quorate.chaos.workloads.fencing_checker import with_highest_grant
from quorate.chaos.workloads.workload import CALL_S, Workload
from quorate.consistency.check import models
from quorate.consistency.check.history import History, Operation
from quorate.consistency.check.verdict import Anomaly, Verdict, evaluated

if TYPE_CHECKING:
    from quorate.chaos.workloads.client import Client

LOCKS = 5
TTL_S = 3.0
"""Long enough that an election does not hide an early expiry."""
BELIEVES_MAX = 400
BELIEVE_S = 0.02
KEYS = 24
STORE = "removing"


class HoldingWorkload(Workload):
    """Acquires a lock and polls whether it is still held, without fencing."""

    name: ClassVar[str] = "holding"
    promise: ClassVar[str] = "no client considers a lock held after it was granted to another"

    async def invoke(self, client: Client) -> None:
        name = f"hold/{client.rng.randrange(LOCKS)}"
        claim, token = client.host.lock(name, ttl=TTL_S, timeout=CALL_S), 0
        async with client.op("acquire", name) as op:
            await claim.__aenter__()
            token = claim.token
            op.ok(token)
        if not op.done:
            return
        try:
            for _ in range(client.rng.randint(1, BELIEVES_MAX)):
                async with client.op("believe", name, token) as op:
                    op.ok(not claim.lost)
                await client.pause(BELIEVE_S)
        except BaseException as error:
            await claim.__aexit__(type(error), error, error.__traceback__)
            raise
        await claim.__aexit__(None, None, None)

    def check(self, history: History) -> Verdict:
        """Check `acquire` (result: the token) and `believe` (value: the token; result: held)."""
        found: list[Anomaly] = []
        grants = [op for op in history.operations if op.f == "acquire" and op.outcome == "ok"]
        believes = [op for op in history.operations if op.f == "believe" and op.outcome == "ok"]
        for op, grant in with_highest_grant(believes, grants):
            if op.result and grant.result > op.value:
                text = (
                    f"{op.key!r}: {op.where} on {op.host} still considers the lock held with token "
                    f"{op.value}, after {grant.result} was granted on {grant.host} ({grant.where})"
                )
                found.append(Anomaly("two-holders", text, (grant, op)))
        return evaluated("holding", len(grants) + len(believes), found, history=history)


class RemovingWorkload(Workload):
    """Sets of a few elements, emptied as often as they are filled."""

    name: ClassVar[str] = "removing"
    promise: ClassVar[str] = "observed removals persist"

    async def invoke(self, client: Client) -> None:
        key = f"tags/{client.rng.randrange(KEYS)}"
        tags = client.host.store(STORE, consistency="eventual").or_set(key)
        rng = client.rng.random()
        if rng < 0.3:
            element = client.unique()
            async with client.op("add", key, element, level="crdt") as op:
                receipt = await tags.add(element, timeout=CALL_S)
                op.ok(dot=receipt.dot)
            return
        seen: list[Any] = []
        async with client.op("read", key, level="local") as op:
            seen = sorted(await tags.value(timeout=CALL_S) or ())
            op.ok(seen)
        for element in seen:
            async with client.op("remove", key, element, level="crdt") as op:
                await tags.remove(element, timeout=CALL_S)
                op.ok()

    async def final_reads(self, client: Client) -> None:
        for number in range(KEYS):
            key = f"tags/{number}"
            async with client.op("final", key, level="local") as op:
                found = (
                    await client.host.store(STORE, consistency="eventual")
                    .or_set(key)
                    .value(level="local", timeout=CALL_S)
                )
                op.ok(sorted(found or ()))

    def check(self, history: History) -> Verdict:
        return models.check("crdt", history)


class TellersWorkload(AgentsWorkload):
    """Only the turns and reads of the `agents` workload, at twice the rate."""

    name: ClassVar[str] = "tellers"
    rate_per_client: ClassVar[float] = 20.0

    async def invoke(self, client: Client) -> None:
        name = f"teller/{client.rng.randrange(TELLERS)}"
        proxy = client.host.agents.get(name).options(timeout=CALL_S)
        turns = client.rng.random() < 0.4
        async with client.op("turn" if turns else "read", name) as op:
            op.ok(await (proxy.turn() if turns else proxy.total()))

    def check(self, history: History) -> list[Verdict]:
        return [check_turns(history)]


class CountingWorkload(Workload):
    """Each client writes its own key repeatedly, and the key's version counts the writes."""

    name: ClassVar[str] = "counting"
    promise: ClassVar[str] = "every write is applied once, however often it was sent"
    rate_per_client: ClassVar[float] = 30.0

    async def invoke(self, client: Client) -> None:
        async with client.op("put", client.id, client.number()) as op:
            receipt = await client.host.kv.put(f"count/{client.id}", 0, timeout=CALL_S)
            op.ok(witness=(receipt.term, receipt.index))

    async def final_reads(self, client: Client) -> None:
        async with client.op("final") as op:
            found = await client.host.kv.range("count/", timeout=CALL_S)
            op.ok([[record.key.removeprefix("count/"), record.version] for record in found])

    def check(self, history: History) -> Verdict:
        """Check `put` (key: the only writer) and `final` (result: pairs of writer and version)."""
        puts: dict[Any, list[Operation]] = {}
        found: list[Anomaly] = []
        for op in history.operations:
            if op.f == "put" and op.outcome != "fail":
                puts.setdefault(op.key, []).append(op)
        finals = [op for op in history.operations if op.f == "final" and op.outcome == "ok"]
        for final in finals:
            for writer, version in final.result:
                ops = puts.get(writer, [])
                acknowledged = sum(op.outcome == "ok" for op in ops)
                if version > len(ops):
                    text = f"the key of {writer} was written {version} times, by {len(ops)} writes"
                    found.append(Anomaly("done-twice", text, (final,)))
                elif version < acknowledged:
                    text = (
                        f"the key of {writer} was written {version} times; {acknowledged} are known"
                    )
                    found.append(Anomaly("lost-write", text, (final,)))
        doubts = [] if finals else ["no final read succeeded"]
        count = sum(map(len, puts.values()))
        return evaluated("counting", count, found, history=history, unknown=doubts)
