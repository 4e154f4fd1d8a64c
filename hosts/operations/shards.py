"""Who runs each singleton and shard."""

from bisect import insort
from collections.abc import Iterator
from string import digits
from typing import TYPE_CHECKING, Annotated, Any

from msgspec import Struct

from quorate.hosts.operations.call import Call
from quorate.hosts.operations.fields import LeaseId, PageRequest
from quorate.hosts.operations.formatting import tables
from quorate.hosts.operations.operation import Argument, Command, Operation
from quorate.hosts.operations.pagination import Page, first_of
lazy from quorate.core.machine.argument_checks import SHARD_SEPARATOR, SHARDS_PREFIX
lazy from quorate.core.machine.limits import SHARDS_MAX
lazy from quorate.core.machine.locks import decode_owner
lazy from quorate.core.machine.shards import members_key
lazy from quorate.core.values import codec

if TYPE_CHECKING:
    from quorate.core.machine.machine import Machine
    from quorate.core.machine.records import ElectionRecord

SECTION = "Keys, names and locks"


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
    def end_of(name: str) -> str:
        return f"{members_key(name)}:"  # a colon follows the digits of all shards

    cursor = after and end_of(after)
    while found := machine.elections(SHARDS_PREFIX, after=cursor, limit=1):
        cursor = found[0].name
        name, separator, number = cursor.removeprefix(SHARDS_PREFIX).partition(SHARD_SEPARATOR)
        count = codec.show_value(found[0].value, "the count of", name)
        # An earlier release let programs use any name with this prefix.
        if separator and not number.strip(digits) and type(count) is int:
            records = machine.elections(members_key(name), limit=SHARDS_MAX + 1)
            yield {"name": name, "count": count, "members": _members(records)}
            cursor = end_of(name)


def _members(records: list[ElectionRecord]) -> list[dict[str, Any]]:
    members: dict[int, dict[str, Any]] = {}
    for record in records:
        for lease, owner, _ in ((record.lease, record.owner, b""), *record.candidates):
            name = decode_owner(owner)[2]
            members.setdefault(lease, {"name": name, "lease": str(lease), "shards": []})
        if (number := record.name.rpartition(SHARD_SEPARATOR)[2]).isdecimal():
            insort(members[record.lease]["shards"], int(number))
    return list(members.values())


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
async def list_shards(call: Call, request: PageRequest) -> dict[str, Any]:
    """List who runs each singleton and shard.

    The members are in the order in which they joined. The list is this host's copy, which may be
    stale.
    """
    groups = _groups(call.group.machine, request.after)
    return first_of("groups", groups, request.limit)
