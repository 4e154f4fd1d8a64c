"""Where hosts are dialled: what this host says of itself, and where it looks for the others.

The law of this file: an address is a hint and never a proof. Whoever answers there proves its id,
and a link that is up is not given up for another address. No address that means "every address of
this machine" gets into a group: nobody can dial it.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Set
from contextlib import suppress
from pathlib import Path

from quorate.core.clock import Timer
from quorate.core.errors import ConfigError
from quorate.core.raft.journal import Journal
from quorate.core.raft.members import Configuration
from quorate.core.storage.private import new_file
from quorate.core.wire import address as addresses
from quorate.core.wire.about import About
from quorate.core.wire.links import Links
from quorate.hosts import folder as folders
from quorate.hosts.config import Settings

log = logging.getLogger("quorate.hosts")

ADDRESS = "address"
"""The key under which a host tells its peers where it is dialled."""
MEMBER_AT = "member_at"
"""The key under which a member tells the log index of its newest configuration."""


def about_membership(host_id: str, journal: Journal) -> About:
    """Return what a handshake tells of this host's membership: nothing if it is not a member."""
    index, configuration = journal.configuration_at(journal.last_index)
    return {MEMBER_AT: index} if host_id in configuration else {}


def was_added_since(journal: Journal, about: About) -> bool:
    """Return whether an unknown peer is a member of this group by a newer configuration.

    A host that was down while members were added must accept them. Otherwise it could neither
    follow such a member nor vote for it.
    """
    ours, theirs = journal.configuration_at(journal.last_index)[0], about.get(MEMBER_AT)
    is_same_group = bool(journal.group) and about.get("group") == journal.group
    return is_same_group and isinstance(theirs, int) and theirs > ours


def is_local(address: str) -> bool:
    """Whether it leads nowhere from another machine."""
    host, _port = addresses.parse(address)
    return addresses.is_wildcard(host) or addresses.is_loopback(host)


def check_dialled(address: str) -> str:
    """The address itself if others can dial it; `ConfigError` otherwise."""
    host, port = addresses.parse(address)
    if port == 0 or addresses.is_wildcard(host):
        raise ConfigError(
            f"nobody can dial {address!r}: give the name or number of one machine, and its port"
        )
    return address


def _on_this_machine(address: str) -> str:
    """What a wildcard means to who dials it here."""
    host, _colon, port = address.rpartition(":")
    if not addresses.is_wildcard(host.strip("[]")):
        return address
    return f"[::1]:{port}" if ":" in host else f"127.0.0.1:{port}"


class OwnAddress:
    """Where others dial this host, and whether the group must be told.

    It is told when the host has moved, and not because the group has another address: that one may
    have been given on purpose (`quorate member address`).
    """

    def __init__(self, host_id: str, settings: Settings, folder: Path) -> None:
        self._host_id = host_id
        self._settings = settings
        self._file = folder / folders.ADDRESS
        self._listening = settings.listen
        self._told = ""
        self._found: str | None = None
        with suppress(OSError, UnicodeDecodeError):
            self._told = self._file.read_text(encoding="utf-8").strip()

    def on_listening(self, address: str) -> None:
        """The host listens there, with the real port."""
        self._listening = address

    def on_found(self, address: str | None) -> None:
        """Where the name of `peers` leads to this host, if it does."""
        self._found = address or self._found

    @property
    def address(self) -> str | None:
        """`advertise`, else this host's own entry in `peers`, else where it listens. When that is
        every address of the machine: where it was found, or None."""
        settings = self._settings
        known = settings.advertise or settings.listed_peers.get(self._host_id) or self._listening
        host, port = addresses.parse(known)
        if addresses.is_wildcard(host):
            return self._found
        return addresses.join(host, port or addresses.parse(self._listening)[1])

    def about(self) -> About:
        """What handshakes say of it."""
        own = self.address
        return {} if own is None else {ADDRESS: own}

    def founders(self) -> dict[str, str]:
        """The hosts of a new group and their addresses, this one included."""
        own = self.address or _on_this_machine(self._listening)
        peers = {**self._settings.listed_peers, self._host_id: own}
        return {peer: _on_this_machine(address) for peer, address in peers.items()}

    def moved_to(self, configuration: Configuration) -> str | None:
        """The address that the group must be told; None while there is nothing to tell."""
        own, member = self.address, configuration.get(self._host_id)
        if member is None:
            if self._settings.join:
                self._remember(own)  # who adds this host says where it is
            return None
        if own is None:
            alone = len(configuration.members) == 1
            here = _on_this_machine(self._listening)
            return here if alone and is_local(member.address) and member.address != here else None
        if member.address == own:
            self._remember(own)
        if self._told == own:
            return None
        self._remember("")  # a host that moves back before it hears of this must tell it again
        return own

    def _remember(self, address: str | None) -> None:
        if address is not None and address != self._told:
            self._told = address
            # What cannot be kept is told once more after the next start.
            with suppress(OSError), new_file(self._file) as file:
                file.write(address.encode() + b"\n")


class PeerBook:
    """Keeps the mesh's peers in step with the members.

    A link that is up is never dialled anew because of an address in the log: a host that catches up
    reads old configurations with old addresses, and would cut itself off. A peer that cannot be
    reached is tried in turn where it says it is, at the log's address and at the configured one. A
    removed member stays reachable for a while, because it must still be told that it is removed.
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
        self._told: dict[str, str] = {}
        self._joined = False
        self._timer: Timer | None = None
        self._stopped = False

    def follow(self, configuration: Configuration) -> None:
        """Dial who is a member now; forget who is none any more, a little later."""
        members = {
            member.id: _usable(member.id, _on_this_machine(member.address))
            for member in configuration.members
            if member.id != self._host_id
        }
        gone = self._members.keys() - members.keys()
        self._members = members
        self._joined = True
        for peer, address in members.items():
            if address is not None and not self._mesh.is_up(peer):
                self._mesh.add_peer(peer, address)
        if gone:
            self._call_later(self.LINGER_S, lambda: self._forget(gone))
        if self._timer is None and not self._stopped:
            self._timer = self._call_later(self.TRY_S, self._on_timer)

    def on_about(self, peer: str, about: About) -> None:
        """A peer that proved its id says where it is. A link that is just being made has its turn
        first; then the peer is dialled there if it cannot be reached."""
        address = _usable(peer, about.get(ADDRESS))
        if address is not None and address != self._told.get(peer):
            self._told[peer] = address
            self._call_later(0, lambda: self._dial_told(peer, address))

    def _dial_told(self, peer: str, address: str) -> None:
        if not self._stopped and peer in self._mesh.peers and not self._mesh.is_up(peer):
            self._mesh.add_peer(peer, address)

    def on_found(self, found: Mapping[str, str]) -> None:
        """Where the name of `peers` leads. Once there is a group, only its members count."""
        self._configured = found
        if not self._joined:
            self._members |= found
        for peer, address in found.items():
            if peer in self._members and not self._mesh.is_up(peer):
                self._mesh.add_peer(peer, address)

    def on_stranger(self, peer: str, about: About) -> None:
        """A host that is not known here proved its id, while this one waits to be joined to a
        group: it is a member that was told to take this host in."""
        if not self._joined:
            self.admit(peer, about)

    def admit(self, peer: str, about: About) -> None:
        """Accept an unknown peer, until a configuration without it is adopted."""
        if self._stopped:
            return
        address = _usable(peer, about.get(ADDRESS))
        if address is None:
            log.warning(
                "host %s wants this host in its group and does not say where it is dialled: "
                "name it in peers here, or set advertise there",
                peer,
            )
            return
        self._members[peer] = self._told[peer] = address
        self._mesh.add_peer(peer, address)

    def _on_timer(self) -> None:
        self._timer = None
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
        """Where the peer may be, the likeliest first."""
        found = (book.get(peer) for book in (self._told, self._members, self._configured))
        return list(dict.fromkeys(address for address in found if address is not None))

    def found(self) -> Mapping[str, str]:
        """Members that do not know where they are dialled, and for which the group has an address
        that leads nowhere from other machines: where this host reaches them."""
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
                self._told.pop(peer, None)

    def stop(self) -> None:
        self._stopped = True
        if self._timer is not None:
            self._timer.cancel()


def _usable(peer: str, address: object) -> str | None:
    """The address if it can be dialled. A peer may tell anything, and logs of older releases hold
    what nobody checked."""
    if not isinstance(address, str):
        return None
    try:
        return check_dialled(address)
    except ConfigError as error:
        log.warning("host %s cannot be dialled where the group has it: %s", peer, error)
        return None
