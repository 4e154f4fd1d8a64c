"""Takes, releases and observes locks and elections for a caller that renews its own lease.

These claims wait in the same queues as those of `host.lock` and `host.election`. No host keeps any
state for them, so each request can go to another host.
"""

from typing import TYPE_CHECKING, Annotated, Any, Final
lazy import asyncio

from msgspec import UNSET, Struct

from quorate.core.errors import Held, LeaseExpired, LockLost, OutcomeUnknown, Timeout, UsageError
from quorate.hosts.operations.call import Call
from quorate.hosts.operations.fields import LeaseId, Positive, Value
from quorate.hosts.operations.leases import lease_id
from quorate.hosts.operations.operation import Argument, Command, Operation, Transport
lazy from quorate.core.coordination.background_release import is_withdrawn
lazy from quorate.core.coordination.claims import HOLDER_BYTES_MAX
lazy from quorate.core.coordination.elections import leader_of
lazy from quorate.core.coordination.holders import holding, in_words
lazy from quorate.core.group.wait_queue import ClaimId
lazy from quorate.core.machine import argument_checks, commands, locks, results
lazy from quorate.core.machine.records import LockRecord
lazy from quorate.core.system.clock import countdown
lazy from quorate.core.values import codec
lazy from quorate.hosts.node.disk_space import compaction
lazy from quorate.hosts.operations.idempotency import unless_finished
lazy from quorate.hosts.settings.roles import demand

if TYPE_CHECKING:
    from quorate.core.group.wait_queue import Kind
    from quorate.core.machine.commands import Command as LogCommand
    from quorate.core.machine.records import ElectionRecord

SECTION = "Keys, names and locks"
LOCK, ELECTION = "/v1/locks/{name+}", "/v1/elections/{name+}"
WAIT_S: Final = 60
MARK: Final = b"http"
"""Starts the random part of an owner, so that a release here spares the claims of Python's locks,
whose holders would not learn of it."""
NO_COMMAND: Final[dict[Transport, str]] = {
    "command": "`quorate lock` holds a lock for a command. `locks` and `elections` list holders."
}


class OneClaim(Struct):
    name: Annotated[str, "The name, which may contain slashes"]


class Acquire(OneClaim):
    lease: Annotated[LeaseId, "The lease whose end releases the claim"]
    holder: Annotated[str, "The name that others see"] = "http"
    wait: Annotated[bool, "Wait in the queue if another caller holds it"] = True


class Campaign(Acquire):
    value: Annotated[Value, "What observers see while the caller leads, such as an address"] = None


class Release(OneClaim):
    lease: Annotated[LeaseId, "The lease of the claim"]
    token: Annotated[Positive | None, "Only the grant with this token"] = None


class Granted(Struct):
    name: str
    token: int


class ClaimReleased(Struct):
    released: bool


class Holding(Granted):
    holders: list[str]
    value: Value = UNSET


def _lease(call: Call, kind: Kind, request: Acquire | Release) -> int:
    """Return the request's lease, if the caller's role may use that lease and that name."""
    argument_checks.name(request.name)
    if kind == "election":
        argument_checks.election(request.name)
    if (kind, request.name) == ("lock", compaction.LOCK):
        demand("operate", call.role, f"the lock {compaction.LOCK!r}")
    return lease_id(call, request.lease)


async def _take(call: Call, kind: Kind, request: Acquire, value: bytes = b"") -> Granted:
    group, name, lease = call.group, request.name, _lease(call, kind, request)
    argument_checks.text("holder", request.holder, HOLDER_BYTES_MAX)
    left = countdown(group.clock, call.timeout)
    scope = f"{kind}\0{name}\0{lease}"
    chance = MARK + group.rng.randbytes(locks.CHANCE_BYTES - len(MARK))
    owner = locks.owner_of(chance, 1, group.clock.wall(), request.holder)
    if call.request_id is not None:  # All attempts of one request share a place in the queue.
        owner = await group.once.first(f"owner\0{scope}", call.request_id, owner, left())
    claim = ClaimId(kind, name, lease, owner)
    if kind == "lock":
        command = commands.lock_acquire(name, lease, owner, wait=request.wait)
    else:
        command = commands.election_campaign(name, lease, value, owner, wait=request.wait)
    place = -1
    try:
        applied = await group.once.propose(scope, command, len(value), left(), call.request_id)
        _, token, place = results.raise_for(applied[2], f"{kind} {name!r}")
        if place >= 0:
            token = await _wait_granted(call, claim, left())
    except BaseException as error:
        # A claim with a request ID stays, because another attempt may already have got its token.
        may_be_queued = place >= 0 or getattr(error, "outcome", "") != "not_applied"
        if may_be_queued and call.request_id is None:
            release = call.host.leases.undoing.soon(_release_command(claim))
            if isinstance(error, OutcomeUnknown) and await is_withdrawn(release):
                raise Timeout(str(error)) from None
        raise
    if place < 0:
        raise Held(_held_text(call, claim))
    if call.request_id is None and not call.is_connected():  # Nobody could learn of this grant.
        call.host.leases.undoing.soon(_release_command(claim))
    return Granted(name, token)


async def _wait_granted(call: Call, claim: ClaimId, timeout_s: float) -> int:
    group = call.group
    what = f"{claim.kind} {claim.name!r}"
    try:
        async with asyncio.timeout(timeout_s):
            token = await group.wait_granted(claim, None)
            if token is None:  # A host whose disk is full gets results before it applies them.
                await group.read_point("linearizable", timeout_s)
                token = await group.wait_granted(claim, None)
    except TimeoutError:
        text = f"{_held_text(call, claim)}, and was not granted within {call.timeout:.3g} s"
        raise OutcomeUnknown(text, request_id=call.request_id or "") from None
    if group.machine.lease(claim.lease) is None:
        raise LeaseExpired(f"{what}: the lease expired or was revoked")
    if token is None:
        raise LockLost(f"{what}: the claim of this request has been released")
    return token


def _held_text(call: Call, claim: ClaimId) -> str:
    record = getattr(call.group.machine, claim.kind)(claim.name)
    return f"{claim.kind} {claim.name!r} is {in_words(list(holding(record).values()))}"


def _release_command(claim: ClaimId, token: int = 0) -> LogCommand:
    if claim.kind == "lock":
        return commands.lock_release(*claim[1:], token=token)
    return commands.election_resign(*claim[1:], term=token)


async def _release(call: Call, kind: Kind, request: Release) -> ClaimReleased:
    group, name, lease = call.group, request.name, _lease(call, kind, request)

    async def remove_claims(timeout: float) -> bool:
        record = await _read(call, kind, name)
        if record is None:
            return False
        behind = record.waiters if isinstance(record, LockRecord) else record.candidates
        line = [(record.lease, record.owner), *(() if request.token else behind)]
        owners = [claimant[1] for claimant in line if claimant[0] == lease]
        if not all(locks.chance_of(owner).startswith(MARK) for owner in owners):
            raise UsageError(f"{kind} {name!r} was not taken over HTTP: revoke its lease instead")
        is_released = False
        for owner in reversed(owners):  # The waiters go first, or each would be granted in turn.
            command = _release_command(ClaimId(kind, name, lease, owner), request.token or 0)
            _, _, answer = await group.propose(command, len(owner), timeout)
            if answer != results.NOT_HOLDER:
                is_released = bool(results.raise_for(answer, f"{kind} {name!r}"))
        return is_released

    scope = f"release\0{kind}\0{name}\0{lease}"
    return ClaimReleased(await unless_finished(call, scope, remove_claims))


async def _read(call: Call, kind: Kind, name: str) -> LockRecord | ElectionRecord | None:
    argument_checks.name(name)
    machine = await call.group.read_point("linearizable", call.timeout)
    return getattr(machine, kind)(name)


async def current(call: Call, kind: Kind, name: str) -> Holding:
    """Describe a lock or an election after a linearizable read."""
    return holding_of(kind, name, await _read(call, kind, name))


def holding_of(kind: Kind, name: str, record: Any) -> Holding:
    """Describe the record of a lock or an election, which is None if nobody holds it."""
    holders = list(holding(record).values())
    value = leader_of(name, record).value if kind == "election" else UNSET
    return Holding(name, holders[0].token if holders else 0, [one.name for one in holders], value)


@Operation(
    "locks.acquire",
    f"POST {LOCK}",
    python="Host.lock",
    command=Command(
        "lock",
        "name",
        Argument("argv", nargs="+", metavar="COMMAND", help="the command, after --"),
        Argument("--ttl", type=float, metavar="SECONDS", help="the lease's TTL (default: 10)"),
        "--no-wait:wait",
        about="run a command while holding a lock; --timeout limits the wait, and may be inf",
    ),
    timeout_s=WAIT_S,
)
async def acquire(call: Call, request: Acquire) -> Granted:
    """Take a lock under a lease, and get its fencing token.

    The request [waits in the queue](locks.md#over-http) until its deadline. Returns 409 if the lock
    is held and `wait` is false, and 410 if the lease has ended.
    """
    return await _take(call, "lock", request)


@Operation("locks.release", f"DELETE {LOCK}", python="Host.lock", missing=NO_COMMAND)
async def release(call: Call, request: Release) -> ClaimReleased:
    """Release a lock.

    Without `token`, this removes every claim of the lease on the lock, also those that wait.
    `released` says whether there was a claim to remove.
    """
    return await _release(call, "lock", request)


@Operation(
    "locks.get",
    f"GET {LOCK}",
    python="Host.lock",
    missing=NO_COMMAND,
    http="streams:observe_lock",
    events={"holder": Holding},
)
async def get_lock(call: Call, request: OneClaim) -> Holding:
    """Get the holders and the token of a lock.

    The token of a free lock is 0. With `Accept: text/event-stream`, the response is a `holder`
    event now and after each change.
    """
    return await current(call, "lock", request.name)


@Operation(
    "elections.campaign",
    f"POST {ELECTION}",
    python="Host.election",
    missing=NO_COMMAND,
    timeout_s=WAIT_S,
)
async def campaign(call: Call, request: Campaign) -> Granted:
    """Become the leader of an election under a lease.

    The request waits like `locks.acquire`. The fencing token is the leader's term.
    """
    value = b"" if request.value is None else codec.encode_value(request.value)
    return await _take(call, "election", request, value)


@Operation("elections.resign", f"DELETE {ELECTION}", python="Host.election", missing=NO_COMMAND)
async def resign(call: Call, request: Release) -> ClaimReleased:
    """Resign from an election.

    The parameters and the response are those of `locks.release`.
    """
    return await _release(call, "election", request)


@Operation(
    "elections.get",
    f"GET {ELECTION}",
    python="Host.election",
    missing=NO_COMMAND,
    http="streams:observe_election",
    events={"holder": Holding},
)
async def get_election(call: Call, request: OneClaim) -> Holding:
    """Get the leader of an election, with its token and value.

    The response and the events are those of `locks.get`.
    """
    return await current(call, "election", request.name)
