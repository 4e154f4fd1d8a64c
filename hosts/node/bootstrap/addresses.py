"""Tracks the address that this host advertises and the addresses at which it dials its peers.

Invariants:
- An address is only a hint. The host that answers there must still prove its ID.
- A working connection is never dropped in favour of another address.
- A wildcard address never enters the group's configuration, because no peer can dial it.
"""

import logging
from collections.abc import Callable, Mapping, Set
from contextlib import suppress
from pathlib import Path

from quorate.core.errors import ConfigError
from quorate.core.raft.journal import Journal
from quorate.core.raft.members import Configuration
from quorate.core.storage.permissions import new_file
from quorate.core.system.clock import NO_TIMER, Timer
from quorate.core.wire import address as addresses
from quorate.core.wire.mesh_interface import Links
from quorate.core.wire.peer_metadata import PeerMetadata
from quorate.hosts.node.datadir import folder as folders
from quorate.hosts.settings.config import Settings

log = logging.getLogger("quorate.hosts")

ADDRESS = "address"
"""The handshake key for the address that a host advertises."""
MEMBER_AT = "member_at"
"""The handshake key for the log index of a member's newest configuration."""


def about_membership(host_id: str, journal: Journal) -> PeerMetadata:
    """Return the handshake fields about this host's membership, or {} if it is not a member."""
    index, configuration = journal.configuration_at(journal.last_index)
    return {MEMBER_AT: index} if host_id in configuration else {}


def was_added_since(journal: Journal, about: PeerMetadata) -> bool:
    """Return whether an unknown peer is a member of this group by a newer configuration.

    A host that was down while members were added must accept them. Otherwise it could neither
    follow such a member nor vote for it.
    """
    ours = journal.configuration_at(journal.last_index)[0]
    theirs = about.get(MEMBER_AT)
    return _is_same_group(journal, about) and isinstance(theirs, int) and theirs > ours


def was_removed(journal: Journal, peer: str, about: PeerMetadata) -> bool:
    """Return whether an unknown peer belonged to this group until a committed change."""
    index, configuration = journal.configuration_at(journal.last_index)
    is_absent = peer not in configuration and index <= journal.getRaftCommitIndex()
    return _is_same_group(journal, about) and is_absent and not was_added_since(journal, about)


def _is_same_group(journal: Journal, about: PeerMetadata) -> bool:
    return bool(journal.group) and about.get("group") == journal.group


def peer_addresses(host_id: str, configuration: Configuration) -> dict[str, str | None]:
    """Return where to dial each other member, or None for a member whose address is invalid."""
    return {
        member.id: _usable(member.id, _on_this_machine(member.address))
        for member in configuration.members
        if member.id != host_id
    }


def is_local(address: str) -> bool:
    """Return whether the address is loopback or a wildcard, which other machines cannot dial."""
    host, _port = addresses.parse(address)
    return addresses.is_wildcard(host) or addresses.is_loopback(host)


def check_dialled(address: str) -> str:
    """Return the address, or raise `ConfigError` if it is a wildcard or has port 0."""
    host, port = addresses.parse(address)
    if port == 0 or addresses.is_wildcard(host):
        raise ConfigError(
            f"peers cannot dial {address!r}: use the host name or IP address of one machine, and "
            "a port other than 0"
        )
    return address


def _on_this_machine(address: str) -> str:
    """Replace a wildcard address by the loopback address."""
    host, _colon, port = address.rpartition(":")
    if not addresses.is_wildcard(host.strip("[]")):
        return address
    return f"[::1]:{port}" if ":" in host else f"127.0.0.1:{port}"


class OwnAddress:
    """Determines this host's advertised address, and whether the group needs an update.

    The group is updated only when the host's own address has changed. A different address in the
    group's configuration is not enough, because an operator may have set it deliberately with
    `quorate member address`.
    """

    def __init__(self, host_id: str, settings: Settings, folder: Path) -> None:
        self._host_id = host_id
        self._settings = settings
        self._file = folder / folders.ADDRESS
        self._listening = settings.listen
        self._announced = ""
        self._found: str | None = None
        with suppress(OSError, UnicodeDecodeError):
            self._announced = self._file.read_text(encoding="utf-8").strip()

    def on_listening(self, address: str) -> None:
        """Record the listening address, with the port that was actually bound."""
        self._listening = address

    def on_found(self, address: str | None) -> None:
        """Record the address at which DNS discovery found this host, if it did."""
        self._found = address or self._found

    @property
    def address(self) -> str | None:
        """The advertised address: `advertise`, else the entry in `peers`, else the listening
        address.

        If that is a wildcard, the result is the address from DNS discovery, or None.
        """
        settings = self._settings
        known = settings.advertise or settings.listed_peers.get(self._host_id) or self._listening
        host, port = addresses.parse(known)
        if addresses.is_wildcard(host):
            return self._found
        return addresses.join(host, port or addresses.parse(self._listening)[1])

    def about(self) -> PeerMetadata:
        """Return the handshake fields about this host's address."""
        own = self.address
        return {} if own is None else {ADDRESS: own}

    def founders(self) -> dict[str, str]:
        """Return the hosts of a new group and their addresses, including this host."""
        own = self.address or _on_this_machine(self._listening)
        peers = {**self._settings.listed_peers, self._host_id: own}
        return {peer: _on_this_machine(address) for peer, address in peers.items()}

    def moved_to(self, configuration: Configuration) -> str | None:
        """Return the new address to announce to the group, or None if there is none."""
        own = self.address
        member = configuration.get(self._host_id)
        if member is None:
            if self._settings.join or not self._settings.peers:
                self._remember(own)  # its addition or its own bootstrap supplies its address
            return None
        if own is None:
            alone = len(configuration.members) == 1
            here = _on_this_machine(self._listening)
            return here if alone and is_local(member.address) and member.address != here else None
        if member.address == own:
            self._remember(own)
        if self._announced == own:
            return None
        # If the host moves back before this update is confirmed, it must announce again.
        self._remember("")
        return own

    def _remember(self, address: str | None) -> None:
        if address is not None and address != self._announced:
            self._announced = address
            # If the write fails, the address is merely announced again after the next start.
            with suppress(OSError), new_file(self._file) as file:
                file.write(address.encode() + b"\n")


class PeerBook:
    """Keeps the mesh's peers in sync with the group's members.

    An address in the log never replaces a working connection. A host that is catching up reads old
    configurations with old addresses, and would otherwise disconnect itself.

    An unreachable peer is dialled in rotation at its advertised address, the address in the log and
    the configured address. A removed member stays connected for a while, so that it can learn of
    its removal.
    """

    LINGER_S = 5.0
    TRY_S = 1.0

    def __init__(
        self,
        host_id: str,
        mesh: Links,
        settings: Settings,
        call_later: Callable[[float, Callable[[], None]], Timer],
    ) -> None:
        self._host_id = host_id
        self._mesh = mesh
        self._configured = settings.listed_peers
        self._overridden = settings.dial
        self._call_later = call_later
        self._members: dict[str, str | None] = {}
        self._announced: dict[str, str] = {}
        self._joined = False
        self._timer = NO_TIMER
        self._stopped = False

    def follow(self, configuration: Configuration) -> None:
        """Dial the current members, and drop former members after `LINGER_S`."""
        members = peer_addresses(self._host_id, configuration)
        gone = self._members.keys() - members.keys()
        self._members = members
        self._joined = True
        for peer, address in members.items():
            if address is not None and not self._mesh.is_up(peer):
                self._mesh.add_peer(peer, address)
        if gone:
            self._call_later(self.LINGER_S, lambda: self._forget(gone))
        if self._timer is NO_TIMER and not self._stopped:
            self._timer = self._call_later(self.TRY_S, self._on_timer)

    def on_about(self, peer: str, about: PeerMetadata) -> None:
        """Record the address that an authenticated peer advertises.

        A connection that is just being established finishes first. The new address is dialled only
        if the peer is still unreachable then.
        """
        address = _usable(peer, about.get(ADDRESS))
        if address is not None and address != self._announced.get(peer):
            self._announced[peer] = address
            self._call_later(0, lambda: self._dial_announced(peer, address))

    def _dial_announced(self, peer: str, address: str) -> None:
        if not self._stopped and peer in self._mesh.peers and not self._mesh.is_up(peer):
            self._mesh.add_peer(peer, address)

    def on_found(self, found: Mapping[str, str]) -> None:
        """Record the hosts that DNS discovery found.

        Once there is a group, only members are dialled.
        """
        self._configured = found
        if not self._joined:
            self._members |= found
        for peer, address in found.items():
            if peer in self._members and not self._mesh.is_up(peer):
                self._mesh.add_peer(peer, address)

    def on_stranger(self, peer: str, about: PeerMetadata) -> None:
        """Accept an authenticated but unknown peer while this host is waiting to join a group.

        Such a peer is a member that is adding this host.
        """
        if not self._joined:
            self.admit(peer, about)

    def admit(self, peer: str, about: PeerMetadata) -> None:
        """Accept an unknown peer, until a configuration without it is adopted."""
        if self._stopped:
            return
        address = _usable(peer, about.get(ADDRESS))
        if address is None:
            log.warning(
                "host %s is adding this host to its group but advertises no address: add it to "
                "peers on this host, or set advertise on that one",
                peer,
            )
            return
        self._members[peer] = self._announced[peer] = address
        self._mesh.add_peer(peer, address)

    def _on_timer(self) -> None:
        self._timer = NO_TIMER
        if self._stopped:
            return
        for peer, now_at in self._mesh.peers.items():
            if not self._mesh.is_up(peer):
                places = self._places(peer)
                after = places.index(now_at) + 1 if now_at in places else 0
                if places:
                    self._mesh.add_peer(peer, places[after % len(places)])
        self._timer = self._call_later(self.TRY_S, self._on_timer)

    def _places(self, peer: str) -> list[str]:
        """Return the peer's candidate addresses, the most likely first."""
        found = (book.get(peer) for book in (self._announced, self._members, self._configured))
        return list(dict.fromkeys(address for address in found if address is not None))

    def found(self) -> Mapping[str, str]:
        """Return the addresses at which this host reaches members that lack a usable address.

        These members advertise no address, and the group has only a local one for them.
        """
        at = self._mesh.peers
        return {
            peer: at[peer]
            for peer, address in self._members.items()
            if (address is None or is_local(address))
            and self._mesh.is_up(peer)
            and peer not in self._overridden
            and ADDRESS not in self._mesh.about(peer)
            and not is_local(at[peer])
        }

    def _forget(self, gone: Set[str]) -> None:
        if not self._stopped:
            for peer in gone - self._members.keys():
                self._mesh.drop_peer(peer)
                self._announced.pop(peer, None)

    def stop(self) -> None:
        self._stopped = True
        self._timer.cancel()


def _usable(peer: str, address: object) -> str | None:
    """Return the address if it can be dialled, else None.

    A peer may send any value, and logs of earlier releases contain unvalidated addresses.
    """
    if not isinstance(address, str):
        return None
    try:
        return check_dialled(address)
    except ConfigError as error:
        log.warning("the address of host %s cannot be used: %s", peer, error)
        return None
