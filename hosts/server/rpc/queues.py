"""Serves a client's queue calls; the server side of `hosts/client/queues.py`."""

import asyncio
from typing import Any, Final

from quorate.core.calls.pagination import cut
from quorate.core.machine.jobs.job_commands import FIRST, JOBS_MAX, Take, check_rules
from quorate.core.machine.jobs.job_rows import Verb
from quorate.core.values import codec
from quorate.hosts.queues import checks
from quorate.hosts.queues.consumers import CONSUMERS_MAX, Consumer
from quorate.hosts.queues.job_service import PAGE_BYTES, Jobs, checked_report
from quorate.hosts.queues.worker_messages import PutOptions, Report, Turn, View
from quorate.hosts.server.rpc.call import Call
from quorate.hosts.user_code.value_validation import check_size

SILENT_WORKER_S: Final = 1.5
"""How long an idle worker may send nothing. During a call, it sends a pulse twice a second."""


def _jobs(call: Call) -> Jobs:
    return call.host.runtime.queues


def _checked_job(id_: str, data: bytes) -> tuple[str, bytes]:
    return checks.job_id(id_), check_size(data, "a job")


def _check_declared(rules: dict[str, Any] | None) -> None:
    """Refuse invalid options of a queue, which would fail the other calls that share a command."""
    if rules is not None:
        check_rules(rules)
        checks.rules(rules)


async def set_rules(call: Call, queue: str, given: dict[str, Any]) -> int:
    return await _jobs(call).set_rules(call.left_s, queue, given)


async def put(call: Call, queue: str, id_: str, data: bytes, basic: tuple[str, float, Any]) -> Any:
    """Add a job with only the basic options. All others arrive through `put_many`."""
    queue, job = checks.name(queue), _checked_job(id_, data)
    return await _jobs(call).put(call.left_s, queue, *job, PutOptions(*basic))


async def put_many(
    call: Call, queue: str, jobs: list[tuple[str, bytes]], options: PutOptions
) -> Any:
    _check_declared(options.declared)
    queue, jobs = checks.name(queue), [_checked_job(*job) for job in jobs]
    if len(jobs) == 1:  # it can share a command with the jobs of other calls
        job = await _jobs(call).put(call.left_s, queue, *jobs[0], options)
        count, known = 1, [job] if job else []
    else:
        count, known = await _jobs(call).put_many(call.left_s, queue, jobs, options)
    return (count, _fitting(known)) if known else count


def _fitting(jobs: list[View]) -> list[View]:
    """Return jobs for one answer. Those that do not fit it have only an ID and a token."""
    whole, _ = cut(jobs, JOBS_MAX, PAGE_BYTES, lambda job: len(codec.dumps(job)))
    return whole + [{"id": job["id"], "token": job["token"]} for job in jobs[len(whole) :]]


async def announce(call: Call, process: int, consumers: list[Consumer]) -> None:
    """Replace what the host knows about the client's consumers."""
    for consumer in consumers[:CONSUMERS_MAX]:
        checks.name(consumer.queue)
        checks.stage(consumer.stage)
    call.client.announce(process, consumers[:CONSUMERS_MAX])


async def turn(call: Call, queue: str, stage: int, waiter: int) -> Turn:
    """Wait for a worker's turn. If its client falls silent, withdraw its standing take."""
    queue, stage, client = checks.name(queue), checks.stage(stage), call.client
    group, turn = call.host.runtime.group, _jobs(call).turn(queue, stage, waiter)
    try:
        while not (await asyncio.wait([turn], timeout=SILENT_WORKER_S / 2))[0]:
            listed = group.machine.jobs.waiters(queue, stage).get(waiter)
            is_silent = group.clock.monotonic() - client.heard_at > SILENT_WORKER_S
            if is_silent and listed and listed.host:
                return FIRST  # if it wakes, it asks again
        return turn.result()
    finally:
        turn.cancel()


async def exchange(call: Call, queue: str, reports: list[Report], take: Take | None) -> Any:
    """Return the jobs taken."""
    queue, checked = checks.name(queue), [checked_report(*report) for report in reports]
    _check_declared(take.declared if take else None)
    try:
        jobs = await _jobs(call).exchange(call.left_s, queue, checked, take)
    finally:
        # Until the client asks for its turn, it has no open call whose end would show its death.
        if take and take.count and take.accepts_offers:
            _jobs(call).expect_waiter(queue, take.stage, take.waiter, SILENT_WORKER_S)
    # A client that polls may disconnect before it has announced that.
    if take and take.count and not take.id and not take.waiter:
        call.client.observed.asked(queue, take.stage, wait=False)
    return _fitting(jobs)


async def settle(call: Call, queue: str, id_: str, token: int, how: tuple[Verb, Any]) -> None:
    await _jobs(call).settle(call.left_s, queue, id_, token, how)


async def retry(call: Call, queue: str, id_: str, request_id: str) -> None:
    await _jobs(call).retry(call.left_s, queue, id_, request_id)


async def cancel(call: Call, queue: str, id_: str) -> None:
    await _jobs(call).cancel(call.left_s, queue, id_)


async def purge(call: Call, queue: str, status: str, after: Any, delete: bool) -> Any:
    return await _jobs(call).purge(call.left_s, queue, status, after, delete)


async def get(call: Call, queue: str, id_: str) -> Any:
    return await _jobs(call).get(call.left_s, queue, id_)


async def ended(call: Call, queue: str, id_: str) -> Any:
    return await _jobs(call).ended(checks.name(queue), checks.job_id(id_))


async def page(call: Call, queue: str, status: str, after: str, limit: int) -> Any:
    return await _jobs(call).page(call.left_s, queue, status, after, limit)


async def describe(call: Call, queue: str) -> Any:
    return await _jobs(call).describe(call.left_s, queue)
