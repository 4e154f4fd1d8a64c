"""The workload `jobs`: clients put jobs, some twice, and take them, some for too long.

A worker uses its token as the result, so each result identifies its worker. At the end, one host
finishes the remaining jobs and reads all results. Some clients run `job_options.py` instead.
"""

import asyncio
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any, ClassVar

from quorate.chaos.workloads import job_options
from quorate.chaos.workloads.outcome_checker import failed_but_applied
from quorate.chaos.workloads.workload import CALL_S, Workload
from quorate.consistency.check.history import History
from quorate.consistency.check.verdict import Anomaly, Verdict, evaluated
from quorate.core.calls.retry import Retry
from quorate.core.errors import QuorateError

if TYPE_CHECKING:
    from quorate.chaos.workloads.client import Client
    from quorate.hosts.api.agent import Agent
    from quorate.hosts.queues.queue import Queue

QUEUE = "work"
ENDLESS = Retry(10_000, delay=0.05, delay_max=0.05)
TTL_S = 0.2
WAIT_S = 1.0
LATE, FAILING, TWICE = 0.2, 0.1, 0.2
SHELF = "jobs"
"""Where the external resource keeps the IDs to put again, so that they change hosts."""
LAST_TAKERS = 6
POLL_S = 0.25
QUIET_S = 12.0
"""At the end, the remaining jobs count as stuck after this long without a change."""

Take = tuple[str, int]
"""(job, token)"""


class JobsWorkload(Workload):
    """Of five clients, one puts jobs, and three take them and finish, fail or overrun them.

    The fifth uses keys, expiry, bulk puts and the turns of agents, in other queues.
    """

    name: ClassVar[str] = "jobs"
    promise: ClassVar[str] = "each job has one accepted result, from the worker that took it last"
    agents: ClassVar[tuple[type[Agent], ...]] = (job_options.Dispatcher,)
    clients_per_host: ClassVar[int] = 20
    rate_per_client: ClassVar[float] = 10.0

    async def invoke(self, client: Client) -> None:
        if client.id.endswith(("0", "5")):
            await _put(client)
        elif client.id.endswith(("4", "9")):
            await job_options.invoke(client)
        else:
            await _work(client, faulty=True)

    async def final_reads(self, client: Client) -> None:
        if client.host.id != client.peers[0]:
            return

        async def finish_all() -> None:
            taker = client.alone("rest")
            while True:
                try:
                    await _work(taker, faulty=False)
                except QuorateError:
                    await taker.pause(POLL_S)

        async with asyncio.TaskGroup() as group:
            takers = [group.create_task(finish_all()) for _ in range(LAST_TAKERS)]
            ends = await _final_results(client)
            for taker in takers:
                taker.cancel()
        if ends is not None:
            async with client.op("ends") as op:
                op.ok(ends)
        await job_options.read_stored(client)

    def check(self, history: History) -> Verdict:
        """Check `put`, `take` and `done` (key: the job; value: the token) against `ends`."""
        answered = [op for op in history.operations if op.outcome == "ok"]
        put, taken, done = (
            [(str(op.key), op.value) for op in answered if op.f == f]
            for f in ("put", "take", "done")
        )
        reads = [op for op in answered if op.f == "ends"]
        found = [
            Anomaly("job", t, (op,))
            for op in reads
            for t in evaluate(dict(put), taken, done, op.result)
        ]
        stored = [op for op in answered if op.f == "stored"]
        found += (
            Anomaly("job", t, (op,))
            for op in stored
            for t in job_options.evaluate(answered, op.result)
        )
        for read in reads:
            found += failed_but_applied(history, "put", lambda op: op.key, read.result)
            found += failed_but_applied(
                history, "done", lambda op: (op.key, op.value), read.result.items()
            )
        for read in stored:
            keyed = set(read.result[job_options.KEYED])
            found += failed_but_applied(history, "put-many", lambda op: f"{op.key}:0", keyed)
        doubts = [] if reads and stored else ["the final state of the jobs could not be read"]
        return evaluated("jobs", len(put), found, history=history, unknown=doubts)


def _queue(client: Client) -> Queue[Any]:
    """Return the client's handle, which declares the retry policy on its first use."""
    if "queue" not in client.here:
        client.here["queue"] = client.host.queue(QUEUE, retry=ENDLESS)
    return client.here["queue"]


async def _put(client: Client) -> None:
    """Put a new job, or one with the ID of an earlier job."""
    rng = client.rng
    again = await client.resource.take(SHELF) if rng.random() < TWICE else None
    id_ = again or client.unique()
    async with client.op("put", id_, level="strong") as op:
        delay = rng.choice((0, 0, 0.1))
        await _queue(client).put(None, delay=delay, request_id=id_, timeout=CALL_S)
        op.ok()
    if rng.random() < 2 * TWICE:  # more than are taken, so that older and older IDs are reused
        await client.resource.give(SHELF, id_)


async def _work(client: Client, *, faulty: bool) -> None:
    """Take and finish one job, if there is one. A `faulty` worker may be late or fail."""
    try:
        async with asyncio.timeout(WAIT_S if faulty else None):
            job = await anext(_queue(client).take(ttl=TTL_S))
    except TimeoutError:
        return
    async with client.op("take", job.id, job.token) as op:
        op.ok()
    if faulty:
        luck = client.rng.random()
        await client.pause(client.rng.random() * TTL_S * (6 if luck < LATE else 0.5))
        if luck > 1 - FAILING:
            await job.fail("as planned")
            return
    async with client.op("done", job.id, job.token, level="strong") as op:
        await job.done(job.token, timeout=CALL_S, retry=5)
        op.ok()


async def _final_results(client: Client) -> dict[str, int | None] | None:
    """Wait until all jobs are done or stuck. Return their results, or None if all reads failed."""
    ends: dict[str, int | None] | None = None
    changed_at = client.now()
    while client.now() < changed_at + QUIET_S and (ends is None or None in ends.values()):
        await client.pause(POLL_S)
        with suppress(QuorateError):
            jobs = _queue(client).list()
            latest = {job.id: job.value if job.status == "done" else None async for job in jobs}
            if latest != ends:
                ends, changed_at = latest, client.now()
    return ends


def evaluate(
    put: Iterable[str],
    taken: Iterable[Take],
    accepted: Iterable[Take],
    ends: Mapping[str, int | None],
) -> Iterator[str]:
    """Yield the violations. `ends` maps each job to its result, or to None if it has none."""
    yield from (f"job {job} was enqueued and is lost" for job in put if job not in ends)
    yield from (f"job {job} never finished" for job, end in ends.items() if end is None)
    for (job, token), takers in Counter(taken).items():
        if takers > 1:
            yield f"job {job} was claimed {takers} times with token {token}"
        if token > (ends.get(job) or token):
            yield f"job {job} finished with token {ends[job]}, but the later {token} was issued"
    for job, token in accepted:
        if ends.get(job) != token:
            yield f"job {job}: result {token} was accepted, but the final one is {ends.get(job)}"
