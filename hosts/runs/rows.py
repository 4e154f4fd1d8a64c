"""The rows in which the group stores runs. Pure.

A run is one row under its id. While it is open, a second row lists it under its agent, with the
time at which it goes on. Each result is a row of its own, numbered in the order in which the body
receives them. Run ids and agent names contain no star. All rows are stamped, as an agent's fenced
commit writes them.
"""

import zlib
from collections.abc import Iterator
from typing import Any, Final, Literal, NamedTuple

from quorate.core.errors import UsageError
from quorate.core.machine import commands
from quorate.core.machine.machine import Machine
from quorate.core.machine.records import KvRecord
from quorate.core.machine.timestamped_records import read_stamped
from quorate.core.machine.write_batch import OPEN_RUNS
from quorate.core.machine.write_batch import STEPS as STEPS
from quorate.core.telemetry.tracing import Carried
from quorate.core.values import codec
from quorate.core.values.value_checks import check_text
from quorate.hosts.agents.model.envelope import UNDO_WAITS
from quorate.hosts.agents.model.named_tuples import from_fields

RUNS: Final = "quorate.runs"
MAIL: Final = "quorate.run.mail"
"""Messages sent to runs: `id*number` -> [name, value]."""
PIECES: Final = "quorate.run.pieces"
"""The items that steps emitted: `id*number of the last item` -> [step, items or `compressed`]."""
Piece = bytes | int
"""An encoded item, or the number of preceding items that are retracted."""
OWN: Final = "~"
"""The prefix of rows that programs do not name."""
CANCEL: Final = "~cancel"
"""The point at which the body was cancelled."""
AGAIN: Final = "~again"
"""Rows up to its number are from before the last `retry()`."""
ACCEPTED: Final = "~accepted"
"""An operator has chosen the results up to its number, whatever arguments a replay passes."""
CONTINUE: Final = "~continue"
"""The arguments of `continue_as_new`, until the other rows are deleted."""
BEGUN: Final = "~begun"
"""Describes the code that last started work: see `replay/version_markers.py`."""
ENDING: Final = "~ending"
"""The run is about to end after a timeout, so it refuses messages."""
WARNING: Final = "~warning"
"""Says that a call has got the result of an earlier one, although they differ.

The names of the run's other warnings start with it.
"""
LOCK_WARNING: Final = "~warning lock"
"""Only in the journals of 0.5.0, whose bodies could take a cluster lock."""
FULL_WARNING: Final = "~warning full"
"""Says that the journal had no room for a call or a result of the body."""
STEP_WARNING: Final = "~warning step "
"""Says that a step may have had an effect that no undo takes back: see `doubtful_steps.py`."""
ATTEMPT: Final = "~attempt "
"""Precedes each attempt of a step with an undo, and is deleted when its outcome is known."""
PROGRESS: Final = "~progress "
"""What an unfinished step has saved, with the number of its emitted items in `attempts`."""
POSITION: Final = "~position"
"""Where the run stood when it was last unloaded: see `description.py`."""
UNDO: Final = "~undo "
UNDONE: Final = "~undone "
"""How often `retry()` had a finished step done again, under the number that it had at first."""
FAILED: Final = "~failed "
"""How many attempts of an unfinished step or undo have failed, and when the next one is due."""
LINK: Final = "~link "
"""A child run, or a job or a message that was sent once: see `child_links.py`."""
READ: Final = "~read "
"""An otherwise unrecorded read of a key of `kv` or a store, which the body went on to write."""
PATCH: Final = "~patch "
Kind = Literal["step", "receive", "sleep", "timer", "cancel"]
_KINDS: Final[dict[str, Kind]] = {
    "~receive": "receive",
    "~sleep": "sleep",
    "~timer": "timer",
    CANCEL: "cancel",
}
NOT_RECORDED: Final = codec.encode_value(None)
"""The value of a step that failed only because its result could not be recorded."""
RECEIVED: Final = codec.dumps(["", b""])
"""Replaces a message that an earlier generation received, so that its request id is remembered."""
FOREVER_MS: Final = 1 << 52
NAME_BYTES_MAX: Final = 256
REACTIONS_MAX: Final = 20
RUN_ROW_BYTES_MAX: Final = 1_040_000
WRITES_AT_ONCE: Final = 100
NAMED_UNDOS_MAX: Final = 10
OVER: Final = ("done", "failed", "cancelled")
STATUSES: Final = ("waiting", "running", "suspended", *OVER)


class RunRow(NamedTuple):
    """One run."""

    agent: str
    method: str
    body: bytes
    """Its arguments, or a reference that `loaded` resolves."""
    at_ms: int
    """When it was started."""
    changed_ms: int
    status: str = "running"
    """The stored status. A run that waits for its time is also "running"."""
    answer: bytes = b""
    error: list[Any] | None = None
    """The error in wire format. With status "running", it is why the run is being undone."""
    cancelled: bool = False
    """Whether cancellation was requested."""
    retried: str = ""
    """The request ID of the last `retry()`."""
    carried: Carried = None
    suspended: str = ""
    """Why the present code cannot replay it; empty if it can."""
    was_suspended: bool = False
    generation: int = 0
    """How often it has called `continue_as_new`."""
    causes: list[int] | None = None
    """The numbers of the rows whose results made it fail."""
    start_ms: int = 0
    """When a delayed run begins; recorded by the first `send`."""
    key: str = ""
    """If set, it executes only while it has a slot of this key: see `concurrency_keys.py`."""
    key_limit_runs: int = 0
    """It gets a slot only while fewer are in use."""
    parent: list[str] | None = None
    """The ID and the agent of the run that started it as a child."""
    retries: int = 0
    """How often it was opened again after it had ended."""
    predates_links: bool = False
    """Whether its body may have made calls that the journal does not record."""
    schedule: str = ""
    """The name of the schedule that started it."""
    note: str = ""
    """The note of its answer: see `result_metadata.py`."""
    continued_revision: int = 0
    """The group's revision at its last `continue_as_new`, which releases its ended children."""
    min_version: int = 0  # tidy-ok: a version has no unit
    """The lowest version of its agent's class that may execute it."""
    awaits_move: bool = False
    """With `suspended`: whether a live host has the code that it needs, so callers keep waiting."""
    undo_waits: bool = False
    """Whether it has failed and left its undo to a person. It stays set while `cancel()` undoes."""
    suspended_for: str = ""
    """With `suspended`: "arguments" if only those of a finished step or call differ, or else
    "code". It is empty for an exception of the body, and if 0.5.0 wrote the row."""
    raised_after: int | None = None
    """The number of the last result that the body had when its own code raised the `error`."""
    reactions: list[str] | None = None
    """The first steps of the main task after it had collected the `error` from another task.

    They count as clean-up, like `StepRow.cleanup`, but that is known only once the run has failed.
    """
    refuses_reads: bool = False
    """Whether it began at command version 13 or later, so a read that cannot be recorded raises.

    An older run may depend on such a read, and goes on making it in each replay.
    """

    @property
    def is_over(self) -> bool:
        return self.status in OVER

    @property
    def awaits_decision(self) -> bool:
        """Whether it has failed, and keeps its effects until `retry()` or `cancel()`."""
        return self.undo_waits and self.status == "failed"

    @property
    def may_be_orphaned(self) -> bool:
        """Whether it may have failed because its agent stopped, so that nothing was undone."""
        return self.status == "failed" and (self.error or [""])[0] == "AgentNotFound"

    @property
    def retry_id(self) -> str:
        """The request ID with which it retries a failed job, once for each `retry()`."""
        return f"run {self.at_ms} retry {self.retries}" if self.retries else ""

    @property
    def etag(self) -> str:
        """Changes when the run ends or is retried, and when a new run gets its ID."""
        return f"{self.at_ms}-{self.retries}-{'ended' if self.is_over else 'open'}"

    def owner(self, id_: str) -> str:
        """Return the `OWNER` of the calls of its present generation."""
        return f"run\0{id_}\0{self.at_ms}\0{self.generation}"

    def reopened(self) -> RunRow:
        """Return the row with which a retried run goes on."""
        return self._replace(
            status="running",
            error=None,
            cancelled=False,
            suspended="",
            was_suspended=False,
            causes=None,
            undo_waits=False,
            raised_after=None,
            reactions=None,
            retries=self.retries + 1,
        )

    def encode(self) -> bytes:
        """Encode the row, dropping optional data if it would be too large for the group."""
        data = codec.dumps(list(self))
        if len(data) <= RUN_ROW_BYTES_MAX:
            return data
        if self.error is None:  # the arguments of a run that is done are not needed again
            return codec.dumps(list(self._replace(body=b"") if self.answer else self))
        needed = "type", "text", UNDO_WAITS
        more = {key: value for key, value in self.error[3].items() if key in needed}
        return codec.dumps(list(self._replace(error=[*self.error[:3], more], causes=None)))


class StepRow(NamedTuple):
    """The result of one step, or the deadline of a wait."""

    number: int
    at_ms: int
    version: int
    """The version of the agent's class that requested the step."""
    before: str
    """The step whose result the program had when it asked for this one.

    It is `OWN` for a recorded call: see `StepCall.is_implicit`.
    """
    value: bytes = b""
    error: list[Any] | None = None
    until_ms: int = 0
    """If not 0, the deadline of a wait that has not ended."""
    mail: str = ""
    """The key of the message that was taken."""
    asked: int = -1
    """The number of the last result that the body had when it asked; -1 if that is not known."""
    place: int = 0
    """Identifies the task that asked for a step, or a wait within its task.

    In a `~begun` row that was written with the run's start, it is the agent's epoch at that time.
    """
    code: int = 0
    """The fingerprint of the method that asked."""
    io_ms: int = 0
    """How long the body had waited for real I/O since its last result."""
    raced: bool = False
    """Whether real I/O had run beside other work of the body."""
    race: int = 0
    """A digest of the winners of the task's races."""
    args: int = 0
    """A digest of the short arguments, if they may depend on the order of real I/O."""
    io_order: int = 0
    """With `args`: a digest of the order in which tasks first did real I/O, and ended."""
    cleanup: bool = False
    """It was asked for while an exception was being handled."""
    patches: int = 0
    """Used only by release faa06acc."""
    seconds: float | None = None
    """The duration of a wait."""
    misfit: bool = False
    """The value did not fit its declared type when it was recorded."""
    undo: str = ""
    """A reference to the step's undo function."""
    fn: str = ""
    """With `undo`: a reference to the step's function, whose annotation types the result."""
    undo_retry: list[float] | None = None
    """With `undo`: its attempts, first delay and longest delay, unless they are the defaults."""
    began_ms: int = 0
    """When the first attempt or the wait began. This and the next fields are only for display."""
    attempts: int = 0
    failed: list[list[Any]] | None = None
    """The last attempts that were retried, each as [number, start, end, error text]."""
    last_ms: int = 0
    """With `failed`: when the last attempt began."""
    traceback: str = ""
    """In a `~failed` row: the traceback of the last attempt."""
    checksum: int = 0
    """The `Request.sleep_id` of a timer. Until 0.5.0, also the checksum of a step's arguments."""
    note: str = ""
    """The note of its value: see `result_metadata.py`."""
    path: list[int] | None = None
    """Where a wait or a section began: see `Lineage.path` in `replay/tasks.py`."""
    winners: int = 0
    """Like `race`, without the names of coroutines."""
    seen: dict[int, int] | None = None
    """Digests of the keys of the agent's state that the step has read, and of their values."""
    is_read: bool = False
    """It is a body's read, or its plain ask that had no effect."""
    arguments: dict[int, int] | None = None
    """The digests of a step's arguments: see `argument_digests.py`."""

    def encode(self) -> bytes:
        """Encode it, without the last fields if they have their usual values."""
        if self.failed is not None or any(self[_CHECKSUM:]):
            return codec.dumps(list(self))
        return codec.dumps(list(self[: _USUAL if self[_USUAL:] == _USUAL_REST else _FAILED]))

    def timed(self, began_ms: int, attempts: int, failed: list[list[Any]] | None) -> StepRow:
        """Add what the timeline shows. Every step does this, and `_replace` is slow."""
        fields: list[Any] = [*self[:_BEGAN], began_ms, attempts, failed, *self[_FAILED + 1 :]]
        return StepRow(*fields)

    def with_result(
        self, number: int, at_ms: int, value: bytes, error: list[Any] | None, *, misfit: bool
    ) -> StepRow:
        """Complete the row of a request. Every step does this, and `_replace` is slow."""
        fields: list[Any] = [number, at_ms, *self[2:4], value, error, *self[6:_MISFIT], misfit]
        return StepRow(
            *fields,
            checksum=self.checksum,
            path=self.path,
            winners=self.winners,
            arguments=self.arguments,
        )

    @property
    def ended(self) -> bool:
        return not self.until_ms


_LINKS: Final = RunRow._fields.index("predates_links")
_MISFIT: Final = StepRow._fields.index("misfit")
_BEGAN: Final = StepRow._fields.index("began_ms")
_FAILED: Final = StepRow._fields.index("failed")
_CHECKSUM: Final = StepRow._fields.index("checksum")
_USUAL: Final = StepRow._fields.index("io_ms")
_USUAL_REST: Final = StepRow(0, 0, 0, "")[_USUAL:]


def status_of(run: RunRow, *, waits: bool) -> str:
    """Return the status that users see. `waits`: the time at which the run goes on is ahead."""
    if run.is_over:
        return run.status
    return "suspended" if run.suspended else "waiting" if waits else "running"


def kind_of(name: str) -> Kind | None:
    """Return what the body asked for with this row, or None for a row of bookkeeping."""
    return "step" if name[0] != OWN else _KINDS.get(name.partition(" ")[0])


def wait_of(name: str) -> tuple[str, str]:
    """Return the kind of a wait, named `~kind number [message]`, and its message."""
    kind, _, of, *_ = *name[1:].split(" ", 2), ""
    return kind, of


def label(name: str) -> str:
    """Describe a row for a person."""
    kind = kind_of(name)
    if kind == "receive":
        return f"receive({wait_of(name)[1]!r})"
    return repr(name) if kind == "step" else f"a {kind}"


def stamped(data: bytes) -> bytes:
    """Wrap a row for a transaction, in the format that a fenced commit writes."""
    return codec.dumps([0, data])


def _fields_of(data: bytes) -> Any:
    """Decode a stamped row. Returns None for a tombstone."""
    return None if (row := read_stamped(data)[1]) is None else codec.loads(row)


def read_run(data: bytes) -> RunRow:
    fields = _fields_of(data)[: len(RunRow._fields)]
    return RunRow(*fields) if len(fields) > _LINKS else RunRow(*fields, predates_links=True)


def stored_run(machine: Machine, id_: str) -> RunRow | None:
    record = machine.kv_get(id_, RUNS)
    return None if record is None else read_run(record.value)


def open_run(machine: Machine, id_: str) -> RunRow | None:
    """Return the run, unless it is missing or has ended."""
    run = stored_run(machine, id_)
    return None if run is None or run.is_over else run


def page_of(machine: Machine, ns: str, start: str, limit: int) -> tuple[list[KvRecord], str | None]:
    """Return a page of a namespace, and the start of the next page, or None after the last."""
    page = machine.kv_range(start=start, ns=ns, limit=limit)
    return page, page[-1].key + "\0" if len(page) == limit else None


def read_step(data: bytes) -> StepRow | None:
    """Decode a step's row. Returns None for a step that must be done again."""
    fields = _fields_of(data)
    return None if fields is None else from_fields(StepRow, fields)


def steps_under(machine: Machine, id_: str, prefix: str = "") -> Iterator[tuple[str, StepRow]]:
    """Yield a run's rows whose names start with `prefix`, each with the rest of its name."""
    start = step_key(id_, prefix)
    for record in machine.kv_rows(start, STEPS):
        if (row := read_step(record.value)) is not None:
            yield record.key.removeprefix(start), row


def type_of(error: list[Any]) -> str:
    """Return the name of the class of a stored error."""
    return error[3].get("type") or error[0]


def open_key(agent: str, id_: str) -> str:
    return f"{agent}*{id_}"


def agent_and_id(key: str) -> tuple[str, str]:
    """Split the key of an open run into the agent's name and the run's ID."""
    agent, _, id_ = key.partition("*")
    return agent, id_


def step_key(id_: str, name: str) -> str:
    return f"{id_}*{name}"


def pieces_key(id_: str, last: int) -> str:
    return f"{id_}*{last:016x}"


def compressed(pieces: list[Piece]) -> bytes:
    """Return the short form of a row's items."""
    return zlib.compress(codec.dumps(pieces))


def _expanded(pieces: list[Piece] | bytes) -> list[Piece]:
    return codec.loads(zlib.decompress(pieces)) if isinstance(pieces, bytes) else pieces


def read_pieces(record: KvRecord) -> tuple[int, str, list[Piece]]:
    """Decode a row of items into (the number of the last item, step, items)."""
    step, pieces = _fields_of(record.value)[:2]
    return int(record.key.rpartition("*")[2], 16), step, _expanded(pieces)


def events_key(id_: str, last: int) -> str:
    """Return the key of a row of the "events" channel: `[source, [], items]`.

    These rows share `PIECES`, so they are collected with the run's output. They read as empty rows
    numbered 0, which sort before all others.
    """
    return f"{id_}*!{last:016x}*0"


def read_events(record: KvRecord) -> tuple[int, str, list[Piece]]:
    """Like `read_pieces`, for a row of the "events" channel."""
    source, _, pieces = _fields_of(record.value)[:3]
    return int(record.key.rpartition("*!")[2].partition("*")[0], 16), source, _expanded(pieces)


def check_channel(channel: object) -> None:
    """Validate `channel=` of `run.pieces`. Raises `UsageError`."""
    if channel not in ("", "events"):
        raise UsageError(f"channel= must be 'events' or left out, not {channel!r:.60}")


def run_write(id_: str, run: RunRow) -> commands.Command:
    return commands.put(id_, stamped(run.encode()), ns=RUNS)


def step_write(id_: str, name: str, row: StepRow) -> commands.Command:
    return commands.put(step_key(id_, name), stamped(row.encode()), ns=STEPS)


def opening(id_: str, run: RunRow, at_ms: int) -> list[commands.Command]:
    """Return the writes that mark a run as open and due at `at_ms`."""
    return [run_write(id_, run), waking(id_, run, at_ms)]


def waking(id_: str, run: RunRow, at_ms: int = 0) -> commands.Command:
    """Return the write that wakes a run on its agent's host."""
    return commands.put(open_key(run.agent, id_), codec.dumps(at_ms), ns=OPEN_RUNS)


def batches(groups: list[list[commands.Command]]) -> list[list[commands.Command]]:
    """Pack groups of writes into at least one transaction, without splitting a group."""
    found: list[list[commands.Command]] = [[]]
    for group in groups:
        if len(found[-1]) + len(group) > WRITES_AT_ONCE:
            found.append([])
        found[-1] += group
    return found


def with_failed_undos(error: list[Any], failed: dict[str, str]) -> list[Any]:
    """Return a run's error with a message that names these steps as not undone."""
    text = error[1]
    for name, why in list(failed.items())[:NAMED_UNDOS_MAX]:
        text += f"; step {name!r} could not be undone: {why[:500]}"
    if len(failed) > NAMED_UNDOS_MAX:
        text += f"; nor could {len(failed) - NAMED_UNDOS_MAX} more steps"
    return [error[0], text, *error[2:]]


def without_failed_undos(error: list[Any], names: list[str]) -> list[Any]:
    """Reverse `with_failed_undos` for these steps."""
    starts = (error[1].rfind(f"; step {name!r} could not be undone: ") for name in names)
    return [error[0], error[1][: min((at for at in starts if at >= 0), default=None)], *error[2:]]


def check_name(name: object) -> str:
    """Validate the name of a step. Raises `UsageError`."""
    text = check_text(name, "the name of a step")
    if not 0 < len(text.encode()) <= NAME_BYTES_MAX or not text.isprintable() or text[0] == OWN:
        raise UsageError(
            f"invalid step name {text!r:.60}: use 1 to {NAME_BYTES_MAX} bytes of printable "
            f"characters, not starting with {OWN!r}"
        )
    return text
