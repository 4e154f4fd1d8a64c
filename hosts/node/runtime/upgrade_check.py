"""Keeps this host out of a cluster of the previous release whose upgrade is not finalized.

Such a cluster is below `COMMAND_VERSION_MIN`, and this release cannot work at its version. Only a
confirmed leader knows the committed version, because any other host may be behind.

The host asks before it writes to its folder. If no leader answers then, perhaps because an election
needs this host's vote, it starts and keeps asking until its own state has reached the version.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple, cast

from quorate.core.errors import QuorateError, Unavailable, WrongDataFolder
from quorate.core.group import command_versions
from quorate.core.group.cluster_time import ASK_TIME
from quorate.core.group.deadlines import Deadlines
from quorate.core.group.group import Group
from quorate.core.group.rpc import PeerRpc
from quorate.core.group.transport import ID_BITS
from quorate.core.raft.journal import Journal
from quorate.core.system.clock import Scheduler
from quorate.core.version import COMMAND_VERSION_MIN, PREVIOUS_RELEASE, VERSION
from quorate.core.wire.mesh import Mesh
from quorate.core.wire.mesh_interface import Links
from quorate.core.wire.peer_metadata import PeerMetadata
from quorate.hosts.node.bootstrap.addresses import OwnAddress, peer_addresses
from quorate.hosts.node.datadir.folder import latest_configuration, read_log
from quorate.hosts.node.runtime.dependencies import HostDependencies
from quorate.hosts.node.runtime.wiring import auth_of
from quorate.hosts.settings.config import Settings

HEALTH_REPORT: Final = "health.report"
ASK_TIMEOUT_S: Final = 5.0
"""How long a start waits for a leader's answer. It outlasts an election."""
ASK_AGAIN_S: Final = 0.1


class StoredMember(NamedTuple):
    """What a host needs from its data folder in order to connect to the other members."""

    host_id: str
    peers: dict[str, str]
    about: PeerMetadata


def member_below_floor(host_id: str, data: Path, settings: Settings) -> StoredMember | None:
    """Return the member that a folder stores, if it has peers and may be below the floor."""
    with suppress(QuorateError), read_log(data) as log:  # the opening reports an unusable folder
        if log is None or log.lmdb.store.command_version >= COMMAND_VERSION_MIN:
            return None
        journal = Journal(log)
        members = peer_addresses(host_id, latest_configuration(journal))
        peers = {peer: at for peer, at in members.items() if at}
        peers |= {peer: at for peer, at in settings.listed_peers.items() if peer in members}
        about = {
            **command_versions.ANNOUNCEMENT,
            **OwnAddress(host_id, settings, data).about(),
            "folder": log.identity.get("folder", ""),
            "group": journal.group,
        }
        return StoredMember(host_id, peers, about) if peers else None
    return None


async def check_before_opening(
    member: StoredMember, settings: Settings, listen: str, dependencies: HostDependencies
) -> None:
    """Ask the cluster for its version, without writing anything.

    Raises:
        WrongDataFolder: The cluster's upgrade is not finalized.
        ConfigError: An address or a certificate cannot be used.
    """
    host_id, peers, about = member
    loop = asyncio.get_running_loop()
    clock = dependencies.clock
    deadlines = Deadlines(clock, cast(Scheduler, loop))
    mesh = Mesh(
        host_id=host_id,
        cluster_id=settings.cluster,
        listen=listen,
        peers=peers,
        on_message=lambda peer, message: requests.on_message(peer, message),
        about=lambda peer: about,
        why_not=command_versions.why_too_old,
        clock=clock,
        auth=auth_of(settings),
        dial_overrides=settings.dial,
    )
    requests: PeerRpc = PeerRpc(
        host_id=host_id,
        send=mesh.send,
        clock=clock,
        deadlines=deadlines,
        make_future=loop.create_future,
        run_id=dependencies.rng.getrandbits(ID_BITS),
    )
    try:
        await mesh.start()
        with suppress(TimeoutError):
            async with asyncio.timeout(ASK_TIMEOUT_S):
                await _ask_peers(mesh, requests)
    finally:
        deadlines.stop()
        await mesh.close()


async def _ask_peers(mesh: Links, requests: PeerRpc) -> None:
    """Ask until a leader confirms the floor, or no peer can be running the previous release."""
    while True:
        await asyncio.sleep(ASK_AGAIN_S)
        links = mesh.reachability()
        previous = [peer for peer in links if command_versions.runs_previous(mesh, peer)]
        if not previous and all(link["connected"] or link["problem"] for link in links.values()):
            return
        for peer in previous:
            if await _confirms_floor(requests, peer):
                return


async def check_until_raised(
    group: Group, mesh: Links, on_refused: Callable[[WrongDataFolder], None]
) -> None:
    """Call `on_refused` if the cluster turns out to wait for `quorate upgrade finalize`."""
    try:
        while (version := group.machine.command_version) < COMMAND_VERSION_MIN:
            if group.versions.is_raise_blocked:
                raise _refusal(group.host_id, version)
            if group.leader is not None and command_versions.runs_previous(mesh, group.leader):
                await _confirms_floor(group.requests, group.leader)
            await asyncio.sleep(ASK_AGAIN_S)
    except WrongDataFolder as refusal:
        on_refused(refusal)


async def _confirms_floor(requests: PeerRpc, peer: str) -> bool:
    """Return whether `peer` leads a cluster that has reached the floor.

    Raises:
        WrongDataFolder: It leads, and does not switch without an operator.
    """
    try:
        # Only a leader that has applied all entries of earlier terms tells the time.
        await requests.ask(peer, ASK_TIME, [], ASK_TIMEOUT_S)
        report = await requests.ask(peer, HEALTH_REPORT, [peer, False], ASK_TIMEOUT_S)
    except Unavailable:
        return False
    if report["upgrade_waits_for"]:
        raise _refusal(requests.host_id, report["command_version"])
    return report["command_version"] >= COMMAND_VERSION_MIN


def _refusal(host_id: str, version: int) -> WrongDataFolder:
    return WrongDataFolder(
        f"host {host_id!r} cannot run quorate {VERSION} yet, because its cluster has not finished "
        f"the upgrade to {PREVIOUS_RELEASE} and uses command version {version}: start every member "
        f"on {PREVIOUS_RELEASE}, run `quorate upgrade finalize`, and then upgrade this host again"
    )
