"""Leases that the caller renews, with which a program owns locks, names and agents over HTTP.

Unlike a lease from `host.leases.grant`, such a lease is not renewed by the host.
"""

import re
from collections.abc import Container
from typing import TYPE_CHECKING, Annotated, Any, Final

from msgspec import UNSET, Struct, UnsetType

from quorate.core.errors import LimitExceeded, NotFound, UsageError
from quorate.hosts.operations.call import Call
from quorate.hosts.operations.fields import LeaseId, Seconds
from quorate.hosts.operations.operation import Command, Operation
lazy from quorate.core.coordination.leases import THING, TTL_MIN_S
lazy from quorate.core.machine import commands, results
lazy from quorate.hosts.agents.directory.hosts import NAMESPACE, PREFIX, read_row
lazy from quorate.hosts.settings.roles import demand

if TYPE_CHECKING:
    from quorate.hosts.node.host import Host
    from quorate.hosts.settings.roles import Role

SECTION = "Keys, names and locks"
TTL_MAX_S: Final = 7 * 24 * 3600
COMMAND_BYTES: Final = 32


class Grant(Struct):
    ttl: Annotated[Seconds, "Seconds after the last renewal at which the lease expires"]


class OneLease(Struct):
    lease: Annotated[LeaseId, "The lease ID"]


class Lease(Struct):
    lease: LeaseId
    ttl: float | UnsetType = UNSET


class Revoked(Struct):
    revoked: LeaseId


def check_leases(role: Role, host: Host, leases: Container[int]) -> None:
    """Raise `Forbidden` if an application tries to change the lease of a host's agents."""
    if role == "application":
        for record in host.runtime.group.machine.kv_rows(PREFIX, NAMESPACE):
            if (row := read_row(record.value)) and row.lease and row.lease in leases:
                demand("operate", role, "changing the lease of a host")


def lease_id(call: Call, text: str) -> int:
    """Parse the ID of a lease that the caller's role may change."""
    if not re.fullmatch("[0-9]{1,19}", text):
        raise UsageError(f"lease {text!r:.60}: expected an ID returned by POST /v1/leases")
    check_leases(call.role, call.host, [int(text)])
    return int(text)


async def propose(call: Call, scope: str, command: commands.Command) -> list[Any]:
    """Propose a command and return its result. The call's request ID applies within `scope`."""
    group = call.group
    done = await group.once.propose(scope, command, COMMAND_BYTES, call.timeout, call.request_id)
    return done[2]


@Operation(
    "leases.grant",
    "POST /v1/leases",
    python="Leases.grant",
    client="group.propose",
    command=Command("lease grant", about="create a lease and print its ID", show="{lease}"),
    statuses=(201,),
)
async def grant(call: Call, request: Grant) -> Lease:
    """Grant a lease with which a client can own locks, names, keys and agents.

    The caller must renew the lease within every `ttl` seconds. The `ttl` is at most one week.
    """
    if request.ttl > TTL_MAX_S:
        raise LimitExceeded("ttl must be at most one week")
    if request.ttl < TTL_MIN_S:
        raise UsageError(f"ttl must be at least {TTL_MIN_S} seconds, not {request.ttl}")
    command = commands.lease_grant(int(request.ttl * 1000), call.group.new_id())
    result = results.raise_for(await propose(call, THING, command), "lease")
    return Lease(str(result[1]), result[2] / 1000)  # a repeat may have asked for another TTL


@Operation(
    "leases.keep",
    "POST /v1/leases/{lease}/keepalive",
    python="Leases.keep",
    client="leases.renew",
    command=Command("lease keep", show="lease {lease} is renewed"),
    audited=False,
)
async def keep(call: Call, request: OneLease) -> Lease:
    """Renew a lease.

    This restarts its TTL. Returns 404 if the lease has ended.
    """
    lease = lease_id(call, request.lease)
    if not await call.host.leases.keep(lease, call.timeout):
        raise NotFound(f"lease {lease} is gone")
    return Lease(str(lease))


@Operation(
    "leases.revoke",
    "DELETE /v1/leases/{lease}",
    python="Leases.revoke",
    client="group.propose",
    command=Command("lease revoke", show="lease {revoked} is revoked"),
)
async def revoke(call: Call, request: OneLease) -> Revoked:
    """Revoke a lease and end what it owns.

    An agent stops once it has lost its last owner, unless its `on_orphan` says otherwise. A lock
    passes on when its holder has stopped, or when the lease would have expired.
    """
    lease = lease_id(call, request.lease)
    command = commands.lease_revoke(lease, by_holder=False)
    result = await propose(call, f"{THING}\0{lease}", command)
    results.raise_for(result, f"lease {lease}")
    return Revoked(str(lease))
