"""The membership and leadership of the Raft group. The operations mirror `host.members`."""

from typing import Annotated, Any, Literal

from msgspec import UNSET, Struct, UnsetType

from quorate.hosts.operations.call import Call
from quorate.hosts.operations.cluster import Member, view_of
from quorate.hosts.operations.fields import Empty, Word
from quorate.hosts.operations.formatting import tables
from quorate.hosts.operations.health import Finding
from quorate.hosts.operations.operation import Argument, Command, Operation
from quorate.hosts.settings.default_timeouts import REMOVE_TIMEOUT_S, SILENT_S

SECTION = "Host and cluster"
MEMBER = "/v1/members/{member}"
ID, ADDRESS = Argument("member", metavar="ID"), Argument("address", metavar="HOST:PORT")

Address = Annotated[Word, 'The "host:port" at which peers connect to the member']


class OneMember(Struct):
    member: Annotated[str, "The host ID"]


class VoterRule(Struct):
    count: int
    silent_s: float


class Members(Struct):
    leader: str | None
    members: list[Member]
    keep_voters: VoterRule | UnsetType = UNSET


def _keeping(rule: Any) -> str:
    if rule is None:
        return "the cluster keeps no number of voters"
    count = rule["count"]
    silent_s = rule["silent_s"]
    return f"the cluster keeps {count} voters, and replaces one that is silent for {silent_s:g} s"


def _show_members(body: Any, _: object) -> str:
    table = tables.members(body["members"], body["leader"])
    return f"{table}\n{_keeping(body['keep_voters'])}" if "keep_voters" in body else table


@Operation(
    "members.list",
    "GET /v1/members",
    python="Members.list",
    command=Command("member list", show=_show_members),
    response=Members,
    waits=False,
)
async def list_members(call: Call, request: Empty) -> dict[str, Any]:
    """List the members of the Raft group.

    The list is this host's own view, so it needs no quorum.
    """
    view = view_of(call.host)
    body = {"leader": view.get("leader"), "members": view["members"]}
    count, silent_s = call.host.members.voters.records.rule
    if count:
        body["keep_voters"] = {"count": count, "silent_s": silent_s}
    return body


class AddMember(Struct):
    id: Annotated[Word, "The ID of the new host"]
    address: Address
    role: Literal["", "voter", "learner"] = "voter"


class Addressed(Struct):
    id: str
    address: str
    role: str | UnsetType = UNSET


@Operation(
    "members.add",
    "POST /v1/members",
    python="Members.add",
    command=Command(
        "member add",
        "id",
        ADDRESS,
        Argument(
            "--learner:role", action="store_const", const="learner", help="add a non-voting member"
        ),
        "--request-id",
        about="add a host (start it with --join first)",
        show="{id} is a {role}",
    ),
    role="admin",
)
async def add(call: Call, request: AddMember) -> Addressed:
    """Add a member.

    Start the new host with `--join` first, and pass its peer address. It joins without a vote, and
    a `voter` gets its vote once it has caught up. Repeating the request is harmless.
    """
    role = request.role or "voter"
    member = await call.host.members.add(request.id, request.address, role=role, **call.change)
    return Addressed(member.id, member.address, member.role)


@Operation(
    "members.promote",
    f"POST {MEMBER}/promote",
    python="Members.promote",
    command=Command("member promote", ID, "--request-id", show="{id} is a {role}"),
    role="admin",
)
async def promote(call: Call, request: OneMember) -> Addressed:
    """Promote a learner to a voter.

    Responds once the member can vote, or with 409 if it cannot be promoted.
    """
    member = await call.host.members.promote(request.member, **call.change)
    return Addressed(member.id, member.address, member.role)


class RemoveMember(OneMember):
    force: Annotated[
        bool,
        "Skip the handover, and lose the store keys, updates and eventual agent state that only "
        "this member has. If no majority would remain, also demote unreachable voters, which "
        "leaves strong writes on fewer disks",
    ] = False


class Removed(Struct):
    removed: str


@Operation(
    "members.remove",
    f"DELETE {MEMBER}",
    python="Members.remove",
    timeout_s=REMOVE_TIMEOUT_S,
    command=Command("member remove", ID, "--force --request-id", show="{member} is removed"),
    role="admin",
)
async def remove(call: Call, request: RemoveMember) -> Removed:
    """Remove a member.

    Responds with 409 if that would discard the last copy of store keys, unless `force` is set.
    """
    await call.host.members.remove(request.member, force=request.force, **call.change)
    return Removed(request.member)


class ReplaceMember(OneMember):
    id: Annotated[Word, "The ID of the new host"]
    address: Address


@Operation(
    "members.replace",
    f"POST {MEMBER}/replace",
    python="Members.replace",
    timeout_s=REMOVE_TIMEOUT_S,
    command=Command(
        "member replace",
        Argument("member", metavar="OLD"),
        Argument("id", metavar="NEW"),
        ADDRESS,
        "--request-id",
        show="{id} has replaced {member}",
    ),
    role="admin",
)
async def replace(call: Call, request: ReplaceMember) -> Addressed:
    """Replace a member by a new voter.

    Start the new host with `--join` first. After an error, repeat the request to resume it.
    """
    members = call.host.members
    member = await members.replace(request.member, request.id, request.address, **call.change)
    return Addressed(member.id, member.address, member.role)


class KeepVoters(Struct):
    count: Annotated[int, "The number of voters, or 0 to turn this off"]
    silent_s: Annotated[float, "Seconds of silence after which a voter is replaced"] = SILENT_S


@Operation(
    "members.keep_voters",
    "PUT /v1/members:voters",
    python="Members.keep_voters",
    command=Command(
        "member keep-voters",
        "count --silent-s:silent_s --request-id",
        show=lambda body, _: _keeping(body if body["count"] else None),
    ),
    role="admin",
)
async def keep_voters(call: Call, request: KeepVoters) -> VoterRule:
    """Set how many voters the cluster keeps.

    A learner then replaces a silent voter.
    """
    await call.host.members.keep_voters(request.count, silent_s=request.silent_s, **call.change)
    return VoterRule(request.count, request.silent_s)


class OkToStop(Struct):
    ok: bool
    text: str
    problems: list[Finding]


@Operation(
    "members.ok_to_stop",
    f"GET {MEMBER}/ok-to-stop",
    python="Host.ok_to_stop",
    command=Command(
        "member ok-to-stop",
        ID,
        Argument("--wait", type=float, metavar="SECONDS", help="wait this long for a yes"),
        about="check whether a host is safe to stop now; exit code 0 is yes, 1 is no or unknown",
        run="health:ok_to_stop",
    ),
    response=OkToStop,
)
async def ok_to_stop(call: Call, request: OneMember) -> dict[str, Any]:
    """Check whether a member is safe to stop now.

    Read `ok`, because the status is 200 for either answer. The check reserves nothing, so stop only
    one host at a time.
    """
    return await call.host.survey.ok_to_stop(request.member, call.timeout)


class Readdress(OneMember):
    address: Address


@Operation(
    "members.readdress",
    f"PUT {MEMBER}/address",
    python="Members.readdress",
    command=Command(
        "member address", ID, ADDRESS, "--request-id", show="{id} now has the address {address}"
    ),
    role="admin",
)
async def readdress(call: Call, request: Readdress) -> Addressed:
    """Change the address of a member.

    Peers dial the new address from now on. Working connections stay open.
    """
    await call.host.members.readdress(
        request.member, request.address, timeout=call.timeout, request_id=call.valid_request_id
    )
    return Addressed(request.member, request.address)


class Transfer(Struct):
    to: Annotated[str, "The new leader (default: any up-to-date host)"] = ""


class Transferred(Struct):
    leader: str | None


@Operation(
    "members.transfer",
    "POST /v1/leader:transfer",
    python="Host.transfer_leadership",
    command=Command(
        "transfer",
        "to? --request-id",
        about="transfer leadership to another host",
        show=lambda body, _: f"{body.get('leader') or 'another host'} leads",
    ),
)
async def transfer(call: Call, request: Transfer) -> Transferred:
    """Transfer leadership.

    By default, the most up-to-date host becomes the leader.
    """
    return Transferred(await call.host.transfer_leadership(request.to or None, **call.change))
