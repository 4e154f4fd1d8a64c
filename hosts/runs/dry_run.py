"""Replays a run against given code without doing any work, for `quorate run check`."""

import asyncio
from contextlib import nullcontext
from functools import partial
from typing import TYPE_CHECKING

from quorate.core.system.tasks import shield
from quorate.hosts.runs.replay.body import Body
from quorate.hosts.runs.rows import CONTINUE, RunRow, StepRow
from quorate.hosts.user_code.value_validation import loaded

if TYPE_CHECKING:
    from quorate.core.machine.machine import Machine
    from quorate.hosts.agents.model.classes import AgentClass


async def dry_run(
    cls: AgentClass,
    agent: object,
    id_: str,
    run: RunRow,
    steps: dict[str, StepRow],
    machine: Machine,
) -> tuple[str, str]:
    """Replay the body on the running loop. No step is executed and nothing is written.

    Args:
        cls: The class to check.
        agent: The instance on which the method is called.
        id_: The id of the run.
        run: Its row.
        steps: Its journal, by name.
        machine: Has the large values of the rows.

    Returns:
        Why the run would be suspended, or "" if it would go on; and its warning, or "".
    """
    if run.cancelled or run.error is not None:
        return "", ""  # it is undone from the journal, whatever the code is
    if CONTINUE in steps:
        run = run._replace(body=steps[CONTINUE].value)
        steps = {}
    body = Body(
        cls, id_, run, steps, asyncio.get_running_loop().time, None, partial(loaded, machine)
    )
    body.record_plain_calls(None)
    try:
        return (await shield(body.start(agent, nullcontext()))).mismatch, body.warning
    finally:
        body.discard()
