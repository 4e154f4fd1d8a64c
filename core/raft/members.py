"""Immutable values for the group's membership and its changes.

Changes happen one at a time, and each is a whole new configuration in one log entry. A
configuration takes effect as soon as it is in a member's log (Ongaro's dissertation, chapter 4),
and is reverted if its entry is truncated.

The group and each data folder have random IDs. A member is a host together with its data folder:
only replies from the configured folder count. A format 1 group has no ID and names no folders. Its
leader adds both once every member has reported its folder (`identified`).

Format 1 is a list of [id, address, role]. Format 2 is [2, group, [[id, address, role, folder],
...]].
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Literal

from quorate.core.errors import InvariantBroken, MembershipRefused

Role = Literal["voter", "staging", "learner"]
"""A `learner` replicates without voting. `staging` is a learner that is promoted once caught up."""

ROLES: tuple[Role, ...] = ("voter", "staging", "learner")
MEMBERS_MAX = 64
FORMAT = 2


class NotNow(MembershipRefused):
    """The change is valid but cannot start now. Retry it shortly."""


@dataclass(frozen=True, slots=True)
class Member:
    """One host of the group. `address` is the "host:port" at which its peers connect to it."""

    id: str
    address: str
    role: Role = "voter"
    folder: str = ""
    """The ID of the member's data folder, or "" until it is known."""


@dataclass(frozen=True, slots=True)
class Change:
    """A requested membership change.

    `kind` is add (with `role`), promote (with `folder`), demote (to a learner), remove, readdress
    or renew. Renew makes a member staging, such as a voter that has lost its folder. With `force`,
    absent voters are first demoted to staging if a removal would otherwise leave no responsive
    majority. A `dry_run` is confirmed or refused like the change, but appends nothing.
    """

    kind: Literal["add", "promote", "demote", "remove", "readdress", "renew"]
    id: str
    address: str = ""
    role: Role = "staging"
    folder: str = ""
    force: bool = False
    dry_run: bool = False


@dataclass(frozen=True, slots=True)
class Configuration:
    """The members in effect from some log index on, sorted by ID."""

    members: tuple[Member, ...] = ()
    group: str = ""
    """The group's random ID, or "" for a format 1 group."""
    voters: tuple[str, ...] = field(init=False, repr=False, compare=False)
    learners: tuple[str, ...] = field(init=False, repr=False, compare=False)
    ids: frozenset[str] = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        voters = tuple(member.id for member in self.members if member.role == "voter")
        learners = tuple(member.id for member in self.members if member.role != "voter")
        object.__setattr__(self, "voters", voters)
        object.__setattr__(self, "learners", learners)
        object.__setattr__(self, "ids", frozenset(member.id for member in self.members))

    @classmethod
    def of(cls, members: list[Member], group: str = "") -> Configuration:
        return cls(tuple(sorted(members, key=lambda member: member.id)), group)

    @property
    def quorum(self) -> int:
        """How many voters make a majority."""
        return len(self.voters) // 2 + 1

    def get(self, host_id: str) -> Member | None:
        return next((member for member in self.members if member.id == host_id), None)

    def __contains__(self, host_id: object) -> bool:
        return host_id in self.ids

    def is_voter(self, host_id: str) -> bool:
        member = self.get(host_id)
        return member is not None and member.role == "voter"

    def names(self, host_id: str, folder: str) -> bool:
        """Return whether `host_id` is a member and `folder` is its configured data folder."""
        member = self.get(host_id)
        return member is not None and (not self.group or member.folder == folder)

    def identified(self, group: str, folders: Mapping[str, str]) -> Configuration:
        """Return the same members with a group ID and their data folders."""
        members = [replace(member, folder=folders[member.id]) for member in self.members]
        return Configuration.of(members, group)

    def rows(self) -> list[list[str]]:
        """The members as plain values: [id, address, role] each."""
        return [[member.id, member.address, member.role] for member in self.members]

    def to_wire(self) -> list[Any]:
        if not self.group:
            return self.rows()
        members = [[m.id, m.address, m.role, m.folder] for m in self.members]
        return [FORMAT, self.group, members]

    @classmethod
    def from_wire(cls, wire: Any) -> Configuration:
        try:
            group, rows = "", wire
            if wire and type(wire[0]) is int:
                version, group, rows = wire
                if version != FORMAT:
                    raise InvariantBroken(
                        f"a configuration in the log has format {version}, this host reads up to "
                        f"{FORMAT}: it is too old for its group; install the group's release"
                    )
            members = [_member(row, 4 if group else 3) for row in rows]
        except (TypeError, ValueError) as error:
            raise InvariantBroken(f"a configuration in the log is malformed: {wire!r}") from error
        if any(member.role not in ROLES for member in members):
            raise InvariantBroken(f"a configuration in the log has an unknown role: {wire!r}")
        return cls.of(members, str(group))


def _member(row: Any, length: int) -> Member:
    if len(row) != length:
        raise ValueError
    return Member(*map(str, row))  # pyright: ignore[reportArgumentType]


def address_hint(host_id: str) -> str:
    """Return the advice for a new member that does not catch up."""
    return (
        "If it stays in staging, its address may be wrong: it must be the peer address, not the "
        f"admin address. Correct it with `quorate member address {host_id} HOST:PORT`"
    )


def changed(configuration: Configuration, change: Change) -> Configuration:
    """Return the configuration after `change`. Raises `MembershipRefused` if it is invalid."""
    present = configuration.get(change.id)
    others = [member for member in configuration.members if member.id != change.id]
    if change.kind == "add":
        if present is not None:
            hint = f". {address_hint(change.id)}" if present.role == "staging" else ""
            raise MembershipRefused(
                f"host {change.id!r} is a member already, as {present.role}{hint}"
            )
        if not change.address:
            raise MembershipRefused(f"host {change.id!r} needs an address to be added")
        if len(configuration.members) >= MEMBERS_MAX:
            raise MembershipRefused(f"a group has at most {MEMBERS_MAX} members; remove one first")
        if change.role == "voter":
            raise MembershipRefused(
                "a host joins as staging or learner and is promoted when it has caught up"
            )
        others.append(Member(change.id, change.address, change.role))
    elif present is None:
        raise MembershipRefused(
            f"host {change.id!r} is not a member; members are {list_ids(configuration)}"
        )
    elif change.kind == "promote":
        if present.role == "voter":
            raise MembershipRefused(f"host {change.id!r} votes already")
        folder = change.folder if configuration.group else ""
        others.append(replace(present, role="voter", folder=folder))
    elif change.kind == "readdress":
        others.append(replace(present, address=change.address))
    elif present.role == "voter" and len(configuration.voters) == 1:
        raise MembershipRefused(
            f"host {change.id!r} is the last voter; add another before removing it"
        )
    elif change.kind != "remove":
        role = "staging" if change.kind == "renew" else "learner"
        others.append(replace(present, role=role, folder=""))
    return Configuration.of(others, configuration.group)


def list_ids(configuration: Configuration) -> str:
    return ", ".join(member.id for member in configuration.members) or "none"
