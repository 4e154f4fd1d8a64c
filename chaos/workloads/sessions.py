"""The workload `sessions`: session tokens move between hosts and access grow-only sets.

One client at a time uses a session, then leaves its token with the external resource for any other
client. What a read saw is derived from its elements, not from the store's version vectors.

The guarantees are read-your-writes, monotonic reads, monotonic writes and writes-follow-reads
(Terry et al. 1994).
"""

from dataclasses import replace
from typing import TYPE_CHECKING, Any, ClassVar, cast

from quorate.chaos.workloads.workload import CALL_S, Workload, part
from quorate.consistency.check import models
from quorate.consistency.check.history import History, Key, Operation
from quorate.consistency.check.verdict import Verdict

if TYPE_CHECKING:
    from quorate.chaos.workloads.client import Client

STORE = "sessions"
SHELF = "sessions"
KEYS = 40
NEIGHBOURS = 3
"""The number of keys that one session uses."""
TURN_CALLS = 8
"""The number of calls before a client passes its session on."""
CALLS_PER_SESSION = 80


class SessionsWorkload(Workload):
    """Takes over or starts a session, makes a few reads and adds, and passes the session on."""

    name: ClassVar[str] = "sessions"
    promise: ClassVar[str] = "the four session guarantees, on every host; acknowledged adds survive"
    rate_per_client: ClassVar[float] = 2.0

    async def invoke(self, client: Client) -> None:
        found = await client.resource.take(SHELF)
        if found is None:
            first = client.rng.randrange(KEYS)
            found = dict[str, Any](name=client.unique(), token=None, calls=0, first=first)
        token = found["token"]
        session = client.host.session(None if token is None else bytes.fromhex(token))
        await session.ready(CALL_S)
        for _ in range(TURN_CALLS):
            key = f"s/{(found['first'] + client.rng.randrange(NEIGHBOURS)) % KEYS}"
            await self._once(client, session, str(found["name"]), key)
            await client.pause(0)
        found["calls"] += TURN_CALLS
        if found["calls"] < CALLS_PER_SESSION:
            await client.resource.give(SHELF, {**found, "token": session.token.hex()})

    async def _once(self, client: Client, session: Any, name: str, key: str) -> None:
        tags = client.host.store(STORE, consistency="eventual").g_set(key)
        if client.rng.random() < 0.4:
            element = client.unique()
            async with client.op("add", key, element, session=name, level="session") as op:
                await tags.add(element, session=session, consistency="session", timeout=CALL_S)
                op.ok()
        else:
            async with client.op("read", key, session=name, level="session") as op:
                op.ok(sorted(await tags.value(session=session, level="session", timeout=CALL_S)))

    async def final_reads(self, client: Client) -> None:
        store = client.host.store(STORE, consistency="eventual")
        for number in range(KEYS):
            key = f"s/{number}"
            async with client.op("final", key, level="local") as op:
                found = await store.g_set(key).value(level="local", timeout=CALL_S)
                op.ok(sorted(found))

    def check(self, history: History) -> list[Verdict]:
        bound = part(history, lambda op: op.session is not None)
        kept = part(history, lambda op: op.f in ("add", "final"))
        return [models.check("session", with_versions(bound)), models.check("crdt", kept)]


def with_versions(history: History) -> History:
    """Add version vectors to a history.

    Adds are numbered per session and key. A read has seen a session's adds up to the first
    acknowledged one that it lacks, and shows the highest that it contains.
    """
    adds: dict[Key, dict[str, list[Operation]]] = {}
    for op in history.operations:
        if op.f == "add" and op.outcome != "fail":
            adds.setdefault(op.key, {}).setdefault(str(op.session), []).append(op)
    numbers = {
        op.id: number
        for sessions in adds.values()
        for ops in sessions.values()
        for number, op in enumerate(ops, 1)
    }
    operations: list[Operation] = []
    for op in history.operations:
        if op.id in numbers:
            operations.append(replace(op, dot=(str(op.session), numbers[op.id])))
        elif op.f == "read" and op.outcome == "ok":
            seen, shown = _seen(op, adds.get(op.key, {}))
            operations.append(replace(op, versions=seen, shown=shown))
        else:
            operations.append(op)
    return history.only(operations)


def _seen(
    read: Operation, sessions: dict[str, list[Operation]]
) -> tuple[dict[int | str, int], dict[int | str, int]]:
    elements = set(cast("list[Any]", read.result or []))
    seen: dict[int | str, int] = {}
    shown: dict[int | str, int] = {}
    for session, ops in sessions.items():
        whole = True
        for number, op in enumerate(ops, 1):
            here = op.value in elements
            whole = whole and (here or op.outcome != "ok")
            if here:
                shown[session] = number
            if here and whole:
                seen[session] = number
    return seen, shown
