"""Lets a host ask a running cluster to add it, for `join="address:port"` and after it has left.

The request is a ticket in the host's handshake, so it is authenticated like any peer. The member
that sees the ticket passes it to the leader, and refuses the connection until the host is added.
"""

import asyncio
from typing import Final

from quorate.core.errors import QuorateError
from quorate.core.wire.handshake import Code, Refusal
from quorate.core.wire.peer_metadata import PeerMetadata
from quorate.hosts.node.bootstrap.addresses import ADDRESS
from quorate.hosts.node.bootstrap.bootstrap import TICKET
from quorate.hosts.node.membership.leader_requests import ask_leader
from quorate.hosts.node.membership.voters import JOIN
from quorate.hosts.node.runtime.runtime import Runtime
from quorate.hosts.settings.config import HOST_ID

CHECK_S: Final = 0.5
JOIN_TIMEOUT_S: Final = 10.0
REQUESTS_MAX: Final = 64


async def ask_to_join(runtime: Runtime) -> None:
    """Dial the hosts at the `join` addresses for as long as this host has a ticket."""
    bootstrap = runtime.bootstrap
    addresses = runtime.settings.join_addresses
    while bootstrap.ticket:
        if runtime.host_id in runtime.configuration and runtime.group.leader is not None:
            with runtime.group.error_log.attempt("the confirmation that this host is a member"):
                # A host that has left may not have its own removal in its log.
                await runtime.group.read_point("linearizable", JOIN_TIMEOUT_S)
                if runtime.host_id in runtime.configuration:
                    runtime.folder.journal.set_ticket("")
                    runtime.raft.wake()
        elif addresses:
            problems = await asyncio.gather(*(_dial(runtime, address) for address in addresses))
            bootstrap.join_problem = "; ".join(dict.fromkeys(problems)) if all(problems) else ""
        await asyncio.sleep(CHECK_S)


async def _dial(runtime: Runtime, address: str) -> str:
    """Make the host at `address` a peer. Return what prevents that, or ""."""
    try:
        peer = await runtime.mesh.who_is_at(address)
    except OSError as error:
        return f"{str(error) or 'no answer'}; it must be a peer address, not an admin address"
    if peer == runtime.host_id or not HOST_ID.fullmatch(peer):
        return f"the host there has the ID {peer!r:.70}; give the peer address of another host"
    if not runtime.mesh.is_up(peer):
        runtime.peer_book.admit(peer, {ADDRESS: address})
    return ""


class JoinRequests:
    """Passes the requests of hosts that want to join to the leader."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._pending: set[str] = set()
        self._problems: dict[str, str] = {}
        """Why each host's last request failed. Its next connection is refused with that reason."""

    def on_ticket(self, peer: str, about: PeerMetadata) -> Refusal:
        """Begin to add a host, and return the refusal of its present connection."""
        runtime = self._runtime
        problem = self._problems.pop(peer, "")
        if ADDRESS not in about:
            problem = "it listens on all interfaces: set `advertise` to the address for its peers"
        elif not runtime.configuration.members or runtime.group.is_removed():
            return Refusal(Code.BUSY, f"host {runtime.host_id!r} is not a member itself")
        elif peer not in self._pending and len(self._pending) < REQUESTS_MAX:
            self._pending.add(peer)
            self._runtime.tasks.spawn(self._forward(peer, about))
        if problem:
            return Refusal(Code.UNKNOWN, f"host {peer!r} was not added, because {problem}")
        return Refusal(Code.BUSY, f"host {peer!r} is being added")

    async def _forward(self, peer: str, about: PeerMetadata) -> None:
        group = self._runtime.group
        request = [peer, about[ADDRESS], about[TICKET]]
        try:
            await ask_leader(group, JOIN, request, JOIN_TIMEOUT_S, group.check_running)
        except QuorateError as error:
            if len(self._problems) >= REQUESTS_MAX:
                self._problems.clear()
            self._problems[peer] = str(error)
        finally:
            self._pending.discard(peer)
