"""Runs (durable workflows) and their schedules. The operations mirror `host.runs`.

Reads return the cluster's current state. An event's ID is its cursor, which is valid on every host.
"""

import time
from argparse import Namespace
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal

from msgspec import UNSET, Meta, Struct, UnsetType
from msgspec.structs import asdict, replace

from quorate.hosts.operations.agents import PIECES, Arguments, Method, invoke, proxy_for
from quorate.hosts.operations.call import Call
from quorate.hosts.operations.fields import (
    LIST_ITEMS_MAX,
    NULLABLE,
    After,
    ChosenDelivery,
    Empty,
    Header,
    Id,
    Limit,
    Named,
    Object,
    PageRequest,
    Seconds,
    Time,
    Value,
    Word,
)
from quorate.hosts.operations.formatting import agent_tables, run_timeline, tables
from quorate.hosts.operations.idempotency import unless_finished
from quorate.hosts.operations.operation import EVENTS, Argument, ClientCall, Command, Operation
from quorate.hosts.operations.pagination import Page, budget, cursor, first_of
from quorate.hosts.settings.path_arguments import path_string
lazy from quorate.hosts.runs.listing import describe_all
lazy from quorate.hosts.runs.run import require_etag, service_of
lazy from quorate.hosts.runs.run_handle_service import refresh_positions
lazy from quorate.hosts.runs.runs import read_page
lazy from quorate.hosts.runs.watch import find_run

if TYPE_CHECKING:
    from quorate.hosts.runs import run as handles

SECTION = "Runs"
RUN, SCHEDULE = "/v1/runs/{id}", "/v1/schedules/{name}"

CLIENT_HANDLERS = "runs"
CLIENT_CALLS = (
    ClientCall("runs.list", handler="runs:page"),
    ClientCall("runs.start_keyed", writes=True),
    ClientCall("run.answer"),
)

TIMELINE_ENTRIES_MAX: Final = 200
TIMES: Final = ("started", "changed", "next", "last_skipped")
LAST_S: Final = 253_402_300_799
"""The latest time that `datetime` can represent."""

Status = Literal["waiting", "running", "suspended", "done", "failed", "cancelled"]


class OneRun(Struct):
    id: Annotated[str, "The run ID"]


class MethodCall(Struct):
    agent: Annotated[Word, "The agent's name"]
    method: Method
    args: Arguments = None
    kwargs: Object | None = None


class Run(Struct):
    id: str
    agent: str
    method: str
    status: Status
    started: Time
    changed: Time
    error: str | None
    suspended: Annotated[str | None, Meta(description="Why the current code cannot replay the run")]
    steps: int
    not_undone: list[str] | UnsetType = UNSET
    undo_waits: Annotated[bool, Meta(description="It awaits a retry or cancel")] | UnsetType = UNSET
    key: str | UnsetType | None = UNSET
    queued: Annotated[bool, Meta(description="It waits for a slot of its key")] | UnsetType = UNSET
    error_type: str | UnsetType | None = UNSET
    parent: Annotated[str | None, Meta(description="The run whose child it is")] | UnsetType = UNSET
    children: Annotated[list[str], Meta(description="Up to 100 child runs")] | UnsetType = UNSET
    warning: Annotated[str | None, Meta(description="Why it needs attention")] | UnsetType = UNSET
    age: Annotated[int | None, Meta(description="Seconds, while it is open")] | UnsetType = UNSET
    step: Annotated[str | None, Meta(description="Its current step or wait")] | UnsetType = UNSET
    attempts: int | UnsetType | None = UNSET
    last_error: str | UnsetType | None = UNSET
    answer: Value = UNSET
    answer_note: Annotated[str, Meta(description="A chat's finish reason")] | UnsetType = UNSET


async def find(call: Call, request: OneRun) -> handles.Run[Any]:
    """Return the run's current state, by a linearizable read. Raises `NotFound`."""
    run = call.host.runs.get(request.id)
    await call.group.read_point("linearizable", call.timeout)
    find_run(call.group, request.id)
    return run


async def described(run: handles.Run[Any]) -> dict[str, Any]:
    """Return the fields of `Run`, including the result."""
    answer = await run if run.status == "done" else None
    return {**run.describe(), "answer": answer}


def _unsent(call: Call, request: MethodCall) -> Any:
    proxy = proxy_for(call.host, request.agent, request.method)
    return invoke(proxy, request.method, request.args, request.kwargs)


def _with_dates(row: dict[str, Any]) -> dict[str, Any]:
    dates = {
        key: f"{datetime.fromtimestamp(min(seconds, LAST_S), UTC):%Y-%m-%dT%H:%M:%SZ}"
        for key in TIMES
        if (seconds := row.get(key)) is not None
    }
    return {**row, **dates}


def _show_page(body: Any, name: str, order: str = "id") -> str:
    text = tables.things([_with_dates(row) for row in body[name]], f"no {name}")
    # Without its order, a cursor would be taken for an ID.
    options = "--order newest --after" if order == "newest" else "--after"
    return text + tables.more_with(body["after"], options)


# --- Runs -----------------------------------------------------------------------------------------


Agent = Annotated[str, "Only the runs of this agent"]
Since = Annotated[Time | None, "Only runs started at or after this Unix time"]
Until = Annotated[Time | None, "Only runs started before this Unix time"]


def time_or_age(text: str) -> float:
    """Parse a Unix time, or an age such as `1h`. argparse shows this name in its errors."""
    unit_s = {"s": 1, "m": 60, "h": 3600, "d": 86_400}.get(text[-1:])
    return max(0, time.time() - float(text[:-1]) * unit_s) if unit_s else float(text)


_PERIOD: Final = [
    Argument(flag, type=time_or_age, help="a start time: Unix seconds, or 30s, 15m, 1h or 7d ago")
    for flag in ("--since", "--until")
]


def _show_runs(body: Any, args: Namespace) -> str:
    columns = "id", "agent", "method", "status", "started", "age", "step", "attempts"
    reasons = "suspended", "last_error", "error", "warning"
    rows = [{name: run.get(name) for name in columns} for run in body["runs"]]
    for row, run in zip(rows, body["runs"], strict=True):
        row["age"] = None if row["age"] is None else str(timedelta(seconds=row["age"]))
        row["status"] = f"{run['status']}{', undo waits' if run.get('undo_waits') else ''}"
        row["error"] = next((run[name] for name in reasons if run.get(name)), None)
        if row["error"] == run.get("error") and run.get("error_type"):
            row["error"] = f"{run['error_type']}: {run['error']}"
    return _show_page(body | {"runs": rows}, "runs", args.order)


class ListRuns(Struct):
    pattern: Annotated[str, "Only IDs that match; * matches any string"] = "*"
    status: Annotated[Literal["", "open", Status], "Only runs with this status"] = ""
    agent: Agent = ""
    since: Since = None
    until: Until = None
    order: Annotated[Literal["id", "newest"], "Sort by ID, or by the latest start"] = "id"
    after: After = ""
    limit: Limit = LIST_ITEMS_MAX


class Runs(Page):
    runs: list[Run]


_CHECK = Command(
    "run check",
    Argument(
        "--agents",
        action="append",
        required=True,
        metavar="MODULE:CLASS",
        help="a class of the new code; repeat the option for each class",
    ),
    Argument(
        "--backup", type=path_string, metavar="FILE", help="read this backup instead of a cluster"
    ),
    Argument(
        "--strict", action="store_true", help="exit code 1 also if a run could not be checked"
    ),
    Argument(
        "--activate", action="store_true", help="call each agent's on_activate before the replay"
    ),
    about=(
        "replay open runs against new code without executing steps; exit code 1 if any would be "
        "suspended"
    ),
    run="run_check:run",
)
"""Lists the open runs from a backup, so it has no operation of its own."""


@Operation(
    "runs.list",
    "GET /v1/runs",
    python="Runs.list",
    client="runs.list",
    command=(
        Command(
            "run list",
            "pattern? --status --agent --order --after --limit",
            *_PERIOD,
            show=_show_runs,
        ),
        _CHECK,
    ),
    response=Runs,
)
async def list_runs(call: Call, request: ListRuns) -> dict[str, Any]:
    """List runs, sorted by ID or newest first.

    [Runs](runs.md) are durable workflows. Use the same `order` for every page.
    """
    limit = request.limit
    while True:
        found = await read_page(call.host.runs, **asdict(replace(request, limit=limit)))
        rows, is_cut = await describe_all(found, budget(limit))
        if not is_cut:
            return {"runs": rows, **cursor(found.after)}
        limit = len(rows)  # only a listing can make the cursor of a shorter page


class CountRuns(Struct):
    agent: Agent = ""
    since: Since = None
    until: Until = None


class RunCounts(Struct):
    waiting: int
    running: int
    suspended: int
    done: int
    failed: int
    cancelled: int


@Operation(
    "runs.count",
    "GET /v1/run-counts",
    python="Runs.count",
    command=Command("run count", "--agent", *_PERIOD),
)
async def count(call: Call, request: CountRuns) -> RunCounts:
    """Count the runs of each status.

    Ended runs count until their retention is over.
    """
    return RunCounts(**await call.host.runs.count(**asdict(request), timeout=call.timeout))


class StartRun(MethodCall):
    delay: Annotated[float | None, "Seconds before the run starts", NULLABLE] = None
    key: Annotated[Word | None, "Limit how many runs with this key execute at once"] = None
    key_limit: Annotated[int | None, "That number; by default, what the method declares"] = None


@Operation(
    "runs.start",
    "POST /v1/runs",
    python="Runs.start",
    client="runs.start",
    command=Command("run start", "agent method args* --key --key-limit --request-id", show="{id}"),
    statuses=(202,),
)
async def start(call: Call, request: StartRun) -> Id:
    """Start a run.

    The method must be durable. An argument that does not fit its model returns 400 if this host
    knows the agent's class. If the agent does not exist, the run has a `warning`, and fails
    unless the agent starts within 30 s. The `Idempotency-Key` becomes the run ID. Reusing it with
    other arguments returns 422 for an hour, and then 400.
    """
    unsent = _unsent(call, request)
    delay = request.delay or 0
    run: handles.Run[Any] = await call.host.runs.start(
        unsent, delay=delay, key=request.key, key_limit=request.key_limit, **call.change
    )
    return Id(run.id)


@Operation(
    "runs.get",
    f"GET {RUN}",
    python="Run.describe",
    client="run.describe",
    command=Command("run get", show=lambda body, _: agent_tables.pairs(_with_dates(body))),
    response=Run,
)
async def get(call: Call, request: OneRun) -> dict[str, Any]:
    """Get a run's status and result.

    The result is in `answer` once the status is `done`. `not_undone` lists the steps that were not
    undone, and `suspended` says why the current code cannot replay the run.
    """
    run = await find(call, request)
    await refresh_positions(call.group, [service_of(run)])
    return await described(run)


class ReadTimeline(OneRun):
    offset: Annotated[int | None, "Skip this many entries; by default, return the last"] = None
    limit: Annotated[int, "The most entries to return, up to 200"] = TIMELINE_ENTRIES_MAX


class FailedAttempt(Struct):
    attempt: int
    started: Time
    ended: Time
    error: str


class TimelineEntry(Struct):
    kind: Literal["step", "undo", "receive", "sleep", "timer", "cancel"]
    name: str
    status: Literal["done", "failed", "running", "backoff", "waiting", "interrupted"]
    started: Time | None
    last_started: Annotated[Time | None, Meta(description="The last attempt of a retried step")]
    ended: Time | None
    until: Annotated[Time | None, Meta(description="The end of a wait or of a backoff")]
    attempts: int | None
    failed_attempts: list[FailedAttempt]
    value: Value
    value_cut: bool
    error: str | None
    error_type: str | None
    traceback: str | None
    children: Annotated[list[str], Meta(description="Up to 200 child runs that it started")]


class Timeline(Run, kw_only=True):
    args: list[Value] | None
    kwargs: Object | None
    args_cut: bool
    answer_cut: bool
    delayed_until: Annotated[Time | None, Meta(description="When a delayed run will begin")]
    traceback: str | None
    generation: int
    etag: Annotated[str, Meta(description="Changes when the run ends or is retried")]
    waits_at: Annotated[list[str], Meta(description="The lines at which the body waits")]
    unreceived: Annotated[dict[str, int], Meta(description="Waiting messages, counted by name")]
    cancelled_children: Annotated[dict[str, Time], Meta(description="When it cancelled each")]
    host: Annotated[str | None, Meta(description="The host that reported the work in progress")]
    now: Time
    total: int
    offset: int
    entries: list[TimelineEntry]


@Operation(
    "runs.timeline",
    f"GET {RUN}/timeline",
    python="Run.timeline",
    command=Command(
        "run timeline", "id --offset --limit", show=lambda body, _: run_timeline.show(body)
    ),
    response=Timeline,
)
async def timeline(call: Call, request: ReadTimeline) -> dict[str, Any]:
    """Get a run's arguments, its steps with their attempts and durations, and its traceback.

    By default the response has the last 200 entries. Large values are truncated.
    """
    run = call.host.runs.get(request.id)
    return await run.timeline(offset=request.offset, limit=request.limit, timeout=call.timeout)


class FollowRun(OneRun):
    last_event_id: Annotated[str, "Resume after this event", Header("Last-Event-ID")] = ""


class FollowPieces(FollowRun):
    channel: Annotated[str, "`events` streams the events of a chat's answer instead"] = ""


class Step(Struct):
    step: str
    at: Time
    value: Value
    error: str | None


watch = Operation(
    "runs.watch",
    f"GET {RUN}/watch",
    python="Run.watch",
    client="run.watch",
    command=Command(
        "run watch",
        "id",
        about="print a run's steps as they finish; exit code 1 if the run fails",
        run="watch:watch_run",
    ),
    about="Stream a run's steps as they finish.\n\nEach is a `step` event. The last is `end`.",
    request=FollowRun,
    http="streams:watch_run",
    content_type=EVENTS,
    events={"step": Step, "end": Run},
    stream=True,
)

pieces = Operation(
    "runs.pieces",
    f"GET {RUN}/pieces",
    python="Run.pieces",
    client="run.pieces",
    command=Command(
        "run pieces",
        "id --channel",
        about="print the values that a run's steps emit; exit code 1 if the run fails",
        run="watch:run_output",
    ),
    about=(
        "Stream the values that a run's steps emit.\n\n"
        "Each is a `piece` event, and `taken-back` retracts earlier ones. "
        "The last event is `end` or `problem`."
    ),
    request=FollowPieces,
    http="streams:run_output",
    content_type=EVENTS,
    events={**PIECES, "end": Run},
    stream=True,
)


class Send(OneRun):
    name: Annotated[Word, "The name under which the run receives the value"]
    value: Value = None


@Operation(
    "runs.send",
    f"POST {RUN}/send",
    python="Run.send",
    client="run.send",
    command=Command("run send", "id name value? --request-id", show="sent"),
)
async def send(call: Call, request: Send) -> Id:
    """Send a value to a run.

    The value is stored until the run calls `quorate.receive(name)`. Returns 409 if the run has
    ended, or if 1,000 messages are waiting for it.
    """
    await (await find(call, request)).send(request.name, request.value, **call.change)
    return Id(request.id)


class RunWithEtag(OneRun):
    etag: Annotated[str, "Return 409 unless the run's timeline still has this `etag`"] = ""


class CancelledRun(Id):
    already_ended: bool


def _show_cancelled(body: Any, args: object) -> str:
    ended = "has already ended; only the steps that are not undone yet, if any, are undone"
    return f"{body['id']} {ended if body.get('already_ended') else 'is being cancelled'}"


@Operation(
    "runs.cancel",
    f"POST {RUN}/cancel",
    python="Run.cancel",
    client="run.cancel",
    command=Command("run cancel", "id --etag", show=_show_cancelled),
)
async def cancel(call: Call, request: RunWithEtag) -> CancelledRun:
    """Cancel a run and undo its steps.

    If the run has already ended, `already_ended` is true, and only its `not_undone` steps are
    undone.
    """
    run, once = await find(call, request), call.group.once
    ended = run.status in ("done", "failed", "cancelled")
    if call.request_id is not None:  # A repeated request gets the first response.
        ended = await once.first(f"run.cancel\0{run.id}", call.request_id, ended, call.timeout)

    async def work(timeout: float) -> bool:
        await require_etag(run, request.etag).cancel(**call.change)
        return ended

    return CancelledRun(run.id, await unless_finished(call, f"run.cancelled\0{run.id}", work))


class RetryRun(RunWithEtag):
    step: Annotated[str, "The step from which to retry"] = ""
    delivery: ChosenDelivery = None


@Operation(
    "runs.retry",
    f"POST {RUN}/retry",
    python="Run.retry",
    client="run.retry",
    command=Command(
        "run retry", "id step? --delivery --etag --request-id", show="{id} is being retried"
    ),
)
async def retry(call: Call, request: RetryRun) -> Id:
    """Retry a run.

    A failed, cancelled or suspended run repeats the step that failed and those that were undone.
    Returns 409 if the run is running or done. It also does so without `step`, if steps finished
    while the run handled its failure. A run that is suspended for other arguments goes on with its
    recorded results.
    """
    run = require_etag(await find(call, request), request.etag)
    await run.retry(request.step, delivery=request.delivery, **call.change)
    return Id(request.id)


class DeletedRun(Struct):
    deleted: bool


@Operation(
    "runs.delete",
    f"DELETE {RUN}",
    python="Run.delete",
    command=Command(
        "run delete",
        "id --etag --request-id",
        show=lambda body, _: "deleted" if body["deleted"] else "it does not exist",
    ),
)
async def delete(call: Call, request: RunWithEtag) -> DeletedRun:
    """Delete an ended run with its steps, messages and output.

    Its ID can then start a new run. Returns 409 if the run has not ended.
    """
    run = require_etag(call.host.runs.get(request.id), request.etag)
    return DeletedRun(await unless_finished(call, f"run.delete\0{request.id}", run.delete))


class RunRetention(Struct):
    seconds: Seconds


class SetRetention(Struct):
    seconds: Annotated[Seconds, "How long a run is kept after it has ended"]


def _show_retention(body: Any, args: object) -> str:
    return f"ended runs are kept for {body['seconds']:.15g} s"


@Operation(
    "runs.retention",
    "GET /v1/run-retention",
    python="Runs.retention",
    command=Command("run retention", show=_show_retention),
)
async def retention(call: Call, request: Empty) -> RunRetention:
    """Get the retention of ended runs.

    The retention is in seconds, and is 7 days by default.
    """
    return RunRetention(await call.host.runs.retention(timeout=call.timeout))


@Operation(
    "runs.set_retention",
    "PUT /v1/run-retention",
    role="operate",  # a short retention deletes every ended run
    python="Runs.set_retention",
    command=Command("run set-retention", show=_show_retention),
)
async def set_retention(call: Call, request: SetRetention) -> RunRetention:
    """Set the retention of ended runs for the whole cluster.

    It also applies to the runs that have already ended.
    """
    await call.host.runs.set_retention(request.seconds, **call.change)
    return RunRetention(request.seconds)


# --- Schedules ------------------------------------------------------------------------------------

_EVERY = "An interval in seconds, or a cron expression (with six fields, the first is the second)"
Every = Annotated[Seconds | Word, Meta(description=_EVERY), _EVERY]
ScheduleName = Annotated[str, "The schedule's name"]


class Schedule(Struct):
    name: str
    agent: str
    method: str
    tz: str
    last: str
    every: Every
    next: Time
    paused: bool
    skipped: Annotated[int, "The times that started no run, because of a pause or an open run"]
    last_skipped: Time | None


class Schedules(Page):
    schedules: list[Schedule]


@Operation(
    "runs.schedules",
    "GET /v1/schedules",
    python="Runs.schedules",
    client="runs.schedules",
    command=Command(
        "run schedules",
        about="list schedules and their next run times",
        show=lambda body, _: _show_page(body, "schedules"),
    ),
    response=Schedules,
)
async def list_schedules(call: Call, request: PageRequest) -> dict[str, Any]:
    """List schedules, sorted by name.

    `next` is the Unix time of a schedule's next run.
    """
    found = await call.host.runs.schedules(after=request.after, limit=request.limit + 1)
    return first_of("schedules", [one._asdict() | vars(one) for one in found], request.limit)


class SetSchedule(MethodCall, kw_only=True):
    name: ScheduleName
    every: Every
    tz: Annotated[str, "The time zone of the cron expression"] = "UTC"
    overlap: bool = True


def _interval(args: Namespace) -> dict[str, Any]:
    is_seconds = args.every.replace(".", "", 1).isdecimal()
    return {"every": float(args.every) if is_seconds else args.every}


@Operation(
    "runs.schedule",
    f"PUT {SCHEDULE}",
    python="Runs.schedule",
    client="runs.schedule",
    command=Command(
        "run schedule",
        "name agent method args*",
        Argument("--every", required=True),
        "--tz",
        prepare=_interval,
        show="{name} is set",
    ),
)
async def schedule(call: Call, request: SetSchedule) -> Named:
    """Create or update a schedule.

    `every` is an interval in seconds or a cron expression. Repeating the request does not change
    the next run time or end a pause.
    """
    await call.host.runs.schedule(
        request.name,
        _unsent(call, request),
        every=request.every,
        tz=request.tz or "UTC",
        overlap=request.overlap,
        **call.change,
    )
    return Named(request.name)


class OneSchedule(Struct):
    name: ScheduleName


@Operation(
    "runs.forget",
    f"DELETE {SCHEDULE}",
    python="Runs.forget",
    client="runs.forget",
    command=Command("run forget", "name", show="{name} is deleted"),
)
async def forget(call: Call, request: OneSchedule) -> Named:
    """Delete a schedule.

    Its open runs continue. Deleting a missing schedule succeeds.
    """
    await call.host.runs.forget(request.name, **call.change)
    return Named(request.name)


@Operation(
    "runs.pause_schedule",
    f"POST {SCHEDULE}/pause",
    python="Runs.pause_schedule",
    command=Command("run pause-schedule", "name", show="{name} is paused"),
)
async def pause_schedule(call: Call, request: OneSchedule) -> Named:
    """Skip the times of a schedule until it is resumed.

    Its open runs continue. Returns 404 if the schedule does not exist.
    """
    await call.host.runs.pause_schedule(request.name, **call.change)
    return Named(request.name)


@Operation(
    "runs.resume_schedule",
    f"POST {SCHEDULE}/resume",
    python="Runs.resume_schedule",
    command=Command("run resume-schedule", "name", show="{name} is resumed"),
)
async def resume_schedule(call: Call, request: OneSchedule) -> Named:
    """Let a paused schedule start runs again.

    It continues at its next time, and does not make up for the skipped ones.
    """
    await call.host.runs.resume_schedule(request.name, **call.change)
    return Named(request.name)
