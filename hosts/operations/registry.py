"""The current holders of names, locks and elections."""

from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal

from msgspec import UNSET, Struct, UnsetType

from quorate.core.errors import NotFound, QuorateError
from quorate.hosts.operations.call import Call
from quorate.hosts.operations.fields import (
    LIST_ITEMS_MAX,
    After,
    Count,
    LeaseId,
    Limit,
    Time,
    Value,
)
from quorate.hosts.operations.formatting import tables
from quorate.hosts.operations.leases import propose
from quorate.hosts.operations.operation import Argument, Command, Operation
from quorate.hosts.operations.pagination import Page, first_of
lazy from quorate.core.coordination.holders import holding
lazy from quorate.core.coordination.name_registry import SCOPE
lazy from quorate.core.machine import commands, records, results
lazy from quorate.core.machine.argument_checks import SHARDS_PREFIX
lazy from quorate.core.machine.locks import ANY, decode_owner
lazy from quorate.core.values import codec

if TYPE_CHECKING:
    from quorate.core.coordination import name_registry
    from quorate.core.machine.records import Claimant, ElectionRecord, LockRecord

SECTION = "Keys, names and locks"
CLAIMANTS_MAX: Final = 20
"""The number of holders, and of waiters, that are described for one lock or election."""

Prefix = Annotated[str, "Only names that start with this"]


def _list_command(name: str, empty: str, *options: str) -> Command:
    """Return the command `name`, which prints the rows in the response's field of that name."""

    def show(body: Any, args: object) -> str:
        # An owner is opaque, and `holders` has its name.
        rows = [{key: row[key] for key in row if key != "owner"} for row in body[name]]
        return tables.things(rows, empty) + tables.more(body.get("more") and rows[-1]["name"])

    after = Argument("--after", metavar="NAME", help="only names after this one")
    return Command(name, "prefix?", *options, after, "--limit", show=show)


# --- Names ----------------------------------------------------------------------------------------


class ListNames(Struct):
    prefix: Prefix = ""
    pattern: Annotated[
        str | None, "Only names that match; * matches any string, ? any character"
    ] = None
    after: After = ""
    limit: Limit = LIST_ITEMS_MAX


class Name(Struct):
    name: str
    value: Value
    meta: Value
    epoch: int
    lease: LeaseId | None


class Names(Page):
    names: list[Name]


def _name(found: name_registry.Name) -> dict[str, Any]:
    return {
        "name": found.name,
        "value": found.value,
        "meta": found.meta,
        "epoch": found.epoch,
        "lease": str(found.lease) if found.lease else None,
    }


@Operation(
    "names.list",
    "GET /v1/names",
    python="Registry.list",
    client="group.read",
    command=_list_command("names", "no names", "--pattern"),
    response=Names,
)
async def list_names(call: Call, request: ListNames) -> dict[str, Any]:
    """List registered names.

    Each name comes with its value, metadata, epoch and lease.
    """
    rows: list[dict[str, Any]] = []
    wanted = request.limit + 1
    async for found in call.host.registry.list(
        request.pattern, prefix=request.prefix, after=request.after, limit=wanted
    ):
        rows.append(_name(found))
        if len(rows) == wanted:
            break
    return first_of("names", rows, request.limit)


class OneName(Struct):
    name: Annotated[str, "The name, which may contain slashes"]


@Operation(
    "names.get",
    "GET /v1/names/{name+}",
    python="Registry.whereis",
    client="group.read",
    command=Command("whereis"),
    response=Name,
    waits=False,
)
async def get_name(call: Call, request: OneName) -> dict[str, Any]:
    """Get the registration of a name.

    Returns 404 if the name is not registered.
    """
    found = await call.host.registry.whereis(request.name)
    if found is None:
        raise NotFound(f"no name {request.name!r} is registered")
    return _name(found)


class Register(OneName):
    value: Annotated[Value, "The value, such as an address"]
    lease: Annotated[LeaseId, "The lease that ends the registration, or 0 for a permanent one"]
    meta: Annotated[Value, "Metadata"] = None
    on_conflict: Annotated[
        Literal["fail", "use_existing", "replace"], "What to do if the name is taken"
    ] = "fail"


@Operation(
    "names.register",
    "PUT /v1/names/{name+}",
    python="Registry.register",
    client="group.propose",
    command=Command("register", show="{name} is registered with epoch {epoch}"),
    response=Name,
)
async def register(call: Call, request: Register) -> dict[str, Any]:
    """Register a name under a lease.

    Returns 409 if the name is taken, and 410 if the lease has ended.
    """
    binding = await call.host.registry.register(
        request.name,
        request.value,
        request.meta,
        on_conflict=request.on_conflict,
        lease=int(request.lease),
        **call.change,
    )
    return _name(binding)


class Unregister(OneName):
    epoch: Annotated[Count, "Only the registration with this epoch"] = 0


class Unregistered(Struct):
    removed: bool


@Operation(
    "names.unregister",
    "DELETE /v1/names/{name+}",
    python="Registry.unregister",
    client="group.propose",
    command=Command("unregister", show="{name} is not registered now"),
)
async def unregister(call: Call, request: Unregister) -> Unregistered:
    """Unregister a name.

    `removed` says whether it was registered.
    """
    # `Registry.unregister` would stop this host from keeping the name, unlike any other host.
    command = commands.name_unregister(request.name, request.epoch)
    answer = await propose(call, SCOPE + request.name, command)
    return Unregistered(results.raise_for(answer, f"unregister {request.name!r}")[1] > 0)


# --- Locks and elections --------------------------------------------------------------------------


class ListClaims(Struct):
    prefix: Prefix = ""
    after: After = ""
    limit: Limit = LIST_ITEMS_MAX
    claimants: Annotated[bool, "Also describe the first holders and waiters"] = False


class ClaimantDetails(Struct):
    name: str
    holds: bool
    since: Annotated[Time | None, "When it asked, by its own clock"]
    slots: Annotated[int | None, "How many holders it allows; null for a reader"]
    lease: LeaseId
    ttl: Annotated[float | None, "The TTL of the lease"]


class Claim(Struct, kw_only=True):
    name: str
    owner: Value
    lease: LeaseId
    holders: list[str]
    claimants: list[ClaimantDetails] | UnsetType = UNSET


def _decoded(data: bytes) -> object:
    """Decode an owner or a value, or return its bytes if it is not an encoded value."""
    with suppress(QuorateError):
        return codec.decode_value(data)
    return data


def _holders(record: LockRecord | ElectionRecord) -> list[str]:
    return [one.name for one in holding(record).values()]


def _claimants(
    call: Call, request: ListClaims, record: LockRecord | ElectionRecord
) -> dict[str, Any]:
    """Return the field `claimants`, if it was requested."""
    if not request.claimants:
        return {}

    def described(one: Claimant, *, holds: bool) -> dict[str, Any]:
        slots, since, name = decode_owner(one.owner)
        lease = call.group.machine.lease(one.lease)
        return {
            "name": name,
            "holds": holds,
            "since": since or None,
            "slots": None if slots == ANY else slots,
            "lease": str(one.lease),
            "ttl": None if lease is None else lease.ttl_ms / 1000,
        }

    behind = record.waiters if isinstance(record, records.LockRecord) else record.candidates
    line, held = [records.Claimant(record.lease, record.owner, b""), *behind], len(holding(record))
    return {
        "claimants": [described(one, holds=True) for one in line[:held][:CLAIMANTS_MAX]]
        + [described(one, holds=False) for one in line[held:][:CLAIMANTS_MAX]]
    }


class Lock(Claim):
    token: int
    waiting: int


class Locks(Page):
    locks: list[Lock]


def _lock(lock: LockRecord) -> dict[str, Any]:
    holders = _holders(lock)
    return {
        "name": lock.name,
        "token": lock.token,
        "owner": _decoded(lock.owner),
        "lease": str(lock.lease),
        "waiting": 1 + len(lock.waiters) - len(holders),
        "holders": holders,
    }


@Operation(
    "locks.list",
    "GET /v1/locks",
    command=_list_command("locks", "no lock is held"),
    missing={"python": "`request` lists them. `Lock.holders` inspects a lock by its name."},
    response=Locks,
)
async def list_locks(call: Call, request: ListClaims) -> dict[str, Any]:
    """List held locks with their fencing tokens.

    The list is this host's copy, which may be stale. `claimants` adds up to 20 holders and 20
    waiters of each lock.
    """
    found = call.group.machine.locks(request.prefix, after=request.after, limit=request.limit + 1)
    rows = (_lock(one) | _claimants(call, request, one) for one in found)
    return first_of("locks", rows, request.limit)


class Election(Claim):
    term: int
    value: Value
    candidates: int


class Elections(Page):
    elections: list[Election]


def _election(election: ElectionRecord) -> dict[str, Any]:
    return {
        "name": election.name,
        "term": election.term,
        "value": _decoded(election.value) if election.value else None,
        "owner": _decoded(election.owner),
        "lease": str(election.lease),
        "candidates": len(election.candidates),
        "holders": _holders(election),
    }


@Operation(
    "elections.list",
    "GET /v1/elections",
    command=_list_command("elections", "no elections"),
    missing={"python": "`request` lists them. `Election.leader` inspects an election by its name."},
    response=Elections,
)
async def list_elections(call: Call, request: ListClaims) -> dict[str, Any]:
    """List elections and their leaders.

    These are the elections of applications, not those of Raft, singletons or shards. The list is
    this host's copy, which may be stale.
    """
    read = partial(call.group.machine.elections, limit=request.limit + 1)
    found = [one for one in read(request.prefix, after=request.after) if one.name < SHARDS_PREFIX]
    found += read(request.prefix, after=max(request.after, f"{SHARDS_PREFIX}\U0010ffff"))
    rows = (_election(one) | _claimants(call, request, one) for one in found)
    return first_of("elections", rows, request.limit)
