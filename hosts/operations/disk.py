"""Disk space: what uses it on this host, returning free pages, and the limit of the history."""

from collections.abc import Mapping
from typing import Annotated, Any

from msgspec import Meta, Struct

from quorate.hosts.operations.call import Call
from quorate.hosts.operations.fields import Empty
from quorate.hosts.operations.formatting import tables
from quorate.hosts.operations.operation import Command, Operation
lazy from quorate.core.machine import commands, results
lazy from quorate.core.machine.watch_history import LIMIT_KEY, LIMIT_NAMESPACE
lazy from quorate.core.values import codec

SECTION = "Host and cluster"
BY_NAME = "This is for operators. A program calls it by name, with `host.request`."
TOTALS = ("live", "history", "log", "free_pages")
HISTORY_BYTES_MIN = 16 << 20
HISTORY_BYTES_MAX = 1 << 40


class DiskUsage(Struct):
    host: str
    live_bytes: int
    history_bytes: int
    history_bytes_max: int
    log_bytes: int
    free_pages_bytes: int
    file_bytes: dict[str, int]
    feature_bytes: dict[str, int]
    namespace_bytes: Annotated[dict[str, int], "The largest ones, as `feature/name`"]


def _mib(size_bytes: int) -> str:
    return f"{size_bytes / (1 << 20):,.1f} MiB"


def _show_usage(body: Mapping[str, Any], _: object) -> str:
    sections = {
        "CONTENTS": {name.replace("_", " "): body[f"{name}_bytes"] for name in TOTALS},
        **{name.upper(): body[f"{name}_bytes"] for name in ("feature", "namespace", "file")},
    }
    heading = f"host {body['host']}; the history's limit is {_mib(body['history_bytes_max'])}"
    return f"{heading}\n\n" + "\n\n".join(
        tables.table((title, "SIZE"), ((name, _mib(size)) for name, size in sizes.items() if size))
        for title, sizes in sections.items()
    )


@Operation(
    "disk.usage",
    "GET /v1/disk",
    missing={"python": BY_NAME},
    command=Command(
        "disk usage", about="show what uses the disk of the contacted host", show=_show_usage
    ),
    response=DiskUsage,
)
async def usage(call: Call, request: Empty) -> dict[str, Any]:
    """Get this host's bytes of live data, history, log and free pages.

    The response also breaks the [disk space](disk-space.md) down by file, feature and namespace.
    """
    call.host.check()
    sizes = await call.host.runtime.disk.measure(call.timeout / 2)
    return {
        "host": call.host.id,
        "history_bytes_max": call.group.machine.events_bytes_max,
        **sizes,
    }


class CompactedFile(Struct):
    file: str
    before_bytes: int
    after_bytes: int


class DiskCompacted(Struct):
    files: list[CompactedFile]


def _show_compacted(body: Mapping[str, Any], _: object) -> str:
    rows = [(f["file"], _mib(f["before_bytes"]), _mib(f["after_bytes"])) for f in body["files"]]
    return (
        tables.table(("FILE", "BEFORE", "AFTER"), rows)
        if rows
        else "no file has 1 MiB of free pages"
    )


@Operation(
    "disk.compact",
    "POST /v1/disk:compact",
    missing={"python": BY_NAME},
    command=Command(
        "disk compact",
        "",  # No request ID, since compacting again does no harm.
        about="return the free pages of the contacted host to the operating system",
        defaults={"timeout": 300.0},
        show=_show_compacted,
    ),
    response=DiskCompacted,
)
async def compact(call: Call, request: Empty) -> dict[str, Any]:
    """Rewrite this host's files without their free pages.

    The host keeps serving. It first waits until no other host is compacting.
    """
    call.host.check()
    return {"files": await call.host.runtime.compactor.compact(call.timeout)}


class HistoryLimit(Struct):
    bytes: int


class HistoryLimitRequest(Struct):
    bytes: Annotated[
        int,
        Meta(ge=HISTORY_BYTES_MIN, le=HISTORY_BYTES_MAX),
        "The size of the history that each host keeps for watches",
    ]


@Operation(
    "disk.limit_history",
    "PUT /v1/disk/history-limit",
    missing={"python": BY_NAME},
    command=Command(
        "disk limit-history",
        show=lambda body, _: f"the history's limit is {_mib(body['bytes'])}",
    ),
)
async def limit_history(call: Call, request: HistoryLimitRequest) -> HistoryLimit:
    """Set the size of the history for the whole cluster.

    The limit is from 16 MiB to 1 TiB. A watch cannot resume from before the retained history.
    """
    group = call.group
    value = codec.dumps(request.bytes)
    put = commands.put(LIMIT_KEY, value, ns=LIMIT_NAMESPACE)
    _, _, answer = await group.once.propose(
        LIMIT_NAMESPACE, put, len(value), call.timeout, call.request_id
    )
    results.raise_for(answer, "limit the history")
    return HistoryLimit(request.bytes)
