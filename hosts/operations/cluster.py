"""This host's view of the Raft group, its counters, and the connectivity between hosts."""

import json
from typing import TYPE_CHECKING, Annotated, Any, Final
lazy import asyncio

from msgspec import Meta, Struct

from quorate.core.errors import QuorateError
from quorate.hosts.operations.call import Call
from quorate.hosts.operations.fields import Empty, Object
from quorate.hosts.operations.formatting import tables
from quorate.hosts.operations.operation import Command, Operation, Transport
lazy from quorate.core.values import codec
lazy from quorate.hosts.node.datadir.backup_records import NAMESPACE, PAUSED_KEY
lazy from quorate.hosts.node.health.collect import REACHABILITY
lazy from quorate.hosts.node.health.overview import overview_of
lazy from quorate.hosts.node.membership.client_redirect import ADMIN_NAMESPACE
lazy from quorate.hosts.operations.stored_failures import stored_failures

if TYPE_CHECKING:
    from quorate.hosts.node.host import Host

SECTION = "Host and cluster"
ASK_MAX_S: Final = 1.0
"""How long another host may take to report its connectivity."""


class Member(Struct):
    id: str
    address: str
    role: str
    leader: bool
    connected: bool
    match_index: int | None
    lag: int | None
    rtt_ms: float | None
    admin: str | None
    version: Annotated[str | None, "The member's release, once it has connected to this host"]
    command_version_supported: int | None


class Cluster(Struct):
    host: str
    cluster: str
    state: str
    address: str
    role: str
    folder: str
    digest: str
    leader: str | None
    leader_admin: str | None
    admin_address: str | None
    failure: str | None
    waits_for: str | None
    stalled: str | None
    leaving: Annotated[str | None, "The phase of this host's stop or removal"]
    group: str | None
    ready: bool
    in_service: bool
    catching_up: bool
    storage_full: bool
    disk_hangs: bool
    term: int
    commit_index: int
    applied_index: int
    last_index: int
    revision: int
    version: Annotated[str, "The release of this host"]
    command_version: Annotated[int, "The command version that the cluster uses"]
    upgrade_waits_for: Annotated[str | None, "What to do before the cluster uses a newer one"]
    certificates: Object | None
    members: list[Member]


def admin_address_of(host: Host, host_id: str) -> str | None:
    """Return the address of the admin API that the host `host_id` has published, if any."""
    row = host.runtime.group.machine.kv_get(host_id, ADMIN_NAMESPACE)
    return None if row is None else str(codec.decode_value(row.value))


def status_of(host: Host) -> dict[str, Any]:
    """Return the host's status with each member's lag, which only the leader knows."""
    found = host.status()
    for member in found["members"]:
        match = member.get("match_index")
        member["lag"] = None if match is None else max(0, found["last_index"] - match)
    return found


def view_of(host: Host) -> dict[str, Any]:
    """Return `status_of(host)` with the admin addresses of the leader and of each member."""
    found = status_of(host)
    leader = found.get("leader")
    found["leader_admin"] = admin_address_of(host, leader) if leader else None
    for member in found["members"]:
        member["admin"] = admin_address_of(host, member["id"])
    return found


@Operation(
    "cluster.status",
    "GET /v1/cluster",
    python="Host.status",
    command=Command(
        "status",
        about=(
            "show the members and the leader, and which hosts are down, lagging, full or "
            "partitioned"
        ),
        run="health:status",
    ),
    response=Cluster,
    waits=False,
)
async def status(call: Call, request: Empty) -> dict[str, Any]:
    """Get the members, roles, leader, term, log indices and lag.

    This is the queried host's own view. Only the leader knows the `lag` of the members.
    """
    return view_of(call.host)


class Finalized(Struct):
    command_version: int


@Operation(
    "cluster.finalize_upgrade",
    "POST /v1/upgrade:finalize",
    python="Host.finalize_upgrade",
    command=Command("upgrade finalize", run="upgrade:finalize"),
)
async def finalize_upgrade(call: Call, request: Empty) -> Finalized:
    """Switch to this release's command version, after which no host can be rolled back.

    This ends an [upgrade](../guide/upgrades.md). Returns 503 until every member runs this release
    and has connected to this host.
    """
    return Finalized(await call.host.finalize_upgrade(timeout=call.timeout))


@Operation(
    "cluster.resume",
    "POST /v1/cluster:resume",
    python="Host.resume",
    command=Command("resume", show=lambda body, _: "the cluster is running"),
)
async def resume(call: Call, request: Empty) -> Empty:
    """Start the pending work of a cluster that was restored with `--paused`.

    This does nothing if the cluster is not paused.
    """
    await call.host.kv.namespace(NAMESPACE, reserved=True).delete(PAUSED_KEY, timeout=call.timeout)
    return Empty()


class Link(Struct):
    connected: bool
    inbound: bool
    address: str | None
    problem: str | None
    rtt_ms: float | None
    rtt_age_s: float | None
    acknowledged_s: float | None
    last_heard_s: float | None


@Operation(
    "cluster.reachability",
    "GET /v1/cluster/reachability",
    missing={"python": "This is a diagnostic. Programs use `host.partition.status()`."},
    command=Command(
        "reachability",
        about="show connectivity and round-trip times between hosts",
        show=lambda body, _: tables.reachability(body),
    ),
    response=Annotated[dict[str, dict[str, Link] | str], Meta(title="Reachability")],
)
async def reachability(call: Call, request: Empty) -> dict[str, Any]:
    """Get connectivity and round-trip times between hosts.

    A host that does not answer within a second has an error string in place of its links.
    """
    host = call.host
    timeout_s = min(call.timeout, ASK_MAX_S)

    async def links_of(other: str) -> Any:
        try:
            return await host.runtime.group.requests.ask(other, REACHABILITY, [], timeout_s)
        except QuorateError as error:
            return f"unknown: {error}"

    others = host.runtime.other_members()
    rows = await asyncio.gather(*map(links_of, others))
    return {host.id: host.runtime.mesh.reachability(), **dict(zip(others, rows, strict=True))}


DASHBOARD_ONLY: Final[dict[Transport, str]] = dict.fromkeys(
    ("python", "command"), "This is the dashboard's data, and its fields are not stable."
)


@Operation(
    "cluster.overview",
    "GET /v1/overview",
    missing=DASHBOARD_ONLY,
)
async def overview(call: Call, request: Empty) -> Object:
    """Get a summary of all hosts.

    It has the health, links, agent counts and events. The fields are not stable.
    """
    host = call.host
    survey = await host.survey.find(call.timeout, details=True)
    found = overview_of(survey, host.agents.hosts() if survey.own["in_service"] else ())
    for one in found["hosts"]:
        one["admin"] = admin_address_of(host, one["id"])
    return {**found, "role": call.role}


class Failures(Struct):
    runs: Annotated[int | None, "Null if there are too many runs to count"]
    undos: Annotated[list[str], "The IDs of the runs whose undo has failed or waits"]
    undos_more: Annotated[bool, "Older runs were not examined"]
    queues: Annotated[dict[str, int], "The number of dead letters in each queue that has any"]
    topics: Annotated[dict[str, int], "The same for topics"]
    agents: Annotated[int, "The number of dead letters that `agents.dead_letters` lists"]


@Operation(
    "cluster.failures",
    "GET /v1/failures",
    missing=DASHBOARD_ONLY,
    response=Failures,
)
async def failures(call: Call, request: Empty) -> Object:
    """Count the stored failed runs, failed undos and dead letters.

    The fields are not stable.
    """
    return await stored_failures(call.host, call.timeout)


class History(Struct):
    start: Annotated[float, Meta(description="The Unix time at which the first interval begins")]
    step_s: float
    seconds: Annotated[list[float], Meta(description="How much of each interval is covered")]
    counts: Annotated[dict[str, list[float]], Meta(description="The growth in each interval")]
    missing: Annotated[list[str], Meta(description="The hosts that did not answer")]


@Operation(
    "cluster.history",
    "GET /v1/history",
    missing=DASHBOARD_ONLY,
    response=History,
)
async def history(call: Call, request: Empty) -> dict[str, Any]:
    """Get the activity of all hosts in the last 15 minutes.

    `missing` names the hosts that did not answer. The fields are not stable.
    """
    members = sorted(call.host.configuration.ids)
    return await call.host.runtime.history.of_cluster(members, call.timeout)


@Operation(
    "cluster.statistics",
    "GET /v1/statistics",
    python="Host.statistics",
    command=Command("statistics", show=lambda body, _: json.dumps(body, indent=2)),
    http="metrics:statistics",
    waits=False,
)
async def statistics(call: Call, request: Empty) -> Object:
    """Get all counters of this host.

    These are the counters behind `/metrics`, as JSON that is nested by component.
    """
    return call.host.statistics()
