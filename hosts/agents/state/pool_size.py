"""The size that the group records for a pool, against which its members check each call.

A call through a pool's handle carries the size by which it chose its member. The size is that of
the pool's start options, until its own agent records another one in its state.
"""

from functools import lru_cache
from typing import Final

from quorate.core.errors import UsageError
from quorate.core.machine.agents.agent_commands import agent_commit
from quorate.core.machine.commands import Command
from quorate.core.machine.machine import Machine
from quorate.core.machine.records import AgentRecord
from quorate.core.machine.timestamped_records import read_stamped
from quorate.core.overload_errors import NOT_STARTED, OverloadTimeout
from quorate.core.values import codec
from quorate.hosts.agents.model.classes import BUILT_IN
from quorate.hosts.agents.model.start_spec import spec_of
from quorate.hosts.agents.state.keys import NAMESPACE, SIZE, Keys, scope_of

CHANGING: Final = 0
"""The size of a pool while a new definition is checked and applied. No call matches it."""
IS_CHANGING: Final = "_quorate_pool_is_changing"
"""An attribute of the refusal of a call during that time. It travels with the error."""
RETRY_AFTER_S: Final = 0.05


def recorded_size(machine: Machine, pool: AgentRecord) -> int | None:
    """Return the size of a pool, or None for a supervisor."""
    row = machine.kv_get(_key(pool), NAMESPACE)
    if row is None or (value := read_stamped(row.value)[1]) is None:
        return _first_size(pool.spec)
    return codec.decode_value(value)


def record_size(pool: AgentRecord, epoch: int, size: int) -> Command:
    """Return the write of a size. It fails unless `epoch` is that of the pool's agent."""
    return agent_commit(pool.name, epoch, [[NAMESPACE, _key(pool), codec.encode_value(size), 0]])


def check_call(machine: Machine, member: str, size: int) -> None:
    """Raise `UsageError` if the member's pool has another size, or `Timeout` while it changes."""
    pool = machine.agent(member.rpartition("/")[0])
    if pool is None or pool.kind != BUILT_IN:
        return
    recorded = recorded_size(machine, pool)
    if recorded == CHANGING:
        refusal = OverloadTimeout(
            f"agent {member!r} did not take the call: its pool is being redefined",
            retry_after=RETRY_AFTER_S,
        )
        vars(refusal)[NOT_STARTED] = True
        vars(refusal)[IS_CHANGING] = True
        raise refusal
    if recorded is not None and recorded != size:
        raise wrong_size(pool.name, recorded, size)


def wrong_size(pool: str, size: int, expected: int) -> UsageError:
    """Return the error of a handle that expects another size."""
    return UsageError(
        f"the pool {pool!r} has {size} members, not {expected}: pass size={size}, or resize it "
        'with agents.start(..., on_conflict="replace")'
    )


@lru_cache(maxsize=64)
def _first_size(spec: bytes) -> int | None:
    return spec_of(spec).args.get("size")


def _key(pool: AgentRecord) -> str:
    return Keys(pool.name, scope_of(pool.name, pool.life, kept=False)).prefix + SIZE
