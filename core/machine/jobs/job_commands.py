"""Builds the commands for job queues. `jobs.py` applies them.

`now_ms` is the cluster time at which the command is proposed.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple, cast

from quorate.core.errors import LimitExceeded, Unsupported, UsageError
from quorate.core.machine import limits, ops
from quorate.core.machine.argument_checks import integer, octets, text
from quorate.core.machine.jobs.job_rows import PRIORITIES, RESULTS, STATUSES
from quorate.core.machine.jobs.stage_names import LIST_BYTES_MAX, PREFIX
from quorate.core.values import codec
from quorate.core.values.value_checks import fits

Command = tuple[Any, ...]

JOBS_MAX: Final = limits.JOBS_PER_COMMAND_MAX
BYTES_MAX: Final = limits.JOB_COMMAND_BYTES_MAX
OUTBOX: Final = "quorate.outbox.jobs"
"""The namespace of the jobs that turns have committed and that are not yet in their queues."""

CONFIRM_NONE: Final = 0
CONFIRM_SUSPECTS: Final = 1
"""A job whose worker has died before is handed over unconfirmed, so that it can be isolated."""
CONFIRM_ALL: Final = 2

FIRST: Final = 0
OVERDUE: Final = 1
"""The waiters ahead of this one have missed their turn, and lose their places."""
REPEATED: Final = 2
"""This take was sent before, with an unknown outcome. It only recovers what that copy took."""


class Options(NamedTuple):
    """The options of a new job. The log and the outbox store them as a list, in this order."""

    priority: int = PRIORITIES.index("normal")
    delay_ms: int = 0
    expires_in_ms: int = 0
    """0 if the job does not expire."""
    key: str = ""
    carried: Any = None
    """The trace context."""


NewJob = tuple[str, bytes, Options | None]
"""(ID, encoded value, options or None for the defaults)"""
Report = tuple[str, int, str, Any]
"""(ID, token, verb, what the verb comes with): see `Verb`."""

Cursor = Sequence[Any]
"""Where a purge continues: the revision, the newest job's time and the last ID at its start, and
the last ID that it has seen. It is empty at the start."""


class Take(NamedTuple):
    """A request for up to `count` jobs of a stage."""

    stage: int
    count: int  # pyright: ignore[reportIncompatibleMethodOverride]
    ttl_ms: int
    taker: int
    """A random ID of this request."""
    process: int = 0
    waiter: int = 0
    """The ID under which the caller joins the waiting list if it gets too few jobs, or 0."""
    confirm: int = CONFIRM_NONE
    """Which jobs cost no attempt if their take expires before its first extension."""
    mode: int = FIRST
    id: str = ""
    """Take only this job, if it is ready at `revision` or unconfirmed with that token."""
    revision: int = 0
    """Without `id`: the token of the last offer that the waiter has received, or 0."""
    declared: dict[str, Any] | None = None
    """The options of the taker's handles, as in `put`."""
    stage_names: str = ""
    """The list of a pipeline's worker: see `stage_names.py`."""

    @property
    def accepts_offers(self) -> bool:
        """Whether the waiter can start the jobs that a put hands to it. See `with_offers`."""
        return bool(self.waiter and self.process) and (self.waiter ^ self.process) & 3 == 3

    def with_offers(self, random_id: int) -> Take:
        """Return the take under a new waiter ID that says that it accepts offers.

        In every other waiter ID, the last two bits differ from those of `process` by `confirm`.
        """
        return self._replace(waiter=self.process ^ (random_id | 3))


def put(
    queue: str,
    now_ms: int,
    jobs: Sequence[NewJob],
    declared: dict[str, Any] | None = None,
    *,
    fills: bool = False,
) -> Command:
    """Add jobs. A job whose ID exists is left as it is.

    First store those of the `declared` options that nobody has set since the queue was deleted.
    With `fills`, the idle processes do not share the jobs: each gets as many as it has room for
    before the next gets any.
    """
    command = (ops.JOBS_PUT, queue, now_ms, jobs, declared)
    return (*command, True) if fills else command


def outbox_key(queue: str, id_: str) -> str:
    return f"{queue}*{id_}"


def deliver(queue: str, now_ms: int, jobs: Sequence[NewJob]) -> Command:
    """Add those of the jobs that have a row in `OUTBOX`, and delete the rows of the jobs added."""
    return (ops.JOBS_DELIVER, queue, now_ms, jobs)


def exchange(
    queue: str, now_ms: int, reports: Sequence[Report], take: Take | None = None, host: str = ""
) -> Command:
    """Apply the reports on jobs that were taken, and then take more.

    With `host`, the take stands: the next put offers its jobs to the waiter, and that host
    delivers them.
    """
    fields = take and (take[:] if take.stage_names else take[:-1])
    command = (ops.JOBS_EXCHANGE, queue, now_ms, reports, fields)
    return (*command, host) if host else command


def retry(queue: str, now_ms: int, id_: str, request_id: str, revision: int = 0) -> Command:
    """Requeue a failed job, unless its last retry had this request ID. See also `cancel`."""
    return (ops.JOB_RETRY, queue, now_ms, id_, request_id, revision)


def cancel(queue: str, now_ms: int, id_: str, revision: int = 0) -> Command:
    """Delete a job, unless it is done. With `revision`, fail if it has changed since then."""
    return (ops.JOB_CANCEL, queue, now_ms, id_, revision)


def set_rules(queue: str, options: dict[str, Any]) -> Command:
    """Change the given options of a queue. See `QueueRules.updated`."""
    return (ops.JOBS_RULES, queue, options)


def purge(
    queue: str, now_ms: int, statuses: Sequence[str], after: Cursor = "", delete: bool = False
) -> Command:
    """Delete the jobs with these statuses among the next batch of IDs after `after`.

    Jobs that were put after the first batch are kept.
    With `delete`, the last batch also removes the options and counters, if no job is left.
    """
    return (ops.JOBS_PURGE, queue, now_ms, list(statuses), after, delete)


def sweep(now_ms: int) -> Command:
    """Do one batch of the work that is due in all queues, and of the migration."""
    return (ops.JOBS_SWEEP, now_ms)


def expire_takes(now_ms: int, takes: Sequence[tuple[str, str, int]]) -> Command:
    """End the takes, each (queue, ID, revision), whose jobs still have that revision."""
    return (ops.JOBS_EXPIRE, now_ms, takes)


# --------------------------------------------------------------------------------------------------
# Stateless validation of the job commands. See `checks.py`.

_ID_BYTES_MAX: Final = limits.JOB_ID_BYTES_MAX
_VALUE_BYTES_MAX: Final = limits.VALUE_BYTES_MAX
_WAIT_MS_MAX: Final = limits.JOB_WAIT_MS_MAX
_REASON_VERBS: Final = ("fail", "give up", "decline")


def check_queue(queue: Any) -> None:
    text("name of a queue", queue, limits.JOB_QUEUE_BYTES_MAX)
    if "*" in queue:
        raise UsageError("the name of a queue must not contain a star")


def check_id(id_: Any) -> None:
    text("ID of a job", id_, _ID_BYTES_MAX)


def check_carried(carried: Any) -> None:
    if not fits(carried, limits.JOB_CARRIED_DEPTH_MAX):
        raise UsageError("the trace context of a job must be a plain value")
    octets("trace context", codec.dumps(carried), limits.JOB_CARRIED_BYTES_MAX)


def check_rules(options: Any) -> None:
    if type(options) is not dict:
        raise UsageError("the options of a queue must be a dict")
    for name, value in cast("dict[Any, Any]", options).items():
        if name in ("tries", "jobs_max", "key_limit"):
            integer(name, value, int(name != "key_limit"), limits.JOB_TRIES_OR_JOBS_MAX)
        elif name in ("delay_s", "delay_max_s", "ttl_s"):
            _seconds(name, value)
        elif name == "on":
            text("list of exception classes", value, limits.JOB_CLASSES_BYTES_MAX, 0)
        elif name == "stages_on":
            for on in _list("stages", value, limits.JOB_STAGES_MAX):
                check_rules({"on": on})
        elif name == "stages":
            for own in _list("stages", value, limits.JOB_STAGES_MAX):
                if own is not None:
                    tries, delay_s, delay_max_s = _list("retry options", own)
                    check_rules({"tries": tries, "delay_s": delay_s, "delay_max_s": delay_max_s})
        else:
            raise Unsupported(f"a queue has no option {name!r:.60}")


def _list(what: str, value: Any, most: int = limits.JOBS_PER_COMMAND_MAX) -> Sequence[Any]:
    if not isinstance(value, list | tuple):
        raise UsageError(f"the {what} must be a list, not {type(value).__name__}")
    items = cast("Sequence[Any]", value)
    if len(items) > most:
        raise LimitExceeded(f"the command has {len(items)} {what}, {most} at most")
    return items


def _seconds(what: str, value: Any) -> None:
    if type(value) not in (int, float) or not 0 <= value <= _WAIT_MS_MAX / 1000:
        raise UsageError(f"{what} must be a number of seconds up to ten years, not {value!r:.60}")


def _time(now_ms: Any) -> None:
    integer("time", now_ms, 0, limits.JOB_TIME_MS_MAX)


def _total(size_bytes: int) -> None:
    if size_bytes > limits.JOB_COMMAND_BYTES_MAX:
        raise LimitExceeded(
            f"the values of the command have {size_bytes} bytes, "
            f"{limits.JOB_COMMAND_BYTES_MAX} at most: split it"
        )


def _put(command: Sequence[Any]) -> None:
    *rest, declared = command[:-1] if len(command) == 7 and command[6] is True else command
    _deliver(rest)
    if declared is not None:
        check_rules(declared)


def _deliver(command: Sequence[Any]) -> None:
    _, _, queue, now_ms, jobs = command
    check_queue(queue)
    _time(now_ms)
    size_bytes = 0
    for id_, value, options in _list("jobs", jobs):
        if type(id_) is not str or not id_.isascii() or not 0 < len(id_) <= _ID_BYTES_MAX:
            check_id(id_)
        if type(value) is not bytes or len(value) > _VALUE_BYTES_MAX:
            octets("value", value, _VALUE_BYTES_MAX)
        size_bytes += len(value)
        if options is not None:
            priority, delay_ms, expires_in_ms, key, carried = options
            integer("priority", priority, 0, len(PRIORITIES) - 1)
            integer("delay in ms", delay_ms, 0, _WAIT_MS_MAX)
            integer("time until expiry in ms", expires_in_ms, 0, _WAIT_MS_MAX)
            text("key of a job", key, limits.JOB_KEY_BYTES_MAX, 0)
            if carried is not None:
                check_carried(carried)
    _total(size_bytes)


def _exchange(command: Sequence[Any]) -> None:
    queue, now_ms, reports, take = command[2:6]
    if len(command) > 6:
        (host,) = command[6:]
        text("host", host, _ID_BYTES_MAX)
    check_queue(queue)
    _time(now_ms)
    size_bytes = 0
    for id_, token, verb, payload in _list("reports", reports):
        if type(id_) is not str or not id_.isascii() or not 0 < len(id_) <= _ID_BYTES_MAX:
            check_id(id_)
        if type(token) is not int:
            integer("token", token)
        if verb in RESULTS:
            if type(payload) is not bytes or len(payload) > _VALUE_BYTES_MAX:
                octets("result", payload, _VALUE_BYTES_MAX)
            size_bytes += len(payload)
        elif verb in _REASON_VERBS:
            text("reason", payload, _VALUE_BYTES_MAX, 0)
        elif verb == "release":
            _seconds("the delay", payload or 0)
        elif verb != "extend":
            raise UsageError(f"{verb!r:.60} is not a report on a job")
    _total(size_bytes)
    if take is not None:
        _take(take)


def _take(take: Any) -> None:
    if len(take) == 12:  # see `exchange`
        *take, listed = take
        text("list of stages", listed, LIST_BYTES_MAX)
        if not listed.startswith(PREFIX):
            raise UsageError(f"{listed!r:.60} is not a list of stages")
    stage, count, ttl_ms, taker, process, waiter, confirm, mode, id_, revision, declared = take
    if declared is not None:
        check_rules(declared)
    integer("stage", stage, 0, limits.JOB_STAGES_MAX - 1)
    integer("number of jobs", count, 0, limits.JOBS_PER_COMMAND_MAX)
    integer("ttl in ms", ttl_ms, 1, _WAIT_MS_MAX)
    integer("taker", taker, 1)
    integer("process", process)
    integer("waiter", waiter)
    integer("confirmation", confirm, 0, CONFIRM_ALL)
    integer("mode", mode, 0, REPEATED)
    integer("revision", revision)
    if id_ != "":
        check_id(id_)


def _retry(command: Sequence[Any]) -> None:
    sequence, op, queue, now_ms, id_, request_id, *revision = command
    _cancel((sequence, op, queue, now_ms, id_, *revision))
    text("request ID", request_id, limits.JOB_REQUEST_BYTES_MAX, 0)


def _cancel(command: Sequence[Any]) -> None:
    _, _, queue, now_ms, id_, revision = command if len(command) > 5 else (*command, 0)
    integer("revision", revision)
    check_queue(queue)
    _time(now_ms)
    check_id(id_)


def _rules(command: Sequence[Any]) -> None:
    _, _, queue, options = command
    check_queue(queue)
    check_rules(options)


def _purge(command: Sequence[Any]) -> None:
    _, _, queue, now_ms, statuses, after, delete = command
    check_queue(queue)
    _time(now_ms)
    if after != "":
        revision, until_us, last_id, seen_id = _list("cursor", after)
        integer("revision", revision)
        integer("time", until_us)
        text("cursor", last_id, _ID_BYTES_MAX, 0)
        text("cursor", seen_id, _ID_BYTES_MAX, 0)
    if not all(status in STATUSES for status in _list("statuses", statuses, len(STATUSES))):
        raise UsageError(f"the status of a job is one of {', '.join(STATUSES)}")
    if type(delete) is not bool:
        raise UsageError("delete must be True or False")


def _sweep(command: Sequence[Any]) -> None:
    _, _, now_ms = command
    _time(now_ms)


def _expire(command: Sequence[Any]) -> None:
    _, _, now_ms, takes = command
    _time(now_ms)
    for queue, id_, revision in _list("takes", takes):
        check_queue(queue)
        check_id(id_)
        integer("revision", revision)


JOB_CHECKS: Final[dict[int, Callable[[Sequence[Any]], None]]] = {
    ops.JOBS_PUT: _put,
    ops.JOBS_DELIVER: _deliver,
    ops.JOBS_EXCHANGE: _exchange,
    ops.JOB_RETRY: _retry,
    ops.JOB_CANCEL: _cancel,
    ops.JOBS_RULES: _rules,
    ops.JOBS_PURGE: _purge,
    ops.JOBS_SWEEP: _sweep,
    ops.JOBS_EXPIRE: _expire,
}
