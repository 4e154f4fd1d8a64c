"""The probes and metrics of this host, and the health of the whole cluster."""

from typing import Any, Literal

from msgspec import Struct

from quorate.hosts.operations.call import Call
from quorate.hosts.operations.fields import Empty
from quorate.hosts.operations.operation import Command, Operation

SECTION = "Host and cluster"
PROBE = "This is a probe for orchestrators. `cluster.status` reports the same facts."
SCRAPE = "This is the format of Prometheus. `cluster.statistics` reports the counters."

Level = Literal["ok", "warning", "critical"]


class Live(Struct):
    live: bool
    host: str


@Operation(
    "health.live",
    "GET /livez",
    missing={"python": PROBE, "command": PROBE},
    open=True,
    strict=False,
    waits=False,
)
async def live(call: Call, request: Empty) -> Live:
    """Check that the process is alive.

    A host that is out of service is live but not ready.
    """
    return Live(live=True, host=call.host.id)


class Ready(Struct):
    ready: bool
    host: str
    leader: str


ready = Operation(
    "health.ready",
    "GET /readyz",
    about="""Check that the host can serve requests.

    Returns 503 with the reason unless the host knows a leader, has caught up, can write and
    is not leaving.
    """,
    python="Host.ready",
    missing={"client": PROBE, "command": PROBE},
    http="health:readyz",
    response=Ready,
    open=True,
    strict=False,
    waits=False,
)


class Finding(Struct):
    kind: str
    level: Level
    hosts: list[str]
    text: str
    remedy: str


class HostHealth(Struct):
    id: str
    states: list[str]
    lag: int | None
    version: str | None


class Health(Struct):
    ok: bool
    level: Level
    text: str
    problems: list[Finding]
    host: str
    hosts: list[HostHealth]
    command_version: int | None


@Operation(
    "health.get",
    "GET /v1/health",
    python="Host.health",
    command=Command(
        "health",
        about="check cluster health; exit code 0 is ok, 1 is a warning, 2 is critical",
        run="health:health",
    ),
    http="health:health",
    response=Health,
)
async def health(call: Call, request: Empty) -> dict[str, Any]:
    """Get the health of the cluster.

    The host polls all the others, and needs no quorum. If the [health](monitoring.md#health) is
    critical, the status is 503 and the body still has the usual fields.
    """
    return await call.host.survey.health(call.timeout)


metrics = Operation(
    "health.metrics",
    "GET /metrics",
    about="""Get Prometheus metrics.

    Each host exports its own [metrics](monitoring.md#metrics), so scrape all of them.
    """,
    missing={"python": SCRAPE, "client": SCRAPE, "command": SCRAPE},
    http="metrics:scrape",
    content_type="text/plain",
    tag="metrics",
    strict=False,
    waits=False,
)
