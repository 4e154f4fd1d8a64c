"""The partition policies of agents, and the choice of a stand-in.

policy           on the side without a majority
pause_minority   no turn starts; callers get `Partitioned`
degraded         answers from the state it has, marked as degraded; writes nothing
split_brain      continues with eventual and CRDT state, marked as degraded; makes no strong
                 writes; both sides are merged after the partition, and a report records it
"""

import hashlib
from collections.abc import Iterable


def stand_in(name: str, bound_to: str, reached: Iterable[str]) -> str | None:
    """Choose the one host on the minority side that answers for an agent, or None.

    `reached` lists the hosts on that side that can run the agent. The choice is the agent's own
    host if possible, and otherwise one that all of them compute identically.
    """
    able = set(reached)
    if bound_to in able:
        return bound_to
    return max(able, key=lambda host: _weight(name, host), default=None)


def _weight(name: str, host: str) -> bytes:
    return hashlib.blake2b(f"{name}\0{host}".encode(), digest_size=8).digest()
