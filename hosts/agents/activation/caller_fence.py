"""Fences a turn with the locks that the sender of its ask holds.

The turn borrows the caller's claims. They are checked before its method starts, and by the cluster
with each of its strong writes and with its commit. Its own asks pass them on.

Invariants:

- Such a turn commits alone, so its refusal fails no other turn.
- The borrowed claims end with the turn, so they fence nothing that the agent does later.
- A host has applied a holder's grant before it starts that holder's turn. From then on it refuses
  the asks of earlier holders on entry, also if the agent's commits never reach the cluster.
"""

from collections.abc import Generator
from contextlib import contextmanager
from typing import Final

from quorate.core.machine.claim_checks import split_claims
from quorate.core.system.fence import LOST, Grant, GroupIdentity, add_grant, remove_grant
from quorate.hosts.agents.model.message import LEAVES_ASKS, Message

LEFT_ASKS: Final = "_quorate_left_asks"
"""The attribute of an error that stands for the flag `LEAVES_ASKS` of a reply."""


@contextmanager
def borrowing(group: GroupIdentity, message: Message, claims: bytes) -> Generator[None]:
    """Fence the turn of an ask with the claims that it carries."""
    grants: list[Grant] = []
    for claim, what in split_claims(claims) or [(LOST, "lock")]:
        grant = Grant(claim, f"the caller's {what}", group, is_borrowed=True)
        if claim == LOST:
            grant.lose("the caller has reported that")
        grants.append(grant)
        add_grant(grant)
    try:
        yield
    finally:
        for grant in grants:
            grant.state = "released"
            remove_grant(grant)
            if grant.asks:
                message.flags |= LEAVES_ASKS
