"""Decides which commands are charged to the space quota.

A program's data is always charged. Any other value is charged if it exceeds what it replaces by
more than `SMALL_BYTES`. Many small results add up, so they lose that allowance once half of the
reserve is used. The rows of a cancelled run are free, because it must end to be deleted.
"""

from collections.abc import Sequence
from typing import Any, Final, cast

from quorate.core.group.group import Group
from quorate.core.group.space_quota import SMALL_BYTES, is_internal
from quorate.core.machine import ops
from quorate.core.machine.jobs.job_commands import OUTBOX, Report
from quorate.core.machine.large_values import size_of
from quorate.core.machine.write_batch import AGENT_MESSAGES, STEPS, STORE_PREFIX, TOPICS
from quorate.hosts.runs.rows import MAIL, PIECES, RUNS, read_run

DATA_NAMESPACES: Final = (AGENT_MESSAGES, OUTBOX, STEPS, MAIL, PIECES)
"""The internal namespaces that grow with a program's data. The others keep work moving."""
RUN_ENDINGS: Final = ("~cancel", "~ending", "~position", "~undo")
"""How the journal rows begin that a run needs to end, after which it can be deleted."""
RUN_STATUS_BYTES: Final = 256
"""How much the row of a run may always grow, so that it can be cancelled."""
NEW_RUN: Final = (RUNS, "exists", "=", False)
"""The comparison that guards the start of a run, without its key."""


def adds_data(group: Group, command: Sequence[Any]) -> bool:
    """Return whether a valid command may store more of a program's data."""
    op = command[0]
    if op in (ops.ONCE, ops.WITH_UPLOADS):
        return adds_data(group, command[-1])
    if op == ops.TXN:
        steps = (*command[2], *command[3])
        # To replace an internal row, as for a dead letter, adds nothing.
        replaced = {step[1] for step in steps if step[0] == ops.DELETE and is_internal(step[1])}
        replaced |= {ns for ns, _, by, *_ in command[1] if by == "version" and ns == AGENT_MESSAGES}
        starts_run = any((ns, *condition) == NEW_RUN for ns, _, *condition in command[1])
        if starts_run and any(step[0] == ops.PUT for step in steps):
            return True
        return any(adds_data(group, step) and step[1] not in replaced for step in steps)
    if op == ops.AGENT_COMMIT:  # the turn has been charged for the growth of its state
        writes = () if type(command[3]) is bytes else command[3]  # their upload was charged
        rows = (write[:3] for write in writes if not _is_agent_state(write[0]))
        return any(_is_data(group, *row) for row in rows) or _has_large_value(command[4])
    if op in (ops.PUT, ops.PUT_STAMPED, ops.COMPARE_AND_SET):
        return _is_data(group, *command[1:4])
    if op in ops.KEY_WRITES and op not in (ops.DELETE, ops.DELETE_PREFIX, ops.EXTEND):
        return not is_internal(command[1])
    if op == ops.JOBS_EXCHANGE:
        return any(_grows_job(group, command[1], report) for report in command[3])
    if op in (ops.JOBS_DELIVER, ops.AGENT_UPDATE):  # they move or replace what is stored
        return False
    return op in (ops.JOBS_PUT, ops.PUT_CHUNK) or _has_large_value(command)


def _is_agent_state(namespace: str) -> bool:
    return namespace.startswith(STORE_PREFIX) and is_internal(namespace)


def _has_large_value(part: object) -> bool:
    if isinstance(part, list | tuple):
        return any(map(_has_large_value, cast("Sequence[object]", part)))
    return isinstance(part, bytes) and len(part) > SMALL_BYTES


def _grows_job(group: Group, queue: str, report: Report) -> bool:
    id_, token, _, result = report
    job = group.machine.jobs.get(queue, id_) if isinstance(result, bytes) else None
    if job is None or (job[0].status, job[0].token) != ("running", token):  # it will be ignored
        return False
    return len(result) > size_of(job[1]) + (0 if group.space.is_critical else SMALL_BYTES)


def _is_data(group: Group, namespace: str, key: str, value: bytes | None) -> bool:
    run_id, _, step = key.partition("*")
    if value is None or (namespace == STEPS and step.startswith(RUN_ENDINGS)):
        return False
    run = group.machine.kv_get(run_id, RUNS) if namespace in (RUNS, STEPS, PIECES) else None
    if run is not None and read_run(run.value).cancelled:
        return False
    is_message = namespace == TOPICS and key.startswith("m*")
    if is_message or namespace in DATA_NAMESPACES or not is_internal(namespace):
        return True
    stored = group.machine.kv_get(key, namespace)
    free_bytes = RUN_STATUS_BYTES if namespace == RUNS and group.space.is_critical else SMALL_BYTES
    return len(value) > free_bytes + (len(stored.value) if stored else 0)
