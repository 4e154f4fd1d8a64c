"""Bootstraps a new Raft group from hosts with empty data folders.

Invariants:
- A group is created only when every host in the settings has answered and is empty. With
  `found=True`, hosts that do not answer are skipped.
- The host with the lowest ID creates the group. The others adopt the configuration that it sends.
- A host that finds a peer with a log never creates a second group. It waits to be added. So does a
  host that a peer refuses as unknown.
- A host without `peers` may be the first host of a grown cluster, and have lost its folder. If it
  has a fixed port, it first gives that cluster's members the time to dial it. If they are cut off,
  it cannot tell that from a first start. It creates a group, and stops for good when they return,
  unless that group has grown meanwhile.

`decide` is a pure function, which `Bootstrap` calls again after every change.
"""

import logging
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from quorate.core.errors import InvariantBroken, WrongDataFolder
from quorate.core.raft.driver import RaftDriver
from quorate.core.raft.journal_records import BASE_INDEX
from quorate.core.raft.members import Configuration, Member
from quorate.core.storage.folder import write_durably
from quorate.core.system.clock import NO_TIMER, Clock, Timer
from quorate.core.wire import address
from quorate.core.wire.handshake import Code
from quorate.core.wire.limits import Lane
from quorate.core.wire.mesh_interface import Links
from quorate.core.wire.peer_metadata import PeerMetadata
from quorate.hosts.node.datadir.diverged import has_quarantined
from quorate.hosts.node.datadir.folder import SECOND_CLUSTER, DataFolder, latest_configuration
from quorate.hosts.node.logs.reporter import listed
from quorate.hosts.settings.config import Settings

FOUND = "found"
TICKET = "join"
"""The handshake key with which a host asks to be added; see `membership/joining.py`."""
AHEAD_AFTER_S = 3.0
"""With `found=True`, how long to wait for a host that does not answer."""
LISTEN_S = 1.5
"""How long a host that has started waits to be dialled. Members redial at least once a second."""
VOTER = "voter"
"""The handshake key for a receiver that has been a voter in the sender's group. Its value is that
group's `Machine.inherited_revision`."""
HAS_QUORUM = "has_quorum"
RIVAL_S = 5.0
"""How long a host of another group is reported after it last dialled this host as its voter."""
CHECK_S = 0.25
REPORT_AFTER_S = 3.0
"""How long a host waits before it logs the reason."""

log = logging.getLogger("quorate")


@dataclass(frozen=True, slots=True)
class Verdict:
    """A decision to create a group with `folders` (host ID -> folder ID), or a reason to wait."""

    waits_for: str = ""
    folders: Mapping[str, str] | None = None


def decide(
    me: str,
    folder: str,
    answers: Mapping[str, PeerMetadata | None],
    *,
    ahead: bool,
    waited_s: float,
    refusals: Mapping[str, str] = frozendict(),
) -> Verdict:
    """Decide whether this host creates the group now.

    Args:
        me: This host's ID.
        folder: The ID of this host's data folder.
        answers: The handshake fields of every other configured host. The value is None for a host
            that has not answered.
        ahead: Whether this host may bootstrap without the hosts that have not answered.
        waited_s: How long this host has been waiting.
        refusals: The code with which each host refuses this host's connections, if it does.
    """
    held = [host for host, about in answers.items() if about is not None and not _is_empty(about)]
    if held:
        return Verdict(
            f"{_hosts_have(held)} a log of this cluster, and this data folder is empty: "
            "this host is re-added once a majority of the voters is available without it. If "
            "they are permanently lost, run `quorate recover` on a surviving folder. If this "
            "host is not a member, add it with `quorate member add`"
        )
    missing = [host for host, about in answers.items() if about is None]
    empty = {host: str(about["folder"]) for host, about in answers.items() if about is not None}
    if strangers := [host for host in missing if refusals.get(host) == Code.UNKNOWN]:
        return Verdict(
            f"{_hosts_have(strangers)} answered that this host is not a member. To "
            "join a running cluster, start this host with `--join ADDRESS`, the peer address of "
            "a member. For a new cluster, give all hosts the same `peers`"
        )
    if (refusing := [host for host in missing if refusals.get(host)]) and not ahead:
        return Verdict(
            f"{_hosts_have(refusing)} refused this host, and may hold this cluster's "
            "data: check the addresses, `cluster`, and the certificates or the secret"
        )
    if missing and not ahead:
        return Verdict(
            f"{_hosts_have(missing)} not answered, and may hold this cluster's data: a "
            "new group is bootstrapped only when all hosts in `peers` have answered and are "
            "empty. Start them, or bootstrap without them (found=True, --found) if you know that "
            "they have no data"
        )
    if len(missing) > len(answers) // 2:
        return Verdict(
            f"{_hosts_have(missing)} not answered: without a majority of `peers` "
            "nothing could be written. Start one of them, or list only the hosts that exist"
        )
    if missing and waited_s < AHEAD_AFTER_S:
        return Verdict(f"{_hosts_have(missing)} not answered; bootstrapping without them soon")
    may = [host for host in empty if not missing or (answers[host] or {}).get("found")]
    founder = min((me, *may))
    if founder != me:
        return Verdict(f"{founder} is bootstrapping the group")
    return Verdict(folders={**dict.fromkeys(missing, ""), **empty, me: folder})


def _is_empty(about: PeerMetadata) -> bool:
    return bool(about.get("empty")) and isinstance(about.get("folder"), str)


def _hosts_have(hosts: list[str]) -> str:
    """Return the subject and verb of a sentence, such as "a has" or "a and b have"."""
    return f"{listed(sorted(hosts))} {'has' if len(hosts) == 1 else 'have'}"


class Bootstrap:
    """Creates a group or waits for one, from a host's start until it has a configuration."""

    def __init__(
        self,
        host_id: str,
        settings: Settings,
        folder: DataFolder,
        clock: Clock,
        call_later: Callable[[float, Callable[[], None]], Timer],
        fresh_bytes: Callable[[int], bytes],
        on_fatal: Callable[[BaseException], None],
    ) -> None:
        self._fresh_bytes = fresh_bytes
        self._on_fatal = on_fatal
        self._path = folder.path
        self._state = folder.state
        self._host_id, self._settings, self._journal = host_id, settings, folder.journal
        if settings.found:
            folder.journal.set_found()
        self._quarantine = has_quarantined(folder.path)
        self._clock = clock
        self._call_later = call_later
        self._began = clock.monotonic()
        self._timer = NO_TIMER
        self._waits_for = ""
        self._last_logged = ""
        self._driver: RaftDriver | None = None
        self._mesh: Links | None = None
        self._peers: Mapping[str, str] = {}
        self._callers: dict[str, PeerMetadata] = {}
        """The hosts with a log that have dialled this host, although it has no `peers`."""
        self._rivals: dict[str, tuple[float, bool]] = {}
        """When each host of another group last dialled its voter, and whether it had a quorum."""
        self._unfound = "it has not been resolved yet"
        self.join_problem = ""
        """Why no host at the `join` addresses can be asked, or ""."""

    def start(self, driver: RaftDriver, mesh: Links, peers: Mapping[str, str]) -> None:
        """Start bootstrapping.

        `peers` has the addresses of all initial hosts, including this one.
        """
        self._driver, self._mesh, self._peers = driver, mesh, peers
        self._evaluate()

    def stop(self) -> None:
        self._timer.cancel()

    @property
    def _configuration(self) -> Configuration:
        return latest_configuration(self._journal)

    @property
    def _is_new(self) -> bool:
        return not self._configuration.members and not self._quarantine

    @property
    def ticket(self) -> str:
        """This host's ticket while it asks to be added, or "".

        Only a new folder and one that has left by itself have a ticket.
        """
        if self._is_new and self._settings.join_addresses:
            return self._journal.folder_id
        return self._journal.ticket

    @property
    def may_return(self) -> bool:
        """Whether this host, if it was removed, may be about to become a member again.

        It either asks to be added, or has just started and may have been added while it was down.
        """
        return bool(self.ticket) or self._clock.monotonic() - self._began < LISTEN_S

    def about(self, peer: str, *, has_quorum: bool) -> dict[str, str | int]:
        """Return the handshake fields about this host's folder and group."""
        fields: dict[str, str | int] = {
            "folder": self._journal.folder_id,
            "group": self._journal.group,
            "empty": int(self._is_new),
        }
        # Only a voter has its folder recorded, and a host that was merely added has none.
        if (member := self._configuration.get(peer)) is None or not member.folder:
            return fields | {"found": int(self._settings.found)}
        return fields | {VOTER: self._state.machine.inherited_revision, HAS_QUORUM: int(has_quorum)}

    def why_not(self, peer: str, about: PeerMetadata) -> str:
        """Return the reason to reject a peer, or "".

        Hosts of different groups reject each other.
        """
        own = self._journal.group
        theirs = about.get("group")
        if not own or not theirs or own == theirs:
            return ""
        if isinstance(inherited := about.get(VOTER), int):
            self._rivals = {host: self._rivals[host] for host in self.rivals()}
            self._rivals[peer] = self._clock.monotonic(), bool(about.get(HAS_QUORUM))
            # A group that was restored from this host's backup names it as a voter too.
            may_be_source = 0 < inherited <= self._state.machine.revision
            if len(self._configuration.members) == 1 and not (self.is_deliberate or may_be_source):
                self._yield_to(peer)
        return (
            f"this host belongs to group {own} of the cluster, but host {peer} to group {theirs}: "
            "one of them was restored, recovered or bootstrapped separately; keep both folders "
            "until you know which holds your data"
        )

    def rivals(self) -> dict[str, bool]:
        """Map the hosts of other groups that dial this voter to whether they reach a quorum."""
        since = self._clock.monotonic() - RIVAL_S
        return {host: has_quorum for host, (at, has_quorum) in self._rivals.items() if at > since}

    @property
    def is_deliberate(self) -> bool:
        """Whether an operator began this group, with `restore`, `recover` or `found=True`."""
        return self._state.machine.first_revision > 0 or self._journal.is_found

    def _yield_to(self, peer: str) -> None:
        """Stop serving, and keep a supervisor from starting this folder again."""
        marker = self._path / SECOND_CLUSTER
        text = (
            f"host {self._host_id!r} created a second cluster: host {peer!r} has it as a voter of "
            "another one. To rejoin that cluster, start this host with an empty data folder and "
            f"`--join`; what was written here stays in {self._path}. To keep this cluster instead, "
            f"delete {marker}, and start this host with `--found`"
        )
        with suppress(OSError):  # the next start is then stopped in the same way
            write_durably(marker, text.encode(errors="replace"))
        self._on_fatal(WrongDataFolder(text))

    def _about(self, peer: str) -> PeerMetadata | None:
        """Return a peer's handshake fields, or None if it has not connected."""
        assert self._mesh is not None
        return self._mesh.about(peer) or None

    def waits_for(self, leader: str | None) -> str | None:
        """Explain why this host cannot serve or vote, or return None if it can.

        No explanation advises deleting a data folder.
        """
        if self._mesh is None or not self._configuration.members:
            return self._waits_for or None
        if leader is None and (copies := self.waits_for_copies()):
            return copies
        own = self._configuration.get(self._host_id)
        if own is None:
            return None
        if leader is None:
            return self._waits_for_majority()
        if own.role == "learner":  # the rest is about a vote, which a learner never waits for
            return None
        if doubt := self._journal.doubt:
            return f"{doubt}; it has no vote until it has caught up"
        if (
            not self._configuration.names(self._host_id, self._journal.folder_id)
            or own.role == "staging"
        ):
            return "its data folder is new to the group: it votes once it has caught up"
        return None

    def waits_for_copies(self) -> str | None:
        """Explain why no leader can be elected, if copied data folders are the reason.

        The first sentence gives the reason, and the rest gives the remedy.
        """
        if self._driver is None or self._driver.node.leader is not None:
            return None
        copies = set(self._driver.node.elections.peers_in_doubt)
        if self._journal.doubt:
            copies.add(self._host_id)
        configuration = self._configuration
        away, lost = self._missing_voters()
        present = set(configuration.voters) - {*away, *lost}
        copied = sorted(present.intersection(copies))
        if not copied or len(present) - len(copied) >= configuration.quorum:
            return None
        names = ", ".join(copied)
        subject = f"folders of {names} are copies" if copied[1:] else f"folder of {names} is a copy"
        if not (away or lost):
            if self._driver.node.unanimity_suffices():
                return None
            return (
                f"the data {subject}, and a voter whose removal is not committed may hold later "
                "writes. Run `quorate recover` on the newest folder, which may be that voter's"
            )
        return (
            f"the data {subject} and may lack acknowledged writes, so an election needs all voters "
            f"or {configuration.quorum} with their original folders. Start "
            f"{', '.join(away + lost)} with the existing data. If that data is lost for good, run "
            "`quorate recover` on the newest folder"
        )

    def _waits_for_majority(self) -> str | None:
        configuration = self._configuration
        away, lost = self._missing_voters()
        if len(configuration.voters) - len(away) - len(lost) >= configuration.quorum:
            return None  # they are about to elect a leader
        parts = [f"{', '.join(away)} cannot be reached"] if away else []
        if lost:
            parts.append(f"{', '.join(lost)} came back with a different data folder")
        return (
            f"{configuration.quorum} of {len(configuration.voters)} voters must be available with "
            f"their data: {', and '.join(parts)}. If that data is permanently lost, run `quorate "
            "recover` on a surviving folder"
        )

    def _missing_voters(self) -> tuple[list[str], list[str]]:
        """Return the unreachable voters, and those that returned with another data folder."""
        away: list[str] = []
        lost: list[str] = []
        for voter in self._configuration.voters:
            metadata = (
                {"folder": self._journal.folder_id}
                if voter == self._host_id
                else self._about(voter)
            )
            if metadata is None:
                away.append(voter)
            elif not self._configuration.names(voter, str(metadata.get("folder", ""))):
                lost.append(voter)
        return away, lost

    # --- creating the group -----------------------------------------------------------------------

    def on_peer(self, peer: str) -> None:
        """Handle a peer that has connected or changed its handshake fields."""
        if self._mesh is None:
            return
        if self._configuration.members:
            self._offer(peer)
        else:
            self._evaluate()

    def on_stranger(self, peer: str, about: PeerMetadata) -> bool:
        """Return whether an unknown peer shows that this host without `peers` has a group."""
        if self._settings.peers or self._configuration.members or _is_empty(about):
            return False
        self._callers[peer] = about
        return True

    def on_found(self, peers: Mapping[str, str], problem: str) -> None:
        """Record the result of DNS discovery.

        `peers` includes this host. `problem` explains why the list may be incomplete.
        """
        self._peers = peers
        self._unfound = problem

    def _evaluate(self) -> None:
        """Re-evaluate the situation, and create the group if it is time."""
        self.stop()
        if self._configuration.members:
            if self._last_logged:
                log.warning("host %s has joined its group", self._host_id)
            self._waits_for = self._last_logged = ""
            return
        waited_s = self._clock.monotonic() - self._began
        verdict = self._verdict(waited_s)
        if verdict.folders is not None:
            self._found(verdict.folders)
            return
        self._waits_for = verdict.waits_for
        if waited_s >= REPORT_AFTER_S and self._waits_for != self._last_logged:
            self._last_logged = self._waits_for
            log.warning("host %s waits: %s", self._host_id, self._waits_for)
        self._timer = self._call_later(CHECK_S, self._evaluate)

    def _verdict(self, waited_s: float) -> Verdict:
        if self.ticket:
            problem = f": {self.join_problem}" if self.join_problem else ""
            addresses = " or ".join(self._settings.join_addresses)
            return Verdict(f"it is asking the host at {addresses} to add it{problem}")
        if self._settings.join:
            return Verdict(
                f"it was started to join a group: run `quorate member add {self._host_id} "
                "ADDRESS` against a member to add it"
            )
        if self._quarantine:
            return Verdict(
                "its state diverged from the other hosts' and was quarantined: it is re-added "
                "once a majority of the voters is available without it"
            )
        name = self._settings.peers_name
        wanted = self._settings.founders
        unsure = self._unfound and not self._settings.found
        if name is not None and (len(self._peers) != wanted or unsure):
            return Verdict(
                f"the name {name} leads to {listed(sorted(self._peers))}"
                f"{f' ({self._unfound})' if self._unfound else ''}: a new group is created by "
                f"exactly {wanted} hosts (`founders`) when all addresses answer; to join a "
                f"running one, use `quorate member add {self._host_id} ADDRESS`"
            )
        answers = {host: self._about(host) for host in self._peers if host != self._host_id}
        folder = self._journal.folder_id
        ahead = self._settings.found
        if not self._settings.peers and not ahead:
            if waited_s < LISTEN_S and address.parse(self._settings.listen)[1]:
                return Verdict("it is about to create a cluster, unless one already has this host")
            answers |= self._callers
        assert self._mesh is not None
        refusals = {host: self._mesh.refusal(host) for host in answers}
        return decide(
            self._host_id, folder, answers, ahead=ahead, waited_s=waited_s, refusals=refusals
        )

    def _found(self, folders: Mapping[str, str]) -> None:
        members = [Member(host, at, folder=folders[host]) for host, at in self._peers.items()]
        self._begin(Configuration.of(members, self._fresh_bytes(8).hex()))

    def _begin(self, configuration: Configuration) -> None:
        """Start the log with the group's first configuration, and offer it to the other hosts."""
        assert self._driver is not None
        self._driver.bootstrap(
            configuration, campaign=min(self._peers, default="") == self._host_id
        )
        for member in configuration.members:
            self._offer(member.id)
        self._evaluate()

    # --- informing the other hosts ----------------------------------------------------------------

    def _offer(self, peer: str) -> None:
        """Send the first configuration to an initial member that is still empty."""
        assert self._mesh is not None
        about = self._about(peer)
        at, configuration = self._journal.configuration_at(self._journal.last_index)
        begins_here = at == self._journal.base_index == BASE_INDEX
        if peer == self._host_id or not about or not configuration.group or not begins_here:
            return
        if _is_empty(about) and configuration.names(peer, str(about["folder"])):
            message = {"type": FOUND, "configuration": configuration.to_wire()}
            self._mesh.send(peer, message, Lane.URGENT)

    def on_message(self, peer: str, message: Mapping[str, Any]) -> bool:
        """Adopt a first configuration that names this data folder.

        Return False if it is malformed.
        """
        try:
            configuration = Configuration.from_wire(message.get("configuration"))
        except InvariantBroken:
            return False
        mine = configuration.group and configuration.names(self._host_id, self._journal.folder_id)
        if mine and self._driver is not None and not self._configuration.members:
            self._begin(configuration)
        return True
