"""Verifies a host's files in the background, and stops the host if one is damaged.

A damaged host keeps serving its intact keys while the cluster needs it for a majority. It reports
its damage before it asks the others for theirs, so two damaged hosts never count on each other.
"""

import asyncio
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, cast

from quorate.core.errors import CorruptStorage, QuorateError
from quorate.core.machine import ops
from quorate.core.machine.machine import Machine
from quorate.core.storage.lmdb_engine import LmdbEngine
from quorate.core.storage.pages import WHOLE_FILE
from quorate.core.system.tasks import start_task
from quorate.hosts.node.datadir.folder import completion
from quorate.hosts.node.health.collect import HealthCollector
from quorate.hosts.node.health.stop_check import is_caught_up
from quorate.hosts.node.membership.members import Members
from quorate.hosts.node.runtime.runtime import Runtime

CHECK_EVERY_S: Final = 1.0
REST_MIN_S: Final = 10.0
REST_RATIO: Final = 100
"""After a verification, the next one waits this many times its duration."""
TIMEOUT_S: Final = 5.0


async def monitor_damage(runtime: Runtime, survey: HealthCollector, members: Members) -> None:
    """Verify the files and act on damage, until the task is cancelled or the host has failed."""
    state = runtime.folder.state
    submitter = runtime.group.submitter
    submitter.check = partial(_read_keys, state.machine)
    verifier = start_task(runtime.loop, _verify_files(runtime), name="verify files")
    try:
        while runtime.group.broken is None:
            # A snapshot replaces the engine.
            submitter.damage = cast(LmdbEngine, state.store.engine).store.damage
            if error := runtime.disk.damage():
                with suppress(QuorateError):  # the next check tries again
                    await _stop_unless_needed(runtime, survey, members, error)
            await asyncio.sleep(CHECK_EVERY_S)
    finally:
        verifier.cancel()
        await asyncio.wait([verifier])


def _read_keys(machine: Machine, command: Sequence[Any]) -> None:
    """Raise `CorruptStorage` for a command on a damaged key, which would stop the host."""
    op = command[0]
    if op in (ops.ONCE, ops.WITH_UPLOADS):
        _read_keys(machine, command[-1])
    elif op == ops.TXN:
        for step in (*((ops.GET, *compared) for compared in command[1]), *command[2], *command[3]):
            _read_keys(machine, step)
    elif op == ops.DELETE_PREFIX:
        deque(machine.kv_rows(command[2], command[1]), maxlen=0)
    elif op in (*ops.KEY_WRITES, ops.PUT_STAMPED, ops.GET):
        machine.kv_get(command[2], command[1])


async def _verify_files(runtime: Runtime) -> None:
    now = runtime.clock.monotonic
    due_at = now() + REST_MIN_S
    while True:
        began = now()
        # A file cannot reuse its free pages while it is verified, so it may grow.
        is_due = began >= due_at and not runtime.reserve.is_near
        for file in runtime.disk.files().values():
            if (is_due or not file.store.is_verified) and not file.is_copying:
                with suppress(QuorateError):  # the file records its damage
                    await completion(partial(file.copy_to, None))
        if is_due:
            due_at = now() + max(REST_MIN_S, REST_RATIO * (now() - began))
        await asyncio.sleep(CHECK_EVERY_S)


async def _stop_unless_needed(
    runtime: Runtime, survey: HealthCollector, members: Members, error: CorruptStorage
) -> None:
    if any(WHOLE_FILE in file.store.damage for file in runtime.disk.files().values()):
        runtime.on_fatal(error)  # no key is known to be intact
        return
    runtime.host_log.tell("problem", str(error), "error", same=str(error))
    findings = await survey.find(TIMEOUT_S, details=False)
    intact = [voter for voter in findings.voters if is_caught_up(findings, voter)]
    if 2 * len(intact) > len(findings.voters):
        runtime.on_fatal(error)
        return
    # Without a leader, the others may only be missing because this host has just started.
    runtime.disk.may_serve_damaged |= findings.leader is not None
    if intact and runtime.group.leads:  # a damaged leader cannot send snapshots
        await members.transfer(intact[0], TIMEOUT_S)
