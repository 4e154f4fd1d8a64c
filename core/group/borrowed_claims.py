"""Checks the claims that an ask has brought to its turn, which the holder may release any time.

A release does not wait for asks: their turns may outlast a timeout, or need the lock themselves. If
any is unfinished, the release has a request ID, so the group records its result for at least an
hour. A claim whose recorded release was clean no longer fences anything.
"""

from typing import TYPE_CHECKING, Final, Protocol

from quorate.core.group.idempotency import key_of
from quorate.core.machine import results
from quorate.core.system.fence import ENDED, Fence, Grant, current_fence

if TYPE_CHECKING:
    from quorate.core.machine.machine import Machine

SCOPE: Final = "released"


class GroupReader(Protocol):
    """The part of `Group` that this module uses."""

    @property
    def machine(self) -> Machine: ...
    def group_id(self) -> str: ...
    async def read_point(self, level: str, timeout: float | None) -> Machine: ...


def release_key(claim: bytes) -> bytes:
    """Return the request key of a claim's record."""
    return key_of(SCOPE, claim.hex())


def was_released(machine: Machine, claim: bytes) -> bool:
    """Return whether the group has recorded a release of the claim, and it was not lost before."""
    answer = machine.request_answer(release_key(claim))
    return answer is not None and is_clean(answer)


def is_clean(answer: results.Result) -> bool:
    """Return whether the result of a release shows that the claim was held, and not revoked."""
    return not results.is_failed(answer) and not answer[2:]


def end_released(fence: Fence, machine: Machine) -> bool:
    """End the borrowed grants that were released, and return whether a refused fence has any."""
    borrowed = [grant for grant in fence.grants if grant.is_borrowed]
    for grant in borrowed:
        if grant.state == "held" and was_released(machine, grant.claim):
            grant.end("")
    return any(grant.state == "released" for grant in borrowed)


def borrowed_fence() -> Fence | None:
    """Return the part of the current fence that an ask has brought."""
    fence = current_fence.get()
    grants = fence and tuple(grant for grant in fence.grants if grant.is_borrowed)
    return Fence(grants) if grants else None


async def check_claims(
    group: GroupReader, fence: Fence | None, level: str, timeout: float | None
) -> None:
    """Raise `LockLost` unless the claims of a fence are held, or were released, in this state.

    Args:
        group: The group whose state decides.
        fence: The fence, or None.
        level: `"local"` accepts this host's state if that has the claims. It may lack a new grant,
            so a refusal is always linearizable.
        timeout: Seconds to wait for the cluster.
    """
    if fence is None or (fence := fence.current(group)) is None:
        return
    if fence.lost:
        raise fence.error()
    if level == "local" and all(_is_valid(group.machine, grant) for grant in fence.grants):
        return
    machine = await group.read_point("linearizable", timeout)
    for grant in fence.grants:
        if not _is_valid(machine, grant):
            grant.lose(ENDED)
            raise Fence((grant,)).error()


def _is_valid(machine: Machine, grant: Grant) -> bool:
    if grant.state in ("releasing", "released"):  # this process has let go of it itself
        return True
    return machine.holds_claims(grant.claim) or was_released(machine, grant.claim)
