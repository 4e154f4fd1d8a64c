"""The hosts that run agents: their load, labels and capacity, and draining them."""

from collections.abc import Callable
from typing import Annotated, Any

from msgspec import Meta, Struct

from quorate.core.errors import NotFound, UsageError
from quorate.hosts.operations.call import Call
from quorate.hosts.operations.fields import BODY, Amount, Empty, LeaseId
from quorate.hosts.operations.formatting import agent_tables as tables
from quorate.hosts.operations.operation import Argument, Command, Operation
from quorate.hosts.settings.default_timeouts import DRAIN_TIMEOUT_S
lazy from quorate.hosts.settings.config import check_labels

SECTION = "Agents"
HOST = "/v1/hosts/{id}"

Labels = Annotated[dict[str, str], Meta(title="Labels")]
Amounts = Annotated[dict[str, Amount], Meta(title="Amounts")]


class OneHost(Struct):
    id: Annotated[str, "The host ID"]


class Host(Struct):
    id: str
    lease: LeaseId
    labels: Labels
    capacity: Amounts
    reserved: dict[str, float]
    classes: dict[str, int]
    agents: int
    draining: bool
    reachable: bool
    cpu: float | None
    memory: float | None
    lag_s: float | None
    process_mb: float | None
    load_age_s: float | None
    rtt_s: float | None
    weight: float | None


class Hosts(Struct):
    hosts: list[Host]


def _hosts(call: Call) -> list[dict[str, Any]]:
    return [{**row, "lease": str(row["lease"])} for row in call.host.agents.hosts()]


@Operation(
    "hosts.list",
    "GET /v1/hosts",
    python="Agents.hosts",
    command=Command(
        "hosts list",
        about="list the hosts that run agents, with their load and capacity",
        show=lambda body, _: tables.hosts(body["hosts"]),
    ),
    tag="agents",
    response=Hosts,
    waits=False,
)
async def list_hosts(call: Call, request: Empty) -> dict[str, Any]:
    """List the hosts that run agents.

    Each has its labels, capacity, reservations, classes and load.
    """
    return {"hosts": _hosts(call)}


@Operation(
    "hosts.get",
    f"GET {HOST}",
    python="Agents.hosts",
    command=Command("hosts get"),
    tag="agents",
    response=Host,
    waits=False,
)
async def get(call: Call, request: OneHost) -> dict[str, Any]:
    """Get one host that runs agents.

    Returns 404 if no host with this ID runs agents.
    """
    for row in _hosts(call):
        if row["id"] == request.id:
            return row
    raise NotFound(f"no host {request.id!r} runs agents")


class Drain(OneHost):
    undo: bool = False


class Drained(Struct):
    host: str
    moved: int
    draining: bool


@Operation(
    "hosts.drain",
    f"POST {HOST}/drain",
    python="Agents.drain",
    timeout_s=DRAIN_TIMEOUT_S,
    command=(
        Command("hosts drain", "id", show="{id} is drained: {moved} agents moved"),
        Command(
            "hosts undrain",
            "id",
            about="allow agents to be placed on a host again",
            prepare=lambda _: {"undo": True},  # Also for `host undrain`, which has no defaults.
            show="{id} accepts agents again",
        ),
    ),
    tag="agents",
)
async def drain(call: Call, request: Drain) -> Drained:
    """Move all agents off a host and stop placing agents there.

    The drain outlasts restarts, until a request with `"undo": true`. Returns 504 if some agents
    could not be moved in time.
    """
    if request.undo:
        await call.host.agents.undrain(request.id, timeout=call.timeout)
        return Drained(request.id, moved=0, draining=False)
    moved = await call.host.agents.drain(request.id, timeout=call.timeout)
    return Drained(request.id, moved, draining=True)


# --- Labels and capacity --------------------------------------------------------------------------


def _pairs(words: list[str], convert: Callable[[str], object]) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for word in words:
        name, equals, text = word.partition("=")
        if not (name and equals):
            raise UsageError(f"invalid argument {word!r}: expected name=value")
        try:
            found[name] = convert(text)
        except ValueError as error:
            raise UsageError(f"{word!r}: {text!r} is not a number") from error
    return found


def _setting_command(name: str, convert: Callable[[str], object]) -> Command:
    return Command(
        f"hosts {name}",
        "id",
        Argument("pairs*", metavar="NAME=VALUE"),
        prepare=lambda args: {name: _pairs(args.pairs, convert)},
        show=lambda body, args: tables.pairs(body[name]) or f"{args.id} has no {name}",
    )


class SetLabels(OneHost):
    labels: Annotated[Labels | None, BODY] = None


class LabelsSet(Struct):
    labels: Labels


@Operation(
    "hosts.set_labels",
    f"PUT {HOST}/labels",
    python="Agents.set_labels",
    command=_setting_command("labels", str),
    tag="agents",
)
async def set_labels(call: Call, request: SetLabels) -> LabelsSet:
    """Set the labels of a host.

    The body replaces all labels, and overrides the host's own setting until a reset.
    """
    labels = request.labels or {}
    check_labels(call.host.settings, labels)
    await call.host.agents.set_labels(labels, request.id, timeout=call.timeout)
    return LabelsSet(labels)


class SetCapacity(OneHost):
    capacity: Annotated[Amounts | None, BODY] = None


class CapacitySet(Struct):
    capacity: Amounts


@Operation(
    "hosts.set_capacity",
    f"PUT {HOST}/capacity",
    python="Agents.set_capacity",
    command=_setting_command("capacity", float),
    tag="agents",
)
async def set_capacity(call: Call, request: SetCapacity) -> CapacitySet:
    """Set the resource capacity of a host.

    The body replaces all amounts, and overrides the host's own setting until a reset.
    """
    capacity = request.capacity or {}
    await call.host.agents.set_capacity(capacity, request.id, timeout=call.timeout)
    return CapacitySet(capacity)


@Operation(
    "hosts.reset",
    f"POST {HOST}/reset",
    python="Agents.reset_host",
    command=Command("hosts reset", "id", show="{id} uses its own labels and capacity again"),
    tag="agents",
)
async def reset(call: Call, request: OneHost) -> OneHost:
    """Return to the labels and capacity in the host's own settings.

    This deletes the overrides that the cluster has stored for the host.
    """
    await call.host.agents.reset_host(request.id, timeout=call.timeout)
    return request
