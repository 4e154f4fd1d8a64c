"""Reports a start that returns an earlier run with its ID, although the arguments differ."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from quorate.core import codec
from quorate.core.errors import Unavailable
from quorate.core.machine import commands, results
from quorate.hosts.agents.runs.rows import (
    OVER,
    RUNS,
    STEPS,
    WARNING,
    RunRow,
    StepRow,
    read_run,
    stamped,
    step_key,
)
from quorate.hosts.model.envelope import decode_call
from quorate.hosts.user_code.value_validation import loaded

if TYPE_CHECKING:
    from quorate.core.machine.machine import Machine
    from quorate.hosts.model.context import AgentContext


def has_other_arguments(machine: Machine, run: RunRow, body: bytes) -> bool:
    """Return whether a run is known to have been started with other arguments than `body`."""
    if run.generation or not body or (stored := loaded(machine, run.body)) in (b"", body):
        return False
    calls = sorted(map(decode_call, (stored, body)), key=lambda call: len(call[0]))
    (args, kwargs), (more_args, fewer_kwargs) = calls
    # One call may pass by position what the other passes by name.
    moved = [kwargs.pop(name) for name in list(kwargs) if name not in fewer_kwargs]
    return ([*args, *moved], kwargs) != (list(more_args), fewer_kwargs)


async def warn_of_other_arguments(
    context: AgentContext, id_: str, body: bytes, timeout: float | None
) -> None:
    """Log a repeated start that has other arguments, and set the warning of its run."""
    group, key = context.group, step_key(id_, WARNING)
    record = group.machine.kv_get(id_, RUNS)
    if record is None or not has_other_arguments(group.machine, read_run(record.value), body):
        return
    warning = (
        "its ID was used again with other arguments, so that call got this run instead of starting "
        "a new one: make each request_id unique"
    )
    context.on_problem(f"run {id_!r}: {warning}")
    row = StepRow(0, group.time.now_ms(), 0, "", codec.encode_value(warning))
    with suppress(Unavailable):  # the start itself has succeeded
        while (record := group.machine.kv_get(id_, RUNS)) and not group.machine.kv_get(key, STEPS):
            writes = [commands.put(key, stamped(row.encode()), ns=STEPS)]
            if (run := read_run(record.value)).status in OVER:
                # A concurrent deletion would otherwise leave the warning behind.
                writes.append(commands.put(id_, stamped(run.encode()), ns=RUNS))
            same = commands.compare(id_, "mod", "=", record.mod_revision, ns=RUNS)
            command = commands.txn([same], writes)
            _, _, answer = await group.propose(command, len(record.value) + 1000, timeout)
            results.raise_for(answer, f"run {id_!r}")
