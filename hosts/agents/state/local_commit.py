"""The fast path for the common case: a turn with only local writes.

It has the same effect as `commit.py`, in one pass over the writes. In any unusual case it does
nothing, and the caller takes the general path.
"""

from quorate.consistency.replica.local_writes import Update
from quorate.consistency.replica.states import REGISTER, RegisterState
from quorate.hosts.agents.state import deleted_values
from quorate.hosts.agents.state.buffer import TurnBuffer
from quorate.hosts.agents.state.progress import Progress


def apply_quickly(progress: Progress, buffer: TurnBuffer) -> Update | None:
    """Apply the turn's local updates to the replica, or return None without doing anything.

    Raises like `Progress.admit`, before the first update, if this host cannot accept all of them.
    """
    usage = progress.usage
    if (
        not buffer.durable
        or buffer.wait_for != 1
        or buffer.sessions
        or buffer.stamps
        or buffer.asked == "session"
        or not usage.known
        or not progress.holder.holds
    ):
        return None
    core = progress.keyspace
    replica = progress.plane.replica
    name = core.name
    read = replica.read
    prefix_bytes = len(progress.keys.prefix)
    used = usage.local + buffer.op_bytes
    updates = 1 + len(buffer.puts)
    prepare = replica.writer.prepare
    floors: dict[str, int] = {}
    for key, value in buffer.puts.items():
        floors[key] = core.floor(key)
        prepare(name, key, REGISTER, floors[key])
        if value is not None:
            used += len(key) - prefix_bytes + len(value)
        state = read(name, key)
        if state is not None:
            if type(state) is not RegisterState or len(state.entries) != 1:
                return None
            before = state.entries[0].value
            if before is not None:
                used -= len(key) - prefix_bytes + len(before)
    for key, draft in buffer.drafts.items():
        floors[key] = core.floor(key)
        prepare(name, key, draft.kind, floors[key])
        if draft.depends_on(read(name, key)):
            return None
        updates += len(draft.ops)
    # A turn that frees space may commit even while the state is over its quota.
    if used + usage.strong > usage.bytes_max and used > usage.local:
        return None
    turn_key = progress.turn_key()
    prepare(name, turn_key, REGISTER, 0)
    # Admit all updates first, because the replica cannot take one back.
    replica.admit(updates, buffer.local_bytes + 128)
    mark = progress.next_mark(used if used > 0 else 0)
    progress.is_writing = buffer.has_effect = True
    try:
        for key, value in buffer.puts.items():
            replica.put(name, key, value, floor=floors[key])
        for key, draft in buffer.drafts.items():
            for op, args in draft.ops:
                replica.operate(name, key, draft.kind, op, args, floor=floors[key])
        # The marker comes last in the log, so a host that has it has the whole turn.
        update = replica.put(name, turn_key, mark.encode())
        progress.applied(mark, update)
        if None in buffer.puts.values():
            deleted_values.on_applied(progress, buffer.puts.items())
    finally:
        progress.is_writing = False
    return update
