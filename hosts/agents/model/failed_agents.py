"""Decides when a call or pending work may restart an agent that is marked as failed.

Only an agent whose activation kept raising has a pause, which is stored among the crash records so
that it outlives the host. Every other failed agent waits for an operator or its supervisor.

The restarted agent is *on trial* until an activation succeeds, which deletes the pause. Meanwhile
its callers soon get `StartFailed`, and a single failure starts the next pause.
"""

from typing import TYPE_CHECKING, Final

from quorate.core.calls.retry import backoff_s
from quorate.core.errors import StartFailed
from quorate.core.machine import commands
from quorate.hosts.agents.model.crashes import CRASHES, GIVEN_UP, CrashRecord, read_record

if TYPE_CHECKING:
    from quorate.core.group.group import Group
    from quorate.core.machine.records import AgentRecord, KvRecord

PAUSE_FIRST_S: Final = 2.0
PAUSE_MAX_S: Final = 60.0
PAUSE_PREFIX: Final = "pause "
TRIAL_WAIT_S: Final = 2.0
"""How long calls wait for an agent that is on trial."""
REMEDY: Final = "fix the cause, then restart it with its state: agents.restart(name)"


def pause_key(life: int) -> str:
    """Return the key of an incarnation's pause: its end is `at_ms`, and its number `crashes`."""
    return f"{PAUSE_PREFIX}{life}"


def last_pause(group: Group, record: AgentRecord) -> KvRecord | None:
    """Return the agent's last pause, unless it was activated since."""
    return group.machine.kv_get(pause_key(record.life), CRASHES)


def still_failed(name: str) -> StartFailed:
    """Return the error of a call that waits no longer for an agent on trial."""
    return StartFailed(f"agent {name!r} has failed, and has not restarted yet: see `describe`")


def next_pause(
    group: Group, record: AgentRecord, *, is_supervised: bool = False
) -> commands.Command:
    """Return the write that starts a pause, which is twice as long as the last one.

    A supervisor's child has the longest pause, so that its supervisor's policy comes first.
    """
    row = last_pause(group, record)
    count = read_record(row.value).crashes + 1 if row else 1
    pause_s = PAUSE_MAX_S if is_supervised else backoff_s(count, PAUSE_FIRST_S, PAUSE_MAX_S)
    end_ms = group.time.now_ms() + int(1000 * pause_s)
    pause = CrashRecord(record.name, record.life, end_ms, count)
    return commands.put_stamped(pause_key(record.life), pause.encode(), 0, CRASHES)


def end_pause(life: int) -> commands.Command:
    """Return the write that deletes an incarnation's pause."""
    return commands.delete(pause_key(life), CRASHES)


def check_pause_over(group: Group, record: AgentRecord) -> None:
    """Raise `StartFailed`, unless this failed agent may be restarted now."""
    row = last_pause(group, record)
    crashed = group.machine.kv_get(GIVEN_UP, CRASHES)
    # An earlier release leaves an old pause behind when it quarantines the agent after a failover.
    if row is None or (crashed and row.mod_revision < min(crashed.mod_revision, record.epoch)):
        raise StartFailed(f"agent {record.name!r} is marked as failed: see `describe`, {REMEDY}")
    if (left_ms := read_record(row.value).at_ms - group.time.now_ms()) > 0:
        raise StartFailed(
            f"agent {record.name!r} is marked as failed, because its activation kept failing: see "
            f"`agents.describe(name)` for the error; a call in {left_ms / 1000:.1f} s or later "
            "restarts it with its state, and `agents.restart(name)` does so at once"
        )
