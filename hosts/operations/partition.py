"""Network partitions as one host sees them. The operations mirror `host.partition`."""

from typing import Any

from msgspec import Struct

from quorate.hosts.operations.call import Call
from quorate.hosts.operations.fields import LIST_ITEMS_MAX, Empty, Limit, Time, Value
from quorate.hosts.operations.formatting import store_tables
from quorate.hosts.operations.operation import Argument, Command, Operation
from quorate.hosts.operations.pagination import fitting
from quorate.hosts.operations.stores import Resolved

SECTION = "Host and cluster"


class Reach(Struct):
    host: str
    state: str
    reaches_quorum: bool
    reachable: list[str]
    unreachable: list[str]
    one_way: dict[str, str]
    since: Time


class PartitionEvent(Struct):
    number: int
    kind: str
    peers: list[str]
    at: Time
    lasted_s: float
    status: Reach


class Partition(Reach):
    events: list[PartitionEvent]


@Operation(
    "partition.status",
    "GET /v1/partition",
    python="Partition.status",
    command=Command(
        "partition status",
        about="show which peers the contacted host reaches, and recent changes",
        show=lambda body, _: store_tables.partition(body),
    ),
    response=Partition,
    tag="stores",
    waits=False,
)
async def status(call: Call, request: Empty) -> dict[str, Any]:
    """Get the peers that this host reaches, and recent partition events.

    `reaches_quorum` says whether this host is on the side of the majority.
    """
    partition = call.host.partition
    return {**partition.status().to_json(), "events": [one.to_json() for one in partition.recent()]}


class ListReports(Struct):
    limit: Limit = LIST_ITEMS_MAX


class Side(Struct):
    host: str
    actor: int
    seq: int
    at_ms: int
    value: Value


class Diverged(Resolved):
    winner: Side | None
    losers: list[Side]


class HealReport(Struct):
    number: int
    diverged_keys: int
    keys_not_looked_at: int
    shown_keys: int
    host: str
    outcome: str
    why: str
    peers: list[str]
    pending: list[str]
    healed_at: float
    apart_s: float
    took_s: float
    diverged: list[Diverged]
    traffic: dict[str, dict[str, int]]


class HealReports(Struct):
    reports: list[HealReport]
    more: bool


def _show_reports(body: Any, args: object) -> str:
    older = "\n(there are older reports: --limit shows more)" if body.get("more") else ""
    return store_tables.reports(body["reports"]) + older


@Operation(
    "partition.reports",
    "GET /v1/partition/reports",
    python="Partition.reports",
    command=Command(
        "partition report",
        Argument("--limit", default=1, help="number of reports, newest first (default: 1)"),
        about="show which keys diverged and how each was resolved",
        show=_show_reports,
    ),
    response=HealReports,
    tag="stores",
    waits=False,
)
async def reports(call: Call, request: ListReports) -> dict[str, Any]:
    """List what was reconciled after each network partition.

    Each report of this host names the store keys that diverged and the values that won.
    """
    found, more = fitting(call.host.partition.reports(), request.limit)
    return {"reports": found, "more": more}
