"""Rate limits and circuit breakers. The operations mirror `host.limit` and `host.breaker`."""

from typing import Annotated, Any, Literal

from msgspec import Struct

from quorate.hosts.operations.call import Call
from quorate.hosts.operations.fields import PageRequest
from quorate.hosts.operations.formatting import tables
from quorate.hosts.operations.idempotency import unless_finished
from quorate.hosts.operations.operation import Command, Operation
from quorate.hosts.operations.pagination import Page, first_of
lazy from quorate.core.coordination.guards import listing

SECTION = "Keys, names and locks"


def _list_command(kind: str) -> Command:
    def show(body: Any, args: object) -> str:
        return tables.things(body[f"{kind}s"], f"no {kind}s") + tables.more(body["after"])

    return Command(f"{kind} list", show=show)


class RateLimit(Struct):
    name: str
    state: Literal["available", "used_up", "unknown"]
    amount: float | None
    per: float
    reserved: Annotated[float, "The amount that processes have used or set aside in this window"]
    waiting: Annotated[int, "The number of processes that wait for their turn"]


class RateLimits(Page):
    limits: list[RateLimit]


@Operation(
    "limits.list",
    "GET /v1/limits",
    command=_list_command("limit"),
    missing={"python": "This is a diagnostic. `request` lists them."},
    response=RateLimits,
    waits=False,
)
async def list_limits(call: Call, request: PageRequest) -> dict[str, Any]:
    """List rate limits with their options and their current use.

    The list is this host's copy, which may be stale.
    """
    group = call.group
    limits = listing.limits(group.machine, request.after, group.time.now_ms())
    return first_of("limits", limits, request.limit)


class CircuitBreaker(Struct):
    name: str
    state: Literal["closed", "open", "half_open", "unknown"]
    failures: Annotated[int, "The number of consecutive failures that open it"]
    rest: float
    consecutive_failures: int
    probe_in_s: float | None
    last_error: str | None


class CircuitBreakers(Page):
    breakers: list[CircuitBreaker]


@Operation(
    "breakers.list",
    "GET /v1/breakers",
    command=_list_command("breaker"),
    missing={"python": "`request` lists them. `Breaker.state` inspects a breaker by its name."},
    response=CircuitBreakers,
    waits=False,
)
async def list_breakers(call: Call, request: PageRequest) -> dict[str, Any]:
    """List circuit breakers with their options and their state.

    The list is this host's copy, which may be stale.
    """
    group = call.group
    breakers = listing.breakers(group.machine, request.after, group.time.now_ms())
    return first_of("breakers", breakers, request.limit)


class OneGuard(Struct):
    name: Annotated[str, "The name of the limit or breaker"]


class DeletedGuard(Struct):
    deleted: bool


def _show(body: Any, args: object) -> str:
    return "deleted" if body["deleted"] else "it does not exist"


@Operation(
    "limits.delete",
    "DELETE /v1/limits/{name}",
    python="Limit.delete",
    command=Command("limit delete", show=_show),
)
async def delete_limit(call: Call, request: OneGuard) -> DeletedGuard:
    """Delete a rate limit with its options and its recorded use.

    A process that has passed options for this name creates the limit again at its next use.
    """
    delete = call.host.limit(request.name).delete
    return DeletedGuard(await unless_finished(call, f"limit.delete\0{request.name}", delete))


@Operation(
    "breakers.delete",
    "DELETE /v1/breakers/{name}",
    python="Breaker.delete",
    command=Command("breaker delete", show=_show),
)
async def delete_breaker(call: Call, request: OneGuard) -> DeletedGuard:
    """Delete a circuit breaker with its options and its state.

    This closes the breaker. A process that has passed options for this name creates it again at its
    next use.
    """
    delete = call.host.breaker(request.name).delete
    return DeletedGuard(await unless_finished(call, f"breaker.delete\0{request.name}", delete))
