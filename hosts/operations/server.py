"""What the HTTP server itself provides: its description, the dashboard and the client socket."""

from collections.abc import Mapping
from typing import Literal

from msgspec import UNSET, Struct, UnsetType

from quorate.hosts.operations.health import Finding, HostHealth, Level
from quorate.hosts.operations.kv import Record
from quorate.hosts.operations.operation import Operation, Transport

SECTION = "Host and cluster"
ONLY_HTTP: Mapping[Transport, str] = dict.fromkeys(
    ("python", "client", "command"), "This is a part of the HTTP server."
)


class LeaderHint(Struct):
    host: str
    admin: str | UnsetType = UNSET


# The body of every error response. The last fields are those of a critical `Health`.
class Problem(Struct):
    type: str
    title: str
    detail: str
    status: int
    outcome: Literal["not_applied", "unknown", "applied"]
    leader: LeaderHint | UnsetType = UNSET
    present: Record | UnsetType | None = UNSET
    retry_after: float | UnsetType = UNSET
    oldest_revision: int | UnsetType = UNSET
    request_id: str | UnsetType = UNSET
    run: str | UnsetType = UNSET
    ready: bool | UnsetType = UNSET
    session_token: str | UnsetType = UNSET
    ok: bool | UnsetType = UNSET
    level: Level | UnsetType = UNSET
    text: str | UnsetType = UNSET
    problems: list[Finding] | UnsetType = UNSET
    host: str | UnsetType = UNSET
    hosts: list[HostHealth] | UnsetType = UNSET
    command_version: int | UnsetType | None = UNSET


openapi = Operation(
    "server.openapi",
    "GET /v1/openapi.json",
    about="Get this OpenAPI document.\n\nIt uses OpenAPI 3.1, with event payloads in `x-events`.",
    missing=ONLY_HTTP,
    http="server:page",
    strict=False,
    waits=False,
)


def _page(name: str, path: str, about: str) -> Operation:
    return Operation(
        name,
        f"GET {path}",
        about=f"{about}\n\nThe HTML has no cluster data. The page asks for a token if needed.",
        missing=ONLY_HTTP,
        http="pages:page",
        content_type="text/html",
        tag="pages",
        open=True,
        strict=False,
        waits=False,
    )


dashboard = _page("server.dashboard", "/", "The dashboard.")
runs_view = _page("server.runs_view", "/runs", "The dashboard, opened at the runs view.")

client_socket = Operation(
    "server.client_socket",
    "GET /v1/client",
    about="""The WebSocket of `quorate.connect`.

    It carries the CBOR protocol of Python [clients](clients.md). Other programs use the routes.
    """,
    missing=ONLY_HTTP,
    http="rpc.endpoint:serve",
    content_type="application/cbor",
    statuses=(101,),
    stream=True,
    reads_timeout=False,
    tag="door",
    waits=False,
)
