"""Snapshots of this host, and backups of the whole cluster."""

from typing import Annotated, Any

from msgspec import Struct

from quorate.hosts.operations.call import Call
from quorate.hosts.operations.fields import QUERY, Empty
from quorate.hosts.operations.formatting import tables
from quorate.hosts.operations.operation import BINARY, Argument, Command, Operation
from quorate.hosts.settings.path_arguments import path_string

SECTION = "Host and cluster"


class Snapshot(Struct):
    id: str
    index: int
    term: int
    size_bytes: int
    sha256: str


class Snapshots(Struct):
    snapshots: list[Snapshot]


@Operation(
    "snapshots.list",
    "GET /v1/snapshots",
    missing={"python": "This is a diagnostic. `host.snapshot()` returns the same fields."},
    command=Command(
        "snapshots",
        about="list the snapshots of the contacted host",
        show=lambda body, _: tables.things(body["snapshots"], "no snapshots"),
    ),
    waits=False,
)
async def list_snapshots(call: Call, request: Empty) -> Snapshots:
    """List the snapshots on this host.

    The list has only the newest snapshot, and is empty if there is none.
    """
    latest = call.host.runtime.folder.state.latest()
    if latest is None:
        return Snapshots([])
    return Snapshots([Snapshot(latest.id, latest.index, latest.term, latest.size, latest.sha256)])


@Operation(
    "snapshots.create",
    "POST /v1/snapshots",
    python="Host.snapshot",
    command=Command(
        "snapshot",
        "",  # No request ID, since repeating a snapshot does no harm.
        about="take a snapshot on the contacted host",
        show=lambda body, _: tables.things([body], "done"),
    ),
    response=Snapshot,
)
async def create(call: Call, request: Empty) -> dict[str, Any]:
    """Take a snapshot on this host.

    The host then compacts its log, and deletes the snapshot after five minutes without use.
    """
    return await call.host.snapshot(timeout=call.timeout)


class BackupRequest(Struct):
    history: Annotated[bool, "Keep the history for watches, with its deleted values", QUERY] = False


backup = Operation(
    "snapshots.backup",
    "POST /v1/backup",
    about=(
        "Back up the whole cluster, as a file for `quorate restore`.\n\n"
        "`timeout` limits the time until the first byte."
    ),
    python="Host.backup",
    command=Command(
        "backup",
        Argument(
            "file",
            type=path_string,
            metavar="FILE",
            help="the output file; replaced only once the new backup is complete",
        ),
        "--history",
        about="back up the running cluster to one file",
        defaults={"timeout": 30.0},
        run="backup:backup",
    ),
    missing={"client": "A backup is a stream of any size, and a client call returns one frame."},
    request=BackupRequest,
    http="streams:send_backup",
    content_type=BINARY,
    stream=True,
    role="admin",
    tag="backup",
)
