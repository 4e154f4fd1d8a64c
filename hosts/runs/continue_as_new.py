"""Replaces the journal of a run by an empty one, for `continue_as_new`.

The row `~continue` is the decision. Whichever host finds it deletes the other rows, and then swaps
the run's arguments and deletes that row in one transaction.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from quorate.core.machine import commands
from quorate.hosts.runs.child_links import open_children
from quorate.hosts.runs.output import speaker_prefix
from quorate.hosts.runs.retention import journal_row_deletion
from quorate.hosts.runs.rows import (
    CONTINUE,
    LINK,
    MAIL,
    PIECES,
    RECEIVED,
    RUNS,
    STEPS,
    batches,
    read_pieces,
    read_step,
    stamped,
    step_key,
)

if TYPE_CHECKING:
    from quorate.core.machine.machine import Machine
    from quorate.hosts.runs.journal import Journal

REMEMBERED_MESSAGES_MAX: Final = 1000
"""The number of request ids of messages to earlier generations that are still recognised."""


async def start_next_generation(machine: Machine, journal: Journal) -> None:
    """Carry out the recorded `continue_as_new`.

    Raises:
        Fenced: The agent has left this host.
    """
    id_ = journal.id
    key = step_key(journal.id, CONTINUE)
    decision = machine.kv_get(key, STEPS)
    if decision is None:
        return
    # These transactions are not fenced: this comparison keeps them out of the next generation.
    guard = commands.compare(key, "create", "=", decision.create_revision, ns=STEPS)
    while (now := machine.kv_get(key, STEPS)) and now.create_revision == decision.create_revision:
        run = journal.run
        record = machine.kv_get(id_, RUNS)
        assert record is not None
        *earlier, last = batches(list(_deletions(machine, id_, run.generation)))
        for writes in earlier:
            if not await journal.transact([guard], writes, 0):
                break
        else:
            run = run._replace(
                body=journal.steps[CONTINUE].value,
                generation=run.generation + 1,
                changed_ms=journal.now_ms(),
                continued_revision=decision.create_revision,
                suspended="",
                predates_links=False,
            )
            data = stamped(run.encode())
            same = commands.compare(id_, "version", "=", record.version, ns=RUNS)
            last += [commands.put(id_, data, ns=RUNS), commands.delete(key, STEPS)]
            await journal.transact([guard, same], last, len(data))


def _deletions(machine: Machine, id_: str, generation: int) -> Iterator[list[commands.Command]]:
    prefix = f"{id_}*"
    kept = {prefix + CONTINUE, *(prefix + LINK + name for name in open_children(machine, id_))}
    for record in machine.kv_rows(prefix, STEPS):
        if record.key in kept:
            continue
        row = read_step(record.value)
        writes = journal_row_deletion(machine, record)
        if row is not None and row.mail.startswith(f"{prefix}="):  # sent with a request id
            writes.append(commands.put(row.mail, RECEIVED, ns=MAIL))
        elif row is not None and row.mail:
            writes.append(commands.delete(row.mail, MAIL))
        yield writes
    old = [row for row in machine.kv_rows(prefix, MAIL) if row.value == RECEIVED]
    for record in sorted(old, key=lambda row: row.mod_revision)[:-REMEMBERED_MESSAGES_MAX]:
        yield [commands.delete(record.key, MAIL)]
    # Slow readers still find the items of the generation that ends. The last row holds the cursor.
    for record in list(machine.kv_rows(prefix, PIECES))[:-1]:
        speaker = read_pieces(record)[1]
        if generation and not speaker.startswith(speaker_prefix(generation)):
            yield [commands.delete(record.key, PIECES)]
