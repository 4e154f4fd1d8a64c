"""The clients that are connected to the hosts of the cluster."""

import re
from typing import Annotated, Any

from msgspec import Struct

from quorate.core.errors import UsageError
from quorate.hosts.operations.call import Call
from quorate.hosts.operations.fields import PageRequest, Unanswered
from quorate.hosts.operations.formatting import tables
from quorate.hosts.operations.operation import Command, Operation
from quorate.hosts.operations.pagination import Page, first_of

SECTION = "Host and cluster"


class Client(Struct):
    id: Annotated[str, "The host and the number of the connection"]
    name: Annotated[str, "`machine:pid`"]
    host: str
    address: str
    role: str
    release: str
    connected_s: float
    calls_total: int
    queues: Annotated[list[str], "The first queues from which it takes jobs"]


class Clients(Page):
    clients: list[Client]
    unanswered: Unanswered


def _show(body: Any, args: object) -> str:
    rows = [one | {"queues": ", ".join(one["queues"])} for one in body["clients"]]
    listed = tables.things(rows, "no client is connected") + tables.more(body["after"])
    return listed + tables.unanswered(body["unanswered"])


@Operation(
    "clients.list",
    "GET /v1/clients",
    command=Command("clients", show=_show),
    missing={"python": "This is a diagnostic. `request` lists them."},
    response=Clients,
)
async def list_clients(call: Call, request: PageRequest) -> dict[str, Any]:
    """List the connected clients of all hosts.

    `unanswered` names the hosts whose clients are missing from the list.
    """
    host, _, number = request.after.rpartition("/")
    if request.after and not re.fullmatch("[0-9]{1,18}", number):
        raise UsageError(f"after={request.after!r:.60}: expected the `after` of the previous page")
    found, silent = await call.host.survey.clients.clients(
        (host, int(number or 0)), request.limit + 1, call.timeout / 2
    )
    fields = Client.__struct_fields__[1:]
    rows = [
        {"id": f"{one['host']}/{one['number']}", **{name: one[name] for name in fields}}
        for one in found
    ]
    return first_of("clients", rows, request.limit, key="id") | {"unanswered": silent}
