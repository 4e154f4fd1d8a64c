"""Makes a write conditional on a lock or an election that its request names, with a token.

The token identifies the holder's claim. The write then carries that claim as its fence, like a
write in the block of a Python lock, and the state machine checks it (`core/system/fence.py`).
"""

from collections.abc import Mapping
from contextlib import AbstractContextManager, nullcontext
from typing import Annotated, Any, Final

from msgspec import Struct

from quorate.core.errors import UsageError
from quorate.hosts.operations.call import Call
from quorate.hosts.operations.fields import QUERY, Positive
from quorate.hosts.operations.operation import Argument
lazy from quorate.core.coordination.holders import holding
lazy from quorate.core.machine import argument_checks, locks
lazy from quorate.core.machine.claim_checks import encode_claim
lazy from quorate.core.machine.machine import Machine
lazy from quorate.core.system.fence import (
    LOST,
    Fence,
    Grant,
    current_fence,
    fenced_by,
    without_holds,
)

FENCE_ARGUMENTS: Final = (
    ("--if-lock:lock", "--if-election:election"),
    Argument("--if-token:token", metavar="N"),
)


class Fenced(Struct, kw_only=True):
    lock: Annotated[str | None, "Only while this lock is held with the given token", QUERY] = None
    election: Annotated[
        str | None, "Only while this election's leader has the given token", QUERY
    ] = None
    token: Annotated[Positive | None, "The fencing token of the lock or election", QUERY] = None


async def fence_of(
    call: Call, request: Fenced, options: Mapping[str, Any] = frozendict()
) -> AbstractContextManager[object]:
    """Return a context in which writes raise `LockLost` unless the request's token is current.

    `options` are those of a write to a store or a topic, which decide its level.
    """
    if request.lock is None and request.election is None and request.token is None:
        return nullcontext()
    if request.token is None or (request.lock is None) == (request.election is None):
        raise UsageError("a fenced write needs a token, and either a lock or an election")
    if options.get("consistency") not in (None, "strong"):
        raise UsageError("only a strong write can have a token, because the cluster checks it")
    kind, query = ("election", Machine.election) if request.lock is None else ("lock", Machine.lock)
    name = request.lock or request.election or ""
    group = call.group
    argument_checks.name(name)
    with without_holds():
        outer = current_fence.get()
    if outer and outer.current(group):
        # A client would take a refusal for the loss of its own lock.
        raise UsageError(f"this write is fenced by its block, so it cannot also name a {kind}")
    grant = Grant(LOST, f"{kind} {name!r} with token {request.token}", group)
    # A stale match is harmless, because the state machine decides. A stale mismatch is not.
    for level in ("local", "linearizable"):
        record = await group.read(level, call.timeout, query, name)
        if record is not None and holding(record)[record.owner].token == request.token:
            if locks.decode_owner(record.owner)[0] > 1:
                raise UsageError(f"lock {name!r} is shared, so a token does not name one holder")
            grant.claim = encode_claim(kind, name, record.lease, record.owner)
            break
    else:  # The write is still attempted, because a repeated request must get its first result.
        grant.lose("that is not its holder's token")
    return fenced_by(Fence((grant,)))
