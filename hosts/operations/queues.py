"""Job queues. The operations mirror `host.queue`.

A worker finishes a job with the token that it got on taking the job, through any host.
"""

from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any, Literal
lazy import asyncio

from msgspec import UNSET, Meta, Struct, UnsetType
from msgspec.structs import asdict

from quorate.core.errors import NotFound, Overloaded, Refused
from quorate.hosts.operations.call import Call
from quorate.hosts.operations.fencing import FENCE_ARGUMENTS, Fenced, fence_of
from quorate.hosts.operations.fields import (
    LIST_ITEMS_MAX,
    NULLABLE,
    After,
    ChosenDelivery,
    Count,
    Empty,
    Id,
    Limit,
    Named,
    PageRequest,
    Positive,
    Seconds,
    Time,
    Unanswered,
    Value,
)
from quorate.hosts.operations.formatting import agent_tables, tables
from quorate.hosts.operations.idempotency import unless_finished
from quorate.hosts.operations.operation import Argument, ClientCall, Command, Operation
from quorate.hosts.operations.pagination import Page, cursor, first_of
lazy from quorate.hosts.queues.job import existed_before_put, revision_of, unloaded_value
lazy from quorate.hosts.queues.queue import (
    declare_for_http,
    hand_back_for_http,
    purge_for_http,
    retry_failed_for_http,
    take_for_http,
)
lazy from quorate.hosts.workers.doubt_records import choose_delivery

if TYPE_CHECKING:
    from quorate.hosts.queues import job as handles

SECTION = "Queues"
QUEUE = "/v1/queues/{name}"
JOBS, JOB = f"{QUEUE}/jobs", f"{QUEUE}/jobs/{{id}}"

CLIENT_HANDLERS = "queues"
CLIENT_CALLS = (
    ClientCall("jobs.turn", role="application"),
    ClientCall("jobs.announce", role="application"),
    ClientCall("jobs.exchange", writes=True),
    ClientCall("jobs.exchange_named", writes=True, handler="queues:exchange"),
    ClientCall("jobs.report", writes=True, handler="queues:settle"),
    ClientCall("jobs.ended"),
)

Status = Literal["waiting", "running", "done", "failed"]


QueueName = Annotated[str, "The queue's name"]


class OneQueue(Struct):
    name: QueueName


class OneJob(OneQueue):
    id: Annotated[str, "The job ID"]


class JobAtRevision(OneJob):
    revision: Annotated[
        Positive | None, "Return 409 if the job has changed since this revision"
    ] = None


class RetryJob(JobAtRevision):
    delivery: ChosenDelivery = None


class QueueAtRevision(OneQueue):
    revision: Annotated[Positive | None, "Skip the jobs that have changed since this revision"] = (
        None
    )


class TakenJob(OneJob):
    # A negative token is not refused: like any other wrong token, it holds no job.
    token: Annotated[
        int, Meta(extra_json_schema={"minimum": 0}), "The token that came with the job"
    ]


class Job(Struct):
    id: str
    status: Status
    stage: int
    token: int
    attempts: int
    errors: list[str]
    value: Value
    key: str | None


def _shown(job: handles.Job[Any]) -> Job:
    status: Any = job.status
    value = unloaded_value(job) or job.value
    return Job(job.id, status, job.stage, job.token, job.attempts, job.errors, value, job.key)


async def _job(call: Call, request: OneJob) -> handles.Job[Any]:
    return await call.host.queue(request.name, type=object).get(request.id, timeout=call.timeout)


async def _if_unchanged(
    call: Call, request: JobAtRevision, verb: str, change: Callable[..., Awaitable[None]]
) -> None:
    """Call a method of `Jobs` on the condition that the job has not changed."""

    async def work(timeout: float) -> bool:
        # The command checks the revision again, atomically.
        job = await _job(call, request)
        if revision_of(job) > (request.revision or 0) or job.status == "done":
            raise Refused(f"job {job.id!r} has changed, and is now {job.status}; nothing was done")
        await change(timeout, request.name, request.id, revision=request.revision)
        return True

    await unless_finished(call, f"job.{verb}\0{request.name}\0{request.id}", work)


async def _taken(call: Call, request: TakenJob) -> handles.Job[Any]:
    return (await _job(call, request)).taken_with(request.token)


# --- Queues and their jobs ------------------------------------------------------------------------


class ListJobs(OneQueue):
    status: Annotated[Literal["", Status], "Only jobs with this status"] = ""
    after: After = ""
    limit: Limit = LIST_ITEMS_MAX
    times: Annotated[bool, "Also say when each job was enqueued, and when its delay ends"] = False


class StoredJob(Job):
    revision: Annotated[int, "The revision of the job's last change"]


def _stored(job: handles.Job[Any]) -> StoredJob:
    return StoredJob(**asdict(_shown(job)), revision=revision_of(job))


class ListedJob(StoredJob):
    enqueued: Time | UnsetType = UNSET
    due: Time | UnsetType = UNSET
    value_cut: Annotated[bool, Meta(description="`value` only states the size")] | UnsetType = UNSET


class Jobs(Page):
    jobs: list[ListedJob]


def _listed(call: Call, request: ListJobs, job: handles.Job[Any]) -> ListedJob:
    listed = ListedJob(**asdict(_stored(job)))
    group = call.group
    if unloaded_value(job):
        listed.value_cut = True
    if request.times and (row := group.machine.jobs.row(request.name, job.id)):
        listed.enqueued = group.time.to_wall_ms(row.at_us // 1000) / 1000
        if row.status == "waiting" and row.due_ms:
            listed.due = group.time.to_wall_ms(row.due_ms) / 1000
    return listed


def _show_jobs(body: Any, args: object) -> str:
    return tables.things(body["jobs"], "no jobs") + tables.more_with(body["after"])


@Operation(
    "queues.jobs",
    f"GET {JOBS}",
    python="Queue.list",
    client="jobs.page",
    command=Command(
        "queue list",
        "name? --status --after --limit",
        about="list the queues, or the jobs of one queue",
        show=_show_jobs,
    ),
)
async def list_jobs(call: Call, request: ListJobs) -> Jobs:
    """List jobs, sorted by ID.

    `status=failed` lists the dead letters. A value over 1,000,000 bytes is replaced by its size,
    and marked with `value_cut`.
    """
    queue = call.host.queue(request.name)
    found = await queue.list(status=request.status, after=request.after, limit=request.limit)
    return Jobs([_listed(call, request, job) for job in found], **cursor(found.after))


class Queue(Struct):
    name: str
    oldest_s: float
    depth: int
    failed: int
    put_total: int
    failures_total: int


class Queues(Struct):
    queues: list[Queue]


@Operation(
    "queues.list",
    "GET /v1/queues",
    python="Queue.describe",
    client="jobs.describe",
    command=Command("queue list", show=lambda body, _: tables.things(body["queues"], "no queues")),
    response=Queues,
    waits=False,
)
async def list_queues(call: Call, request: Empty) -> dict[str, Any]:
    """List queues with their depth, oldest job's age and failures.

    `depth` counts waiting and running jobs, and `failed` counts dead letters.
    """
    queues = await call.host.runtime.queues.figures()
    return {"queues": [{"name": name, **figures} for name, figures in queues.items()]}


class QueueOptions(Struct):
    retry: Annotated[int, "The number of attempts for each job"]
    retry_delay: float
    retry_delay_max: float
    retry_on: Annotated[list[str], "The errors that are retried; empty for all"]
    ttl: float
    jobs_max: int
    key_limit: int
    stage_retries: Annotated[list[int], "The number of attempts in each stage of a pipeline"]


class QueueWorker(Struct):
    host: str
    via: Literal["host", "client", "http"]
    name: str
    kind: Annotated[Literal["work", "take", "poll"], "`work()`, `take()` or `take(wait=False)`"]
    stage: int
    concurrency: int | None
    running: int | None
    idle_s: Annotated[float, "Seconds since a `take` or `poll` worker last asked for a job"]


class UnservedStage(Struct):
    stage: int
    ready: int


class QueueActivity(Queue):
    ready: Annotated[int, "The jobs that a worker could take now"]
    running: int
    done_total: Annotated[int, "For rates only: this host counts in memory, and can restart at 0"]
    unserved: Annotated[list[UnservedStage], "The stages that have ready jobs and no worker"]
    options: QueueOptions
    worker_count: int
    concurrency: int


class QueueDetails(QueueActivity):
    revision: Annotated[int, "The revision at which the figures were read"]
    workers: list[QueueWorker]
    unanswered: Unanswered


def _show_queue(body: Any, args: object) -> str:
    figures = ("name", "depth", "ready", "running", "oldest_s", "failed", "put_total", "revision")
    head = agent_tables.pairs({name: body.get(name) for name in figures} | body["options"])
    workers = tables.things(body["workers"], "no workers")
    return f"{head}\n\n{workers}{tables.unanswered(body['unanswered'])}"


@Operation(
    "queues.show",
    f"GET {QUEUE}",
    command=Command("queue show", show=_show_queue),
    missing={"python": "This is a diagnostic. `Queue.describe` returns the main figures."},
    response=QueueDetails,
)
async def show_queue(call: Call, request: OneQueue) -> dict[str, Any]:
    """Get a queue's figures, its options and its workers on all hosts.

    `unanswered` names the hosts whose workers are missing from the list.
    """
    return await call.host.survey.queues.one(call.host.queue(request.name).name, call.timeout / 2)


class QueueActivities(Page):
    queues: list[QueueActivity]
    unanswered: Unanswered


@Operation(
    "queues.activity",
    "GET /v1/queues:activity",
    missing=dict.fromkeys(
        ("python", "command"), "This is the dashboard's list. `queue show` describes one queue."
    ),
    response=QueueActivities,
)
async def activity(call: Call, request: PageRequest) -> dict[str, Any]:
    """List the queues that have jobs or workers, with their options and worker counts.

    `unserved` names the stages that have ready jobs and no worker.
    """
    queues = call.host.survey.queues
    found, silent = await queues.page(request.after, request.limit + 1, call.timeout / 2)
    rows = ({name: one[name] for name in QueueActivity.__struct_fields__} for one in found)
    return first_of("queues", rows, request.limit) | {"unanswered": silent}


class SetOptions(OneQueue):
    retry: Annotated[Positive | None, "The number of attempts for each job"] = None
    ttl: Annotated[Seconds | None, "Seconds for which a finished job is kept"] = None
    jobs_max: Annotated[Positive | None, "The maximum number of jobs that are not done"] = None
    key_limit: Annotated[Count | None, "How many jobs of one key run at once; 0 for no limit"] = (
        None
    )


@Operation(
    "queues.set",
    f"PUT {QUEUE}",
    python="Host.queue",
    client="jobs.set_rules",
    command=Command("queue set", show="the options of {name} are set"),
)
async def set_options(call: Call, request: SetOptions) -> Named:
    """Set the options of a queue.

    An omitted option keeps its value.
    """
    await declare_for_http(call.host.queue(**asdict(request)), call.timeout)
    return Named(request.name)


@Operation(
    "queues.delete",
    f"DELETE {QUEUE}",
    python="Queue.delete",
    client="jobs.purge",
    command=Command("queue delete", show="{name} is deleted"),
)
async def delete(call: Call, request: OneQueue) -> Named:
    """Delete a queue with its jobs and options.

    Workers keep waiting, and a later job creates the queue again.
    """
    await _purge(call, request.name, "", 0, delete=True)
    return Named(request.name)


class PurgeJobs(QueueAtRevision):
    status: Annotated[Literal[Status, "all"], "The status of the jobs to delete"] = "waiting"


class Purged(Struct):
    deleted: int


@Operation(
    "queues.purge",
    f"POST {JOBS}:purge",
    python="Queue.purge",
    client="jobs.purge",
    command=Command("queue purge", show="jobs deleted: {deleted}"),
)
async def purge(call: Call, request: PurgeJobs) -> Purged:
    """Delete the jobs that have a status.

    The default status is `waiting`. Jobs that are enqueued meanwhile are kept.
    """
    status = "" if request.status == "all" else request.status
    return Purged(await _purge(call, request.name, status, request.revision or 0, delete=False))


async def _purge(call: Call, name: str, status: str, revision: int, *, delete: bool) -> int:
    queue = call.host.queue(name)
    work = partial(purge_for_http, queue, status, call.request_id, revision, delete=delete)
    return await unless_finished(call, f"queue.purge\0{name}\0{status}\0{delete}", work)


Priority = Literal["", "high", "normal", "low"]
Delay = Annotated[float | None, "Seconds before the job may run", NULLABLE]
Key = Annotated[str | None, "Groups jobs, which take turns by key and share its limit"]
Expires = Annotated[Seconds | None, "Seconds within which a worker must start the job"]


class PutJob(Fenced):
    name: QueueName
    value: Annotated[Value, "The input for the job's handler"] = None
    priority: Priority = "normal"
    delay: Delay = None
    key: Key = None
    expires: Expires = None


class PutJobs(Fenced):
    name: QueueName
    values: Annotated[list[Value], "The inputs for the handlers, one for each job"]
    priority: Priority = "normal"
    delay: Delay = None
    key: Key = None
    expires: Expires = None


def _put_options(call: Call, request: PutJob | PutJobs) -> dict[str, Any]:
    given = {"priority": request.priority or "normal", "delay": request.delay or 0}
    return {**given, "key": request.key, "expires": request.expires, **call.change}


_PUT_OPTIONS = (
    Argument("--delay", metavar="SECONDS"),
    "--key",
    Argument("--expires", metavar="SECONDS"),
    *FENCE_ARGUMENTS,
    "--request-id",
)


class PutResult(Id):
    existing: Job | UnsetType = UNSET


def _existing(jobs: Iterable[handles.Job[Any]], values: Iterable[Value]) -> list[Job]:
    """Return the stored jobs that differ from a new one. A mere repeat gets the same response."""
    return [
        _shown(job)
        for job, value in zip(jobs, values, strict=True)
        if existed_before_put(job) and (job.status, job.value) != ("waiting", value)
    ]


@Operation(
    "queues.put",
    f"POST {JOBS}",
    python="Queue.put",
    client="jobs.put",
    command=Command(
        "queue put",
        "name value --priority",
        *_PUT_OPTIONS,
        about="enqueue a job and print its ID",
        show="{id}",
    ),
    statuses=(202,),
)
async def put(call: Call, request: PutJob) -> PutResult:
    """Enqueue a job.

    The `Idempotency-Key` becomes the job ID. If that job exists and is no longer waiting, the
    response has it as `existing`.
    """
    with await fence_of(call, request):
        queue = call.host.queue(request.name, type=object)
        job = await queue.put(request.value, **_put_options(call, request))
    return PutResult(job.id, *_existing([job], [request.value]))


class Ids(Struct):
    ids: list[str]
    existing: list[Job] | UnsetType = UNSET


@Operation(
    "queues.put_many",
    f"POST {JOBS}:batch",
    python="Queue.put_many",
    client="jobs.put_many",
    command=Command(
        "queue put-many",
        "name values* --priority",
        *_PUT_OPTIONS,
        about="enqueue a job for each value, or each line of input, and print the IDs",
        show=lambda body, _: "\n".join(body["ids"]),
    ),
    statuses=(202,),
)
async def put_many(call: Call, request: PutJobs) -> Ids:
    """Enqueue a job for each value.

    The IDs are the `Idempotency-Key` followed by `:0`, `:1` and so on. After an error, repeat the
    request with the same key to add the remaining jobs. `existing` is as for a single job.
    """
    queue = call.host.queue(request.name, type=object)
    with await fence_of(call, request):
        jobs = await queue.put_many(request.values, **_put_options(call, request))
    return Ids([job.id for job in jobs], _existing(jobs, request.values) or UNSET)


@Operation(
    "queues.get",
    f"GET {JOB}",
    python="Queue.get",
    client="jobs.get",
    command=Command("queue get"),
)
async def get(call: Call, request: OneJob) -> StoredJob:
    """Get a job's status and its value or result.

    Once the job is done, `value` is its result. Returns 404 if the job does not exist or has
    expired.
    """
    return _stored(await _job(call, request))


@Operation(
    "queues.retry",
    f"POST {JOB}/retry",
    python="Job.retry",
    client="jobs.retry",
    command=Command("queue retry", show="{id} is requeued"),
)
async def retry(call: Call, request: RetryJob) -> Id:
    """Requeue a failed job.

    This resets its attempt count. Returns 409 if the job's status is not `failed`.
    """
    await choose_delivery(
        call.group, ("job", request.name, request.id), request.delivery, call.timeout
    )
    if request.revision:
        await _if_unchanged(
            call, request, "retry", partial(call.host.runtime.queues.retry, request_id="")
        )
    else:
        await (await _job(call, request)).retry(**call.change)
    return Id(request.id)


class RetriedJobs(Struct):
    retried: int


@Operation(
    "queues.retry_failed",
    f"POST {JOBS}:retry",
    command=Command("queue retry-failed", show="jobs requeued: {retried}"),
    missing={"python": "Call `Job.retry` on the jobs that `Queue.list` returns."},
)
async def retry_failed(call: Call, request: QueueAtRevision) -> RetriedJobs:
    """Requeue all failed jobs.

    The call is not atomic. After an error, repeat it to requeue the remaining jobs.
    """
    work = partial(retry_failed_for_http, call.host.queue(request.name), request.revision or 0)
    return RetriedJobs(await unless_finished(call, f"queue.retry_failed\0{request.name}", work))


@Operation(
    "queues.cancel",
    f"POST {JOB}/cancel",
    python="Job.cancel",
    client="jobs.cancel",
    command=Command("queue cancel", show="{id} is cancelled, unless it was done or missing"),
)
async def cancel(call: Call, request: JobAtRevision) -> Id:
    """Remove a job from the queue.

    Without `revision`, a job that is done or missing is ignored. The result of a worker that has
    the job is rejected.
    """
    if request.revision:
        await _if_unchanged(call, request, "cancel", call.host.runtime.queues.cancel)
    else:
        with suppress(NotFound):
            await (await _job(call, request)).cancel(**call.change)
    return Id(request.id)


# --- Workers --------------------------------------------------------------------------------------


class TakeJob(OneQueue):
    ttl: Annotated[Seconds | None, "Seconds to finish or extend the job", NULLABLE] = None
    confirm: Annotated[bool, "Count the attempt only once the job has been extended"] = False
    wait: Annotated[bool, "Wait until a job is ready"] = True


class Taken(Struct):
    job: Job | None


def _show_taken(body: Any, args: object) -> str:
    return agent_tables.pairs(body["job"]) if body["job"] else "no job is ready"


@Operation(
    "queues.take",
    f"POST {JOBS}:take",
    python="Queue.take",
    client="jobs.exchange",
    command=Command("queue take", show=_show_taken),
    audited=False,
)
async def take(call: Call, request: TakeJob) -> Taken:
    """Wait for a job and take it.

    Finish or extend the job with its `token` within `ttl` seconds (30 by default). `job` is null if
    none is ready by the deadline, or at once with `"wait": false`. With `confirm`, the attempt
    counts only after the first extension.
    """
    queue = call.host.queue(request.name, type=object)
    registry = call.host.survey.clients.over_http
    try:
        with registry.taking(queue.name, 0, wait=request.wait):
            async with asyncio.timeout(call.timeout):
                job = await take_for_http(
                    queue, request.ttl, confirm=request.confirm, wait=request.wait
                )
            if job is None:
                return Taken(None)
            if call.is_connected():
                return Taken(_shown(job))
            await hand_back_for_http(queue, job)
    except TimeoutError as error:
        if isinstance(error, Overloaded):  # the queue may well have jobs
            raise
    return Taken(None)


class JobDone(TakenJob):
    result: Annotated[Value, "The job's result"] = None


@Operation(
    "queues.done",
    f"POST {JOB}/done",
    python="Job.done",
    client="jobs.report",
    command=Command("queue done", show="{id} is done"),
)
async def done(call: Call, request: JobDone) -> Id:
    """Complete a taken job.

    Returns 409 and discards the result if the token no longer holds the job.
    """
    await (await _taken(call, request)).done(request.result, **call.change)
    return Id(request.id)


class JobFailed(TakenJob):
    reason: Annotated[str, "The text to add to the job's errors"] = ""
    again: Annotated[bool, "Retry the job if it has attempts left"] = True


@Operation(
    "queues.fail",
    f"POST {JOB}/fail",
    python="Job.fail",
    client="jobs.report",
    command=Command(
        "queue fail", show="failure reported; it is ignored unless the token holds job {id}"
    ),
)
async def fail(call: Call, request: JobFailed) -> Id:
    """Report that an attempt failed.

    The job is retried after a backoff, or dead-lettered after its last attempt or with `"again":
    false`. A token that no longer holds the job gets 200 and changes nothing.
    """
    job = await _taken(call, request)
    await job.fail(request.reason or "no reason was given", again=request.again, **call.change)
    return Id(request.id)


class ExtendJob(TakenJob):
    pass


@Operation(
    "queues.extend",
    f"POST {JOB}/extend",
    python="Job.extend",
    client="jobs.report",
    command=Command("queue extend", show="{id} is extended"),
)
async def extend(call: Call, request: ExtendJob) -> Id:
    """Restart the TTL of a taken job.

    Returns 409 if the token no longer holds the job.
    """
    await (await _taken(call, request)).extend(**call.change)
    return Id(request.id)


class ReleaseJob(TakenJob):
    delay: Annotated[float | None, "Seconds until the job can be taken again", NULLABLE] = None


@Operation(
    "queues.release",
    f"POST {JOB}/release",
    python="Job.release",
    client="jobs.report",
    command=Command(
        "queue release", show="release requested; it is ignored unless the token holds job {id}"
    ),
)
async def release(call: Call, request: ReleaseJob) -> Id:
    """Return a job to the queue without counting an attempt.

    A token that no longer holds the job gets 200 and changes nothing.
    """
    await (await _taken(call, request)).release(delay=request.delay or 0, **call.change)
    return Id(request.id)
