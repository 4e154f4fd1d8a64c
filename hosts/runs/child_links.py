"""The rows that link a run to its child runs, and to the jobs and messages that it sent once.

A link is a row of the parent's journal. It is written in the transaction that starts or retries the
child, so a child without a link does not exist. No I/O.
"""

from collections.abc import Iterator
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from quorate.core.machine import commands
from quorate.core.values import codec
from quorate.hosts.agents.model.argument_digests import INCOMPLETE, TIMES, differ, digests_in
from quorate.hosts.agents.model.named_tuples import from_fields
from quorate.hosts.agents.model.transactions import same_revision
from quorate.hosts.runs.rows import (
    CONTINUE,
    LINK,
    RUNS,
    STEPS,
    UNDO,
    StepRow,
    open_run,
    opening,
    read_run,
    step_key,
    step_write,
    steps_under,
)

if TYPE_CHECKING:
    from quorate.core.machine.machine import Machine
    from quorate.core.machine.records import KvRecord

DESCRIBED_CHILD_RUNS_MAX: Final = 100
TELL: Final = "tell"
VALUE_READ: Final = "read"
LISTING: Final = "list"
"""The values of `Link.kind` whose calls have no row, or no effect."""


class Link(NamedTuple):
    """One call of a run that must take effect once."""

    step: str
    """The step that made the call."""
    content: str
    """The recipient, a space, and a digest of the arguments."""
    retries: int
    """`RunRow.retries` of the parent, when it last made the call."""
    failures: int = 0
    """How many attempts of the step had failed by then."""
    at_ms: int = 0
    child: str = ""
    """The ID of the child run; empty for a job or a message."""
    agent: str = ""
    identity: int = 0
    """A digest of what determines the child's ID."""
    detached: bool = False
    awaited: bool = False
    """Whether the step waits for the child, instead of only starting it."""
    delay_s: float = 0.0
    generation: int = 0
    """`RunRow.generation` of the parent."""
    moved_to: str = ""
    """The position of the call that took the link over after `retry()`, if it is another one."""
    path: list[int] | None = None
    """Where a body made the call: see `Lineage.path` in `replay/tasks.py`."""
    independent: bool = False
    """With `detached`: a later attempt that awaits the run retries it if it has failed."""
    cancelled_ms: int = 0
    """When the parent cancelled the child, or 0."""
    started: str = ""
    """The ID of the unrelated run that an ask has started."""
    place: list[Any] | None = None
    """Only for a body's plain call: see `call_matcher.HistoryPoint`."""
    arguments: dict[int, int] | None = None
    """Only for a body's call: see `argument_digests.py`."""
    told_at: list[Any] | None = None
    """Like `place`, for a body's `exactly_once` tell, which has no row of its own either."""

    @property
    def kind(self) -> str:
        """For a body's call other than a child run, the word with which its stored name begins."""
        return self.step.partition("#")[0].partition(" ")[0] if self.place or self.told_at else ""

    def matches(self, content: str, *, is_replay: bool = False) -> bool:
        """Return whether a call is this one, apart from fields that a deploy has changed.

        Only a replay may have other times. After `retry()`, they can be a correction.
        """
        if content == self.content:
            return True
        present = digests_in(content)
        if self.arguments is None or present is None or INCOMPLETE in present:
            return False
        is_alike = recipient_of(content) == recipient_of(self.content)
        has_same_times = is_replay or self.arguments.get(TIMES) == present.get(TIMES)
        return is_alike and has_same_times and not differ(self.arguments, present)

    def row(self) -> StepRow:
        """Return the link as a row of the journal."""
        plain = self._replace(content=str(self.content))
        return StepRow(0, self.at_ms, 0, "", codec.encode_value(list(plain)))


def recipient_of(content: str) -> str:
    """Return the first part of a `Link.content`."""
    return content.rpartition(" ")[0]


def link_of(row: StepRow | None) -> Link | None:
    """Decode the row of a link."""
    return None if row is None else from_fields(Link, codec.decode_value(row.value))


def link_write(parent: str, name: str, link: Link) -> commands.Command:
    """Return the write that stores a link."""
    return step_write(parent, LINK + name, link.row())


def is_current_child(machine: Machine, parent: KvRecord, child: KvRecord) -> bool:
    """Return whether a child has been open since the present journal of its parent began."""
    if child.create_revision < parent.create_revision:  # of an earlier run with the parent's ID
        return False
    is_continuing = machine.kv_get(step_key(parent.key, CONTINUE), STEPS) is not None
    return child.mod_revision > read_run(parent.value).continued_revision and not is_continuing


def links_of(machine: Machine, id_: str) -> Iterator[tuple[str, Link]]:
    """Yield the name and the link of each child of a run."""
    for name, row in steps_under(machine, id_, LINK):
        if (link := link_of(row)) and link.child:
            yield name, link


def described_children(machine: Machine, id_: str) -> list[str]:
    """Return the IDs of the children that the description of a run lists."""
    links = islice(links_of(machine, id_), DESCRIBED_CHILD_RUNS_MAX)
    return list(dict.fromkeys(link.child for _, link in links))  # calls may share a request ID


def open_children(machine: Machine, id_: str) -> dict[str, Link]:
    """Return the links of the unfinished children that a failure of the run cancels, by name."""
    return {name: link for name, link in links_of(machine, id_) if is_open(machine, link)}


def is_open(machine: Machine, link: Link) -> bool:
    """Return whether the child is attached and has not ended. The child of an undo must go on."""
    is_attached = not link.detached and not link.step.startswith(UNDO)
    return is_attached and open_run(machine, link.child) is not None


def cancellation(
    machine: Machine, parent: str, name: str, link: Link, now_ms: int
) -> tuple[commands.Command, int] | None:
    """Return the command that cancels a child and its size, or None if there is nothing to do."""
    record = machine.kv_get(link.child, RUNS)
    if record is None or not is_open(machine, link) or (run := read_run(record.value)).cancelled:
        return None
    writes = opening(link.child, run._replace(cancelled=True), 0)
    writes.append(link_write(parent, name, link._replace(cancelled_ms=now_ms)))
    return commands.txn([same_revision(record, RUNS)], writes), len(record.value) + 2000
