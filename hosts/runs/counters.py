"""Counts the messages and the steps of a run, without reading all of them for each new one.

A host remembers its last count of long runs. That is only a shortcut: without it, the rows are
read.
"""

from contextlib import suppress
from itertools import chain, takewhile
from typing import TYPE_CHECKING, Final
from weakref import WeakKeyDictionary

from quorate.core.errors import Compacted
from quorate.core.machine.write_batch import OPEN_RUNS
from quorate.hosts.runs.rows import MAIL, OWN, RECEIVED, RUNS, STEPS, RunRow, open_key

if TYPE_CHECKING:
    from quorate.core.group.group import Group
    from quorate.core.machine.machine import Machine
    from quorate.core.machine.records import Event

REMEMBERED_RUNS_MAX: Final = 10_000
REMEMBERED_STEPS_MIN: Final = 20
"""A shorter journal is counted each time."""

_messages: Final = WeakKeyDictionary["Group", dict[str, tuple[int, int]]]()
"""Run -> (the creation of its open row, its messages minus the version of that row)."""
_steps: Final = WeakKeyDictionary["Group", dict[str, tuple[int, int]]]()
"""Run -> (a revision, its steps at that revision)."""


def _remember[T](counts: dict[str, T], id_: str, count: T) -> None:
    if len(counts) >= REMEMBERED_RUNS_MAX:
        counts.clear()
    counts[id_] = count


def has_messages(group: Group, id_: str, run: RunRow, count: int) -> bool:
    """Return whether an open run has at least `count` messages in its present generation.

    Each message raises the version of the run's open row, so that version bounds their number.
    """
    machine = group.machine
    known = _messages.setdefault(group, {})
    listed = machine.kv_get(open_key(run.agent, id_), OPEN_RUNS)
    record = machine.kv_get(id_, RUNS)
    if listed is not None and record is not None:
        created, offset = known.get(id_, (record.create_revision, 0))
        if created == listed.create_revision and listed.version + offset < count:
            return False
    sent = sum(row.value != RECEIVED for row in machine.kv_rows(f"{id_}*", MAIL))
    if listed is not None:
        _remember(known, id_, (listed.create_revision, sent - listed.version))
    return sent >= count


def events_since(machine: Machine, revision: int, id_: str, most: int) -> list[Event] | None:
    """Return the changes of a run's journal after `revision`, from the history of the group.

    Returns None if that history is gone, or has more than `most` events of any kind.
    """
    if revision == machine.revision:
        return []
    if 0 < machine.revision - revision <= most:
        with suppress(Compacted):
            events, following = machine.read_events(revision + 1, most)
            if following > machine.revision:
                prefix = f"{id_}*"
                return [one for one in events if one.ns == STEPS and one.key.startswith(prefix)]
    return None


def count_steps(group: Group, id_: str) -> int:
    """Return the number of finished steps of a run."""
    machine = group.machine
    known = _steps.setdefault(group, {})
    prefix = f"{id_}*"
    revision, count = known.pop(id_, (0, 0))
    events = events_since(machine, revision, id_, count) if count else None
    if events is not None and all(event.kind == "kv.put" for event in events):
        count += sum(event.version == 1 and event.key[len(prefix)] != OWN for event in events)
    else:
        # The rows of waits and bookkeeping sort together, between the steps.
        before = takewhile(lambda row: row.key < prefix + OWN, machine.kv_rows(prefix, STEPS))
        after = machine.kv_rows(prefix, STEPS, start=prefix + chr(ord(OWN) + 1))
        count = sum(1 for _ in chain(before, after))
    if count >= REMEMBERED_STEPS_MIN:
        _remember(known, id_, (machine.revision, count))
    return count
