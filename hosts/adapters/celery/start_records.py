"""Records the start of a task without `acks_late`, so that the task never runs twice.

Invariants: only the holder of a job writes its record, before the task starts. The record is
deleted only once its job is done, dead-lettered or deleted. A job that is delivered with a record
has lost its worker.
"""

import math
from contextlib import suppress
from functools import partial
from typing import Any

import quorate
from quorate import Else, If, Then, delete, finish_job, get, put
from quorate.hosts.adapters.celery.client_connection import Address, Link, insist, link_to
from quorate.hosts.queues import broker_api  # tidy-ok: a broker needs more than Queue offers

DIED = "its worker died or was cut off after the task had started, so it was not run again"


def _key(queue: str, id_: str) -> str:
    return f"started/{queue}*{id_}"


def record_start(address: Address, queue: str, id_: str, token: int) -> bool:
    """Record a start, from any process of the worker. Return False if an earlier delivery has.

    Raises `JobLost` if the worker no longer holds the job.
    """
    link = insist(partial(link_to, address), math.inf)
    key = _key(queue, id_)
    # The branch that does not run makes the transaction depend on the token.
    parts = If(), Then(put(key, token), get(key)), Else(finish_job(queue, id_, token=token))
    written = insist(partial(link.call, lambda: link.kv.txn(*parts)), math.inf)
    # A token is the revision of its take, so an earlier delivery's record is older.
    return written.results[1].created_revision > token


async def finish_started(link: Link, queue: quorate.Queue[Any], job: quorate.Job[Any]) -> None:
    """Finish a job whose task has ended, and delete its record."""
    key = _key(queue.name, job.id)
    writes = Then(delete(key), finish_job(queue.name, job.id, token=job.token))
    with suppress(quorate.JobLost, quorate.Unavailable):  # its next holder finds the record
        try:
            await link.persist(lambda: link.kv.txn(If(), writes))
        except quorate.JobLost:  # it has expired, but may not have been taken again
            with suppress(quorate.JobLost):
                await link.persist(partial(broker_api.finish_taken, queue, job.id, job.token))
            await _delete_if_over(link, queue, job)


async def dead_letter_started(link: Link, queue: quorate.Queue[Any], job: quorate.Job[Any]) -> None:
    """Dead-letter a job whose task was cut short, and delete its record so that a retry runs it."""
    with suppress(quorate.Unavailable):
        with suppress(quorate.NotFound):
            await link.persist(partial(job.taken_with(job.token).fail, DIED, again=False))
        await _delete_if_over(link, queue, job)


async def _delete_if_over(link: Link, queue: quorate.Queue[Any], job: quorate.Job[Any]) -> None:
    with suppress(quorate.NotFound):  # the job was purged
        if (await link.persist(partial(queue.get, job.id))).status not in ("done", "failed"):
            return
    await link.persist(partial(link.kv.delete, _key(queue.name, job.id)))
