"""Who runs each singleton and shard."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Annotated, Any

from msgspec import Struct

from quorate.hosts.operations.call import Call
from quorate.hosts.operations.fields import LIST_ITEMS_MAX, After, LeaseId, Limit
from quorate.hosts.operations.formatting import tables
from quorate.hosts.operations.operation import Argument, Command, Operation
from quorate.hosts.operations.pagination import Page, first_of

if TYPE_CHECKING:
    from quorate.core.machine.machine import Machine

SECTION = "Keys, names and locks"


class ListShards(Struct):
    after: After = ""
    limit: Limit = LIST_ITEMS_MAX


class ShardMember(Struct):
    name: Annotated[str, "The host's ID, or `machine:pid` for a client"]
    lease: LeaseId
    shards: Annotated[list[int], "The shards that it runs; empty for a standby"]


class ShardGroup(Struct):
    name: str
    count: Annotated[int, "The number of shards, which is 1 for a singleton"]
    members: list[ShardMember]


class ShardGroups(Page):
    groups: list[ShardGroup]


def _groups(machine: Machine, after: str) -> Iterator[dict[str, Any]]:
    from quorate.core.machine.limits import SHARDS_MAX
    from quorate.core.machine.locks import decode_owner
    from quorate.core.machine.shards import PREFIX, SEPARATOR, members_key
    from quorate.core.values import codec

    cursor = after and f"{members_key(after)}:"  # a colon follows the digits of all shards
    while first := machine.elections(PREFIX, after=cursor, limit=1):
        after = first[0].name.removeprefix(PREFIX).partition(SEPARATOR)[0]
        # An earlier release let programs use any name with this prefix.
        cursor = first[0].name
        if not cursor.removeprefix(members_key(after)).isdecimal() and cursor != members_key(after):
            continue
        cursor = max(cursor, f"{members_key(after)}:")
        members: dict[int, dict[str, Any]] = {}
        for record in machine.elections(members_key(after), limit=SHARDS_MAX + 1):
            for lease, owner, _ in ((record.lease, record.owner, b""), *record.candidates):
                name = decode_owner(owner)[2]
                members.setdefault(lease, {"name": name, "lease": str(lease), "shards": []})
            if (number := record.name.rpartition(SEPARATOR)[2]).isdecimal():
                members[record.lease]["shards"].append(int(number))
        for member in members.values():
            member["shards"].sort()
        count = codec.show_value(first[0].value, "the count of", after)
        if type(count) is int:
            yield {"name": after, "count": count, "members": list(members.values())}


@Operation(
    "shards.list",
    "GET /v1/shards",
    command=Command(
        "shards",
        Argument("--after", metavar="NAME", help="only names after this one"),
        "--limit",
        show=lambda body, _: tables.shards(body) + tables.more(body["after"]),
    ),
    missing={"python": "`request` lists them."},
    response=ShardGroups,
)
async def list_shards(call: Call, request: ListShards) -> dict[str, Any]:
    """List who runs each singleton and shard.

    The members are in the order in which they joined. The list is this host's copy, which may be
    stale.
    """
    groups = _groups(call.host.runtime.group.machine, request.after)
    return first_of("groups", groups, request.limit)
