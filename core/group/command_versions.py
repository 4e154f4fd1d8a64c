"""Decides which command version the group uses, and when it switches to a newer one.

A host of an older release would stop at a command that it does not know. So a version is used only
once every member has announced that it supports it, and no operator has postponed it. The log then
records the version permanently, and connections from older hosts are rejected.

`COMMAND_VERSION_MIN` is the floor. A host below it is always rejected, and a leader raises an older
state to it without waiting for absent members, unless one that is connected runs the previous
release.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final, Protocol

from quorate.core.calls.retry import Backoff
from quorate.core.errors import NotCommitted, OutcomeUnknown, QuorateError
from quorate.core.group.signals import Signal
from quorate.core.group.submitter import Applied, Submitter
from quorate.core.machine import commands, results
from quorate.core.machine.machine import Machine
from quorate.core.system.clock import Clock
from quorate.core.values import codec
from quorate.core.version import (
    COMMAND_VERSION,
    COMMAND_VERSION_MIN,
    PREVIOUS_RELEASE,
    VERSION,
)
from quorate.core.wire.mesh_interface import Links
from quorate.core.wire.peer_metadata import PeerMetadata

RELEASE: Final = "release"
COMMANDS: Final = "commands"
COMMANDS_MAX: Final = "commands_max"
"""The handshake fields: a host's release, its newest command version and its `limit`."""
ANNOUNCEMENT: Final[PeerMetadata] = {RELEASE: VERSION, COMMANDS: COMMAND_VERSION}

NAMESPACE: Final = "quorate"
POSTPONED_KEY: Final = "postponed"
"""Holds [the version that was postponed, the limit], so that the decision outlasts its member."""
FINALIZED_KEY: Final = "finalized"
"""Holds the command version up to which an operator has overridden the limits."""
STORE_RETRY_S: Final = 0.5
STORE_TIMEOUT_S: Final = 5.0


class VersionedGroup(Protocol):
    """The part of `Group` that this module uses."""

    host_id: str
    clock: Clock
    submitter: Submitter

    @property
    def machine(self) -> Machine: ...
    def check_running(self) -> None: ...
    async def read_point(self, level: str, timeout: float | None) -> Machine: ...
    async def propose(
        self, command: commands.Command, size_bytes: int, timeout: float | None
    ) -> Applied: ...


class CommandVersions:
    """The command versions of the group and of its members, as one host knows them.

    Attributes:
        limit: The newest version that this host lets the group switch to by itself, or None.
        peers: Returns the IDs of the other members, except initial hosts that have never arrived.
        about: Returns the latest handshake fields of a peer.
        runs_previous: Returns whether a peer is connected and runs `PREVIOUS_RELEASE`.
        is_raise_blocked: Whether this host, as the leader, found that it may not raise the state
            to the floor.
        rejected: The hosts whose release cannot apply this group's log, each with the reason.
        on_rejected: Called when a host is added to `rejected`.
        switched: Notified when this host learns of a switch, and when it stops.
    """

    def __init__(self, group: VersionedGroup) -> None:
        self._group = group
        self._batch_version = COMMAND_VERSION_MIN
        self.limit: int | None = None
        self.peers: Callable[[], Sequence[str]] = tuple[str, ...]
        self.about: Callable[[str], PeerMetadata] = lambda peer: {}
        self.runs_previous: Callable[[str], bool] = lambda peer: False
        self.is_raise_blocked = False
        self.rejected: dict[str, str] = {}
        self.on_rejected: Callable[[], object] = tuple[str, ...]
        self.switched = Signal(asyncio.Future)

    # --- what the members announce ----------------------------------------------------------------

    def announcement(self) -> PeerMetadata:
        """Return this host's handshake fields."""
        limit = {} if self.limit is None else {COMMANDS_MAX: self.limit}
        return {**ANNOUNCEMENT, **limit}

    def release_of(self, host: str) -> str | None:
        """Return a member's release, or None if it has announced nothing to this process."""
        about = self._about(host)
        return str(about[RELEASE]) if RELEASE in about else None

    def supported_by(self, host: str) -> int | None:
        """Return a member's newest command version, or None as `release_of` does."""
        about = self._about(host)
        return _supported(about) if about else None

    def _about(self, host: str) -> PeerMetadata:
        return self.announcement() if host == self._group.host_id else self.about(host)

    def why_rejected(self, peer: str, about: PeerMetadata) -> str:
        """Return why the connection of a host that announces `about` is rejected, or ""."""
        self.rejected.pop(peer, None)
        version = self._group.machine.command_version
        reason = why_too_old(peer, about)
        if not reason and _supported(about) < version:
            reason = (
                f"the log of this group has commands of version {version}, but the release of host "
                f"{peer} supports only {_supported(about)}: install the release of the other hosts "
                "there, and restart it"
            )
        if reason:
            self.rejected[peer] = reason
            self.on_rejected()
        return reason

    # --- switching --------------------------------------------------------------------------------

    def why_not(self, version: int) -> str:
        """Return what the operator must do before the group can use `version`, or "" if nothing."""
        if self._group.machine.command_version >= version:
            return ""
        # Below the floor, only a member that could still be rolled back is a reason to wait.
        if version == COMMAND_VERSION_MIN and not any(map(self.runs_previous, self.peers())):
            return ""
        if lacking := self._lacking(version):
            return f"start or upgrade {', '.join(lacking)}"
        return "run `quorate upgrade finalize`" if self._is_postponed(version) else ""

    def next_version(self) -> int:
        """Return the newest command version that the group can switch to now, or 0."""
        newer = range(COMMAND_VERSION, self._group.machine.command_version, -1)
        usable = (v for v in newer if v >= COMMAND_VERSION_MIN and not self.why_not(v))
        return next(usable, 0)

    def _lacking(self, version: int) -> list[str]:
        return [peer for peer in self.peers() if _supported(self.about(peer)) < version]

    def _is_postponed(self, version: int) -> bool:
        members = (self._group.host_id, *self.peers())
        limits = [self._about(host).get(COMMANDS_MAX) for host in members]
        postponed, stored_limit = self._stored(POSTPONED_KEY) or (0, None)
        if version <= postponed:
            limits.append(stored_limit)
        is_limited = any(type(limit) is int and limit < version for limit in limits)
        return is_limited and (self._stored(FINALIZED_KEY) or 0) < version

    def _stored(self, key: str) -> Any:
        row = self._group.machine.kv_get(key, NAMESPACE)
        return None if row is None else codec.decode_value(row.value)

    async def _store(self, key: str, value: object, timeout_s: float) -> None:
        command = commands.put(key, codec.encode_value(value), ns=NAMESPACE)
        _, _, result = await self._group.propose(command, 32, timeout_s)
        results.raise_for(result, f"storing that the upgrade is {key}")

    def postpone(self, limit: int) -> None:
        """Keep the group at or below a command version. Call this before the host connects."""
        self.limit = max(limit, COMMAND_VERSION_MIN)

    async def store_postponement(self) -> None:
        """Store this host's limit in the group, retrying until that succeeds or is too late."""
        machine = self._group.machine
        while self.limit is not None and max(self.limit, machine.command_version) < COMMAND_VERSION:
            # There may be no leader yet. The announcement holds meanwhile.
            async with Backoff(STORE_RETRY_S, on=QuorateError):
                await self._group.read_point("linearizable", STORE_TIMEOUT_S)
                supported = filter(None, map(self.supported_by, self.peers()))
                limit = min([self.limit, *supported])
                postponed, stored_limit = self._stored(POSTPONED_KEY) or (0, 0)
                if postponed < COMMAND_VERSION or limit < stored_limit:
                    await self._store(POSTPONED_KEY, [COMMAND_VERSION, limit], STORE_TIMEOUT_S)
                return

    async def finalize(self, timeout_s: float) -> int:
        """Switch to this release's command version despite all limits; see `finalize_upgrade`."""
        group, version = self._group, COMMAND_VERSION
        until = group.clock.monotonic() + timeout_s
        machine = await group.read_point("linearizable", timeout_s)
        if machine.command_version >= version:
            return machine.command_version
        if lacking := self._lacking(version):
            raise NotCommitted(
                f"the upgrade to command version {version} cannot be finalized yet: start or "
                f"upgrade {', '.join(lacking)}, and repeat the call. Nothing was changed"
            )
        await self._store(FINALIZED_KEY, version, max(0.0, until - group.clock.monotonic()))
        if not await self.wait_for_switch(version, until - group.clock.monotonic()):
            raise OutcomeUnknown(
                f"the decision is stored, but the switch to command version {version} was not "
                "confirmed in time. It follows once the leader has heard from every member"
            )
        return machine.command_version

    async def wait_for_switch(self, version: int, timeout_s: float) -> bool:
        """Return whether the leader switches to `version` in time. Raises `Stopped`."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while self._group.machine.command_version < version:
                    self._group.check_running()
                    await self.switched.wait()
        return self._group.machine.command_version >= version

    # --- this host's batches ----------------------------------------------------------------------

    def use(self, version: int) -> None:
        """Mark batches with this version even before the switch, so that its tick marks folders."""
        self._batch_version = max(self._batch_version, version)

    def encode_batch(
        self,
        session: int,
        ack_low: int,
        batch: Sequence[commands.Command],
        fences: Sequence[bytes],
    ) -> bytes:
        """Encode a batch that this host proposes."""
        version = max(self._batch_version, self._group.machine.command_version)
        return commands.encode_batch(session, ack_low, batch, version, fences)


def why_too_old(peer: str, about: PeerMetadata) -> str:
    """Return why a host that announces `about` is below the floor, or "" if it is not."""
    if _supported(about) >= COMMAND_VERSION_MIN:
        return ""
    return (
        f"host {peer} runs a release before {PREVIOUS_RELEASE}, which cannot work with quorate "
        f"{VERSION}: put the old release back on the hosts that run {VERSION} and upgrade the "
        f"whole cluster to {PREVIOUS_RELEASE} first, or stop all hosts and start them on {VERSION}"
    )


def runs_previous(mesh: Links, peer: str) -> bool:
    """Return whether a peer is connected and runs `PREVIOUS_RELEASE`."""
    return mesh.is_up(peer) and mesh.about(peer).get(RELEASE) == PREVIOUS_RELEASE


def _supported(about: PeerMetadata) -> int:
    """Return the newest command version that a host has announced, or 0."""
    version = about.get(COMMANDS)
    return version if type(version) is int else 0
