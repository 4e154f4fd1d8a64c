"""The part of the workload `jobs` that checks keys, expiry, bulk puts and jobs of turns."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, ClassVar

from quorate.chaos.workloads.agent_ledger import BOOK, committed_books, move, start_missing
from quorate.chaos.workloads.workload import CALL_S
from quorate.consistency.check.history import Operation
from quorate.core.calls.retry import Retry
from quorate.core.errors import AgentError, QuorateError
from quorate.core.machine.jobs.job_commands import OUTBOX
from quorate.hosts.api.agent import Agent

if TYPE_CHECKING:
    from quorate.chaos.workloads.client import Client
    from quorate.hosts.queues.job import Job
    from quorate.hosts.queues.queue import Queue

KEYED, ORDERED, OF_TURNS = "keyed", "ordered", "of-turns"
KEYS, KEY_LIMIT = ("x", "y"), 2
BULK_JOBS_MAX = 4
HOLD_TTL_S = 0.5
EXPIRES_S = 0.02
MARGIN_MS = 100
"""How far past its deadline a job must be, by the cluster time on one host, to count as expired."""
DISPATCHERS = tuple(f"dispatcher/{number}" for number in range(4))
FAILING, MOVING, ABANDONED = 0.3, 0.2, 0.1
POLL_S, END_WITHIN_S = 0.25, 12.0
PAGE_ROWS = 1000


class Dispatcher(Agent):
    """An agent that enqueues jobs with its turns, and records their IDs in the same turns."""

    kind: ClassVar[str] = "dispatcher"
    crashes_max = 1000  # its hosts are killed on purpose

    async def dispatch(self, fails: bool) -> None:
        jobs = await self.agents.queue(OF_TURNS).put_many([1, 2], delivery="exactly_once")
        book = await self.state.get(BOOK, default=[])
        await self.state.put(BOOK, [*book, *(job.id for job in jobs)], consistency="strong")
        if fails:
            raise ValueError("as planned")


def _keyed(client: Client, name: str = KEYED, limit: int = KEY_LIMIT) -> Queue[Any]:
    if name not in client.here:
        retry = Retry(10_000, delay=0.05, delay_max=0.05)
        client.here[name] = client.host.queue(name, retry=retry, key_limit=limit)
    return client.here[name]


async def invoke(client: Client) -> None:
    await client.rng.choice((_put_many, _hold, _work_in_order, _let_expire, _dispatch))(client)


async def _put_many(client: Client) -> None:
    name, count = client.unique(), client.rng.randint(2, BULK_JOBS_MAX)
    async with client.op("put-many", name, count) as op:
        key = client.rng.choice(KEYS)
        await _keyed(client).put_many([None] * count, key=key, request_id=name, timeout=CALL_S)
        op.ok()


async def _hold(client: Client) -> None:
    """Take more jobs than the limits allow, if possible. An extension proves a take valid."""
    jobs: list[Job[Any]] = []
    async for job in _keyed(client).take(ttl=HOLD_TTL_S, wait=False):
        async with client.op("take-keyed", job.id, job.token) as op:
            op.ok(job.key)
        jobs.append(job)
        if len(jobs) > len(KEYS) * KEY_LIMIT:
            break
    for job in jobs:
        async with client.op("extend", job.id, job.token) as op:
            await job.extend(timeout=CALL_S)
            op.ok()
    for job in jobs:
        await job.done(timeout=CALL_S)


async def _work_in_order(client: Client) -> None:
    """Take the jobs of keys with a limit of 1. Finish some, fail some, and abandon the others."""
    queue = _keyed(client, ORDERED, 1)
    await queue.put_many([None] * 2, key=client.rng.choice(KEYS), timeout=CALL_S)
    async for job in queue.take(ttl=HOLD_TTL_S, wait=False):
        async with client.op("take-ordered", job.id, job.token) as op:
            op.ok(job.key)
        if (luck := client.rng.random()) < FAILING:
            await job.fail("as planned", timeout=CALL_S)
        elif luck < 1 - ABANDONED:
            await job.done(timeout=CALL_S)


async def _let_expire(client: Client) -> None:
    """Put a job into the client's own queue, and try to take it after its deadline."""
    queue, now_ms = (
        client.host.queue(f"expiring/{client.id}"),
        client.host.runtime.group.time.now_ms,
    )
    before_ms = now_ms()
    expiring = await queue.put(None, expires=EXPIRES_S, timeout=CALL_S)
    past_ms = max(before_ms, now_ms()) + 1000 * EXPIRES_S + MARGIN_MS
    await client.pause(EXPIRES_S + MARGIN_MS / 1000 + 0.01)
    if now_ms() > past_ms:
        taken = [job.id async for job in queue.take(wait=False)]
        if now_ms() > past_ms:  # a new leader may have set the cluster time back
            async with client.op("take-expired", expiring.id) as op:
                op.ok(expiring.id in taken)


async def _dispatch(client: Client) -> None:
    name = client.rng.choice(DISPATCHERS)
    await start_missing(client, Dispatcher.kind, (name,))
    if client.rng.random() < MOVING:
        await move(client, name)
    dispatcher: Any = client.host.agents.get(name)
    async with client.op("dispatch", name) as op:
        try:
            op.ok(await dispatcher.options(timeout=CALL_S).dispatch(client.rng.random() < FAILING))
        except AgentError:
            op.fail("the turn failed, as planned")


async def read_stored(client: Client) -> None:
    """Record the jobs and the books as of one moment, once the outbox is empty or stuck."""
    stored, until = None, client.now() + END_WITHIN_S
    while client.now() < until:
        with suppress(QuorateError):
            machine = await client.host.runtime.group.read_point("linearizable", CALL_S)
            books = committed_books(client, DISPATCHERS).values()
            stored = {queue: _ids(client, queue) for queue in (KEYED, ORDERED, OF_TURNS)}
            stored["committed"] = [id_ for book in books for id_ in book]
            if not machine.kv_range(ns=OUTBOX, limit=1):
                break
        await client.pause(POLL_S)
    if stored is not None:
        async with client.op("stored") as op:
            op.ok(stored)


def _ids(client: Client, queue: str) -> list[str]:
    """Return the IDs of a queue's jobs, in the order in which they were put."""
    after, put_us = "", dict[str, int]()
    while rows := client.host.runtime.group.machine.jobs.rows(queue, after, PAGE_ROWS):
        put_us.update((id_, row.at_us) for id_, row in rows)
        after = rows[-1][0]
    return sorted(put_us, key=put_us.__getitem__)


def evaluate(answered: Sequence[Operation], stored: dict[str, list[str]]) -> Iterator[str]:
    """Yield the violations in the operations that succeeded, given the result of `read_stored`."""
    keyed, enqueued, committed = (set(stored[name]) for name in (KEYED, OF_TURNS, "committed"))
    for id_ in sorted(enqueued - committed):
        yield f"job {id_} was enqueued by a turn that did not commit"
    for id_ in sorted(committed - enqueued):
        yield f"job {id_} of a committed turn was never enqueued"
    for op in answered:
        if op.f == "put-many" and not keyed.issuperset(f"{op.key}:{n}" for n in range(op.value)):
            yield f"the bulk put {op.key} was acknowledged, and some of its jobs are missing"
        elif op.f == "take-expired" and op.result:
            yield f"job {op.key} started after it had expired"
    yield from _over_limit(answered)
    yield from _out_of_order(answered, stored[ORDERED])


def _out_of_order(answered: Sequence[Operation], put_order: list[str]) -> Iterator[str]:
    """The tokens give the order of the takes. Within a key, it must be the order of the puts."""
    position = {id_: at for at, id_ in enumerate(put_order)}
    takes = [op for op in answered if op.f == "take-ordered" and op.key in position]
    latest: dict[str, str] = {}
    for op in sorted(takes, key=lambda op: op.value):
        id_ = str(op.key)
        if position[before := latest.get(op.result, id_)] > position[id_]:
            yield f"job {before} overtook job {id_} of key {op.result}, which has a limit of 1"
        latest[op.result] = id_


def _over_limit(answered: Sequence[Operation]) -> Iterator[str]:
    """A take was valid from when it was received until its successful extension was requested."""
    takes = {(op.key, op.value): op for op in answered if op.f == "take-keyed"}
    steps: list[tuple[int, int, str]] = []
    for op in answered:
        if op.f == "extend" and (take := takes.get((op.key, op.value))) is not None:
            steps += (take.invoked, 1, take.result), (op.invoked, -1, take.result)
    running = dict.fromkeys(KEYS, 0)
    for _, step, key in sorted(steps):
        running[key] += step
        if step > 0 and running[key] > KEY_LIMIT:
            yield f"{running[key]} jobs of key {key} were taken at once, over the limit {KEY_LIMIT}"
