"""The disk space of this host: what uses it, and returning free pages."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Any

from msgspec import Struct

from quorate.hosts.api.call import Call
from quorate.hosts.api.fields import Empty
from quorate.hosts.api.operation import Command, Operation
from quorate.hosts.cli import tables

SECTION = "Host and cluster"
BY_NAME = "This is for operators. A program calls it by name, with `host.request`."
TOTALS = ("live", "history", "log", "free_pages")


class DiskUsage(Struct):
    host: str
    live_bytes: int
    history_bytes: int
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
    return f"host {body['host']}\n\n" + "\n\n".join(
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

    See [disk space](disk-space.md).
    """
    call.host.check()
    return {"host": call.host.id, **await call.host.runtime.disk.measure(call.timeout / 2)}


class CompactedFile(Struct):
    file: str
    before_bytes: int
    after_bytes: int


class DiskCompacted(Struct):
    files: list[CompactedFile]


def _show_compacted(body: Mapping[str, Any], _: object) -> str:
    rows = [(f["file"], _mib(f["before_bytes"]), _mib(f["after_bytes"])) for f in body["files"]]
    return tables.table(("FILE", "BEFORE", "AFTER"), rows) if rows else "no file has free pages"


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
