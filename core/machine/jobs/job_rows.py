"""Defines the state of a job and the options of a queue, and how a job's state changes.

    waiting (delayed, then ready) -> running -> done (deleted after the ttl)
       ^                               |-> failed (dead-lettered after the last attempt)
       '--- retry, or next stage ------'

Every transition is a pure function. The state machine applies them, so changing one requires a new
`COMMAND_VERSION`.
"""

from collections.abc import Container, Sequence
from struct import Struct
from typing import Any, Final, Literal, NamedTuple

from quorate.core.calls.retry import backoff_s
from quorate.core.structures.tuples import maker
from quorate.core.values import codec

Verb = Literal["done", "finish", "fail", "give up", "release", "decline", "extend"]
"""What a taker reports. "done" comes with the encoded result, and so does "finish", which is also
accepted after the ttl if nobody has taken the job since. "fail", "give up" (no retry) and "decline"
(the value cannot be read here) come with the reason, and "release" with a delay in seconds, or with
None if the job was not started, so that it can still expire."""
RESULTS: Final = ("done", "finish")
PRIORITIES: Final = ("high", "normal", "low")
STATUSES: Final = ("waiting", "running", "done", "failed")
ERRORS_KEPT: Final = 10
ERROR_CHARS_MAX: Final = 500
EXPIRED: Final = "its taker was not heard of"
"""How the error of an expired take begins, in all releases."""
NOT_STARTED: Final = "it expired before a worker started it"
SUSPECT_AFTER_DEATHS: Final = 2
"""A job runs alone after this many worker deaths, or after one if it has one attempt left."""
EXTRA_ATTEMPTS_MAX: Final = 2
"""Further attempts for a job whose worker died while it also had other jobs."""
DECLINES_MAX: Final = 100
"""A job that workers could not read this often (for about 12 minutes) is dead-lettered."""
DECLINED_FIRST_S: Final = 0.1
DECLINED_MAX_S: Final = 10.0
MISPLACED_MAX_S: Final = 30.0
"""The longest backoff of a job whose takers do not have its stage at its position."""


class QueueRules(NamedTuple):
    """The options of a queue."""

    tries: int = 5
    delay_s: float = 0.1
    delay_max_s: float = 10.0
    ttl_s: float = 3600.0
    jobs_max: int = 1_000_000
    stages: Sequence[Sequence[Any] | None] = ()
    """For each stage of a pipeline, its own (tries, delay_s, delay_max_s) or None."""
    # Old rows end here.
    on: str = ""
    """The qualified names in `Retry.on`, separated by spaces. Empty: every error is retried."""
    stages_on: Sequence[str] = ()
    """The same for each stage of a pipeline. Empty if no stage has any."""
    key_limit: int = 0  # tidy-ok: the name of the public option
    """How many jobs with the same key may run at once in each stage. 0: any number."""

    def updated(self, options: dict[str, Any]) -> QueueRules:
        """Return the rules with the given options. A new policy replaces all of the old one."""
        on = "" if "tries" in options else self.on
        stages_on = () if "stages" in options and self.stages_on else self.stages_on
        return self._replace(on=on, stages_on=stages_on)._replace(**options)

    def of_stage(self, stage: int) -> QueueRules:
        """Return the rules with the retry policy of this stage of a pipeline."""
        if stage >= len(self.stages) or not (own := self.stages[stage]):
            return self
        on = self.stages_on[stage] if stage < len(self.stages_on) else ""
        tries, delay_s, delay_max_s, *_ = own
        return self._replace(tries=tries, delay_s=delay_s, delay_max_s=delay_max_s, on=on)


_PART_OF: Final = {"delay_s": "tries", "delay_max_s": "tries", "on": "tries", "stages_on": "stages"}


def unset_options(options: dict[str, Any], named: Container[str]) -> dict[str, Any]:
    """Return the given options that are not among those `named`. A policy counts as one option."""
    return {name: value for name, value in options.items() if _PART_OF.get(name, name) not in named}


class JobRow(NamedTuple):
    """The stored state of one job."""

    priority: int
    at_us: int
    """When the job was put, which determines its position in the queue."""
    carried: Any = None
    status: str = "waiting"
    due_ms: int = 0
    """Waiting: when its delay ends, or 0 if it is ready. Otherwise: when it is deleted, or 0."""
    stage: int = 0
    failures: int = 0
    errors: Sequence[str] = ()
    token: int = 0
    taker: int = 0
    """A random ID of the claim, by which a worker recognizes its take after an unknown outcome."""
    ttl_ms: int = 0
    accepted: Sequence[int] = ()
    """The token of the accepted result of each stage."""
    retried: str = ""
    """The request ID of the last `retry` call."""
    since_ms: int = 0
    """Done: when it finished. A row without it is indexed in `LATER` alone. Otherwise: when
    the first attempt of this stage began, once that has failed or was extended, or 0."""
    # Old rows end here.
    renewed_ms: int = 0
    """Running: when the take began or was last extended."""
    process: int = 0
    """Running: identifies the host or client whose death would end this attempt."""
    is_shared: bool = False
    """Running: another job of the same process has already expired."""
    is_unconfirmed: bool = False
    """Running: the taker has yet to confirm that it received the job."""
    deaths: int = 0
    """How many takes of this stage expired."""
    declines: int = 0
    """How often a worker could not read the value."""
    # Only the job commands use the following fields.
    key: str = ""
    """Jobs with the same key share a concurrency limit, and the keys of a queue take turns."""
    expires_ms: int = 0
    """The time by which the first attempt must start, or 0."""
    stage_names: Sequence[str] = ()
    """The list in which `stage` counts, then the finished stages it lacks. See `stage_names.py`."""
    revision: int = 0
    """The revision of the last change, except for setting `is_shared`."""

    @property
    def deadline_ms(self) -> int:
        """`expires_ms` while the job is waiting for its first attempt, and otherwise 0."""
        is_new = self.status == "waiting" and not self.accepted and not self.failures
        return self.expires_ms if is_new else 0

    @property
    def is_misplaced(self) -> bool:
        """Whether the job is delayed by `misplaced`. A job that was declined has a `ttl_ms`."""
        return bool(self.stage_names and self.declines and self.due_ms and not self.ttl_ms)

    def has_changed(self, since_revision: int = 0) -> bool:
        """Return whether a caller that saw the job at this revision is out of date. 0 never is."""
        return 0 < since_revision < self.revision

    def at(self, revision: int) -> JobRow:
        return make_row(self[:-1] + (revision,))  # noqa: RUF005  (unpacking is slower)

    def taken(
        self,
        token: int,
        taker: int,
        ttl_ms: int,
        now_ms: int,
        process: int,
        is_unconfirmed: bool,
        revision: int = 0,
    ) -> JobRow:
        """Return the job as running."""
        # Every host does this for every job, and `_replace` takes four times as long.
        (
            priority, at_us, carried, _, due_ms, stage, failures, errors, _, _, _, accepted,
            retried, since_ms, _, _, _, _, deaths, declines, key, expires_ms, names, _,
        ) = self  # fmt: skip
        return make_row((
            priority, at_us, carried, "running", due_ms, stage, failures, errors, token, taker,
            ttl_ms, accepted, retried, since_ms, now_ms, process, False, is_unconfirmed, deaths,
            declines, key, expires_ms, names, revision,
        ))  # fmt: skip

    def accepts(self, token: int, verb: str) -> bool:
        """Return whether a report with this token counts. See `Verb` for late results."""
        if self.token != token or not token:
            return False
        return self.status == "running" or (verb == "finish" and token not in self.accepted)

    def reported(self, verb: str, payload: Any, rules: QueueRules, now_ms: int) -> JobRow:
        """Return the job after a report other than a result. `rules` are those of its stage."""
        if verb == "extend":
            return self._replace(renewed_ms=now_ms, is_unconfirmed=False)
        if verb == "release":
            row = self.delayed(payload or 0, now_ms)
            return row if payload is None or self.is_unconfirmed else row._replace(expires_ms=0)
        if verb == "decline":
            return self.declined(payload, now_ms)
        return self.failed(payload, rules if verb == "fail" else rules._replace(tries=0), now_ms)

    def missed(self, rules: QueueRules, now_ms: int) -> JobRow:
        """Return the job as failed because of its deadline. It is kept as long as a result."""
        due_ms = now_ms + int(rules.ttl_s * 1000)
        return self._noted(NOT_STARTED)._replace(status="failed", due_ms=due_ms)

    def revived(self, request_id: str) -> JobRow:
        """Return a failed job as ready, with all its attempts and without a deadline."""
        return self.reset()._replace(retried=request_id, due_ms=0, expires_ms=0)

    def delayed(self, delay_s: float, now_ms: int) -> JobRow:
        """Return the job as waiting, for `delay_s` seconds and then for a worker."""
        due_ms = now_ms + int(delay_s * 1000) if delay_s else 0
        return self._replace(status="waiting", due_ms=due_ms, since_ms=0)

    def failed(self, why: str, rules: QueueRules, now_ms: int) -> JobRow:
        """Count an attempt, and return the job as dead-lettered or waiting for its backoff."""
        row = self._noted(why)._replace(failures=self.failures + 1)
        if row.failures >= rules.tries:
            return row._replace(status="failed")
        return row._backed_off(row.failures, rules.delay_s, rules.delay_max_s, now_ms)

    def expired(self, rules: QueueRules, now_ms: int) -> JobRow:
        """Return the job after its take ran out. Only offers cause more deaths than failures."""
        if self.is_unconfirmed:
            # A worker starts an offered job before it confirms it, so the job may have killed it.
            is_offer = self.process and not self.deaths
            return (self._replace(deaths=1) if is_offer else self).delayed(0, now_ms)
        # Another job, or at a first death any other work, may have killed the process.
        if self.is_shared or (not self.deaths and rules.tries > 1):
            rules = rules._replace(tries=rules.tries + EXTRA_ATTEMPTS_MAX)
        why = f"{EXPIRED} for {self.ttl_ms / 1000:g} s"
        # A second death shows that the job was started by the worker that did not confirm it.
        row = (
            self._noted(why)._replace(failures=self.deaths) if self.deaths > self.failures else self
        )
        return row._replace(deaths=self.deaths + 1).failed(why, rules, now_ms)

    def refunded(self) -> JobRow | None:
        """Undo `expired` for a take that never reached its worker. None if it did not expire."""
        if not (self.failures and self.errors and self.errors[-1].startswith(EXPIRED)):
            return None
        return self.delayed(0, 0)._replace(
            failures=self.failures - 1, deaths=max(0, self.deaths - 1), errors=self.errors[:-1]
        )

    def declined(self, why: str, now_ms: int) -> JobRow:
        """Return the job after a worker could not read it, which is not an attempt."""
        is_repeated = self.errors and self.errors[-1] == why[:ERROR_CHARS_MAX]
        row = (self if is_repeated else self._noted(why))._replace(declines=self.declines + 1)
        if row.declines >= DECLINES_MAX:
            return row._replace(status="failed")
        return row._backed_off(row.declines, DECLINED_FIRST_S, DECLINED_MAX_S, now_ms)

    def misplaced(self, now_ms: int) -> JobRow:
        """Return the job as waiting for another taker, which is not an attempt."""
        row = self._replace(declines=min(self.declines + 1, DECLINES_MAX // 2), ttl_ms=0)
        if not self.declines:  # a backlog that moves once keeps its order
            return row
        return row._backed_off(self.declines, DECLINED_FIRST_S, MISPLACED_MAX_S, now_ms)

    def finished(self, rules: QueueRules, now_ms: int, revision: int = 0) -> JobRow:
        """Return the job as done, or as ready for its next stage."""
        accepted = [*self.accepted, self.token]
        if rules.stages and self.stage + 1 < len(rules.stages):
            ready = self.delayed(0, now_ms).reset()
            return ready._replace(stage=self.stage + 1, accepted=accepted, revision=revision)
        row = list(self)  # see `taken`
        row[3] = "done"
        row[4] = now_ms + int(rules.ttl_s * 1000)
        row[11] = accepted
        row[13] = now_ms
        row[23] = revision
        return make_row(tuple(row))

    def reset(self) -> JobRow:
        """Return the job as waiting, with all its attempts."""
        return self._replace(status="waiting", failures=0, deaths=0, declines=0)

    def is_suspect(self, rules: QueueRules) -> bool:
        """Return whether the job may be what kills workers, and must therefore run alone."""
        is_last = self.failures + 1 >= rules.tries
        return self.deaths >= (1 if is_last else SUSPECT_AFTER_DEATHS)

    def _noted(self, why: str) -> JobRow:
        return self._replace(errors=[*self.errors, why[:ERROR_CHARS_MAX]][-ERRORS_KEPT:])

    def _backed_off(self, count: int, first_s: float, max_s: float, now_ms: int) -> JobRow:
        return self.delayed(backoff_s(count, first_s, max_s, self.taker % 1000 / 1000), now_ms)


make_row: Final = maker(JobRow)


# --------------------------------------------------------------------------------------------------
# The layout of the table `jobs`, and the encoding of a job's record.
#
# A record is a fixed header, the CBOR list of the rarely used fields if any is set, and the value.
# A large value has a row of its own, so that a change of state does not rewrite it.

# The first byte of a key says what the row is. `place` is `queue*`, and `job` is `queue*id`.
AGES: Final = b"a"
"""place, time of the put, ID: the ready jobs that have a key."""
DUE: Final = b"d"
"""time, and then a job, the place of an empty queue, or `*` and a serial for finished jobs."""
FAILED: Final = b"f"
"""job: the failed jobs, except those that failed before `FAILED_VERSION`."""
RECORD: Final = b"j"
"""job"""
GROUP: Final = b"k"
"""place, stage, key digest: the counts of the jobs with one key."""
MISPLACED: Final = b"m"
"""place, stage, time of the put, ID: the jobs that are delayed because a taker lacks the stage."""
RING: Final = b"n"
"""place, stage, priority, turn, key digest: the keys that have a job to take."""
RULES: Final = b"o"
"""place"""
QUEUE: Final = b"q"
"""place: the counters and waiting lists."""
READY: Final = b"r"
"""place, stage, key digest, priority, time of the put, ID"""
STATE: Final = b"s"
TAKEN: Final = b"t"
"""job"""
VALUE: Final = b"v"
"""job"""
REFUNDABLE: Final = b"x"
"""place, taker, ID: the jobs whose last take expired."""

INLINE_BYTES_MAX: Final = 1024

_HEADER: Final = Struct(">BIBBB10Q3I")
_EXTRAS_SIZE: Final = Struct(">xI")
_APART, _SHARED, _UNCONFIRMED, _ACCEPTED = 1, 2, 4, 8
"""The flags. `_ACCEPTED`: the last token is the only accepted one."""
_STATUS_CODES: Final = {status: code for code, status in enumerate(STATUSES)}
_STATUS_OFFSET: Final = 6
_HEADER_BYTES: Final = _HEADER.size
_pack = _HEADER.pack
_unpack_from = _HEADER.unpack_from


def encode(row: JobRow, value: bytes | None) -> bytes:
    """Return the record of a job. `value` is None if it has a row of its own."""
    (
        priority, at_us, carried, status, due_ms, stage, failures, errors, token, taker, ttl_ms,
        accepted, retried, since_ms, renewed_ms, process, is_shared, is_unconfirmed, deaths,
        declines, key, expires_ms, names, revision,
    ) = row  # fmt: skip
    flags = is_shared * _SHARED + is_unconfirmed * _UNCONFIRMED
    extras = b""
    if value is None:
        flags += _APART
        value = b""
    if accepted and len(accepted) == 1 and accepted[0] == token:
        flags += _ACCEPTED
        accepted = ()
    if errors or accepted or retried or key or names or carried is not None:
        extras = codec.dumps([errors, accepted, retried, key, carried, *names])
    return _pack(
        flags, len(extras), priority, _STATUS_CODES[status], stage, at_us, due_ms, token, taker,
        ttl_ms, since_ms, renewed_ms, process, expires_ms, revision, failures, deaths, declines,
    ) + extras + value  # fmt: skip


def decode(record: bytes) -> JobRow:
    (
        flags, extras_bytes, priority, status, stage, at_us, due_ms, token, taker, ttl_ms, since_ms,
        renewed_ms, process, expires_ms, revision, failures, deaths, declines,
    ) = _unpack_from(record)  # fmt: skip
    if extras_bytes:
        extras = codec.loads(record[_HEADER_BYTES : _HEADER_BYTES + extras_bytes])
        errors, accepted, retried, key, carried, *names = extras
    else:
        errors, accepted, retried, key, carried, names = (), (), "", "", None, ()
    fields: tuple[Any, ...] = (
        priority, at_us, carried, STATUSES[int(status)], due_ms, stage, failures, errors or (),
        token, taker, ttl_ms, [token] if flags & _ACCEPTED else accepted or (), retried, since_ms,
        renewed_ms, process, flags & _SHARED != 0, flags & _UNCONFIRMED != 0, deaths, declines, key,
        expires_ms, names or (), revision,
    )  # fmt: skip
    return make_row(fields)


def status_of(record: bytes) -> str:
    """Return a job's status without decoding its record."""
    return STATUSES[record[_STATUS_OFFSET]]


def inline_value(record: bytes) -> bytes | None:
    """Return the value in a record, or None if it has a row of its own."""
    if record[0] & _APART:
        return None
    return record[_HEADER_BYTES + _EXTRAS_SIZE.unpack_from(record)[0] :]
