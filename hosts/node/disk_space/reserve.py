"""Keeps a reserve free on a majority of the disks, so that data can still be read and deleted.

A host's headroom is its free space above the reserve. While that is ample, the host sends nothing.

    disk.headroom [bytes] -> None
"""

import math
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from quorate.core.errors import QuorateError
from quorate.core.group.group import Group
from quorate.core.group.rpc import Reply
from quorate.core.group.space_quota import COPIES
from quorate.core.raft.driver import RaftDriver
from quorate.core.system.clock import NO_TIMER
from quorate.hosts.node.datadir.folder import DataFolder
from quorate.hosts.node.datadir.free_pages import free_pages_bytes
from quorate.hosts.node.disk_space.data_growth import adds_data
from quorate.hosts.node.disk_space.usage import DiskUsage
from quorate.hosts.node.logs.host_log import HostLog
from quorate.hosts.node.stores.stores import Stores

HEADROOM: Final = "disk.headroom"
RESERVE_BYTES_MAX: Final = 256 << 20
AMPLE_BYTES: Final = 1 << 30
AMPLE_CHECK_S, LOW_CHECK_S = 1.0, 0.1
REPORT_VALID_S: Final = 5.0
REFUSAL_SHOWN_S: Final = 10.0
SCAN_EVERY_S: Final = 60.0
TRANSFER_EVERY_S: Final = 10.0


@dataclass(eq=False, repr=False)
class DiskReserve:
    """Measures this host's disk, and sets the quota from the headroom of the reachable voters."""

    group: Group
    folder: DataFolder
    disk: DiskUsage
    stores: Stores
    reaches: Callable[[str], bool]
    host_log: HostLog

    def __post_init__(self) -> None:
        self.reserve_bytes = 0
        self.headroom_bytes = math.inf
        self._reports: dict[str, tuple[float, float]] = {}
        """By peer, its headroom and when that expires."""
        self._timer = NO_TIMER
        self._transfer_at = self._scan_at = self._refused_at = -math.inf
        self._raft: RaftDriver | None = None
        self._is_refusal_logged = False
        self.group.requests.handle(HEADROOM, self._on_report)
        self.group.space.adds_data = partial(adds_data, self.group)

    @property
    def is_refusing(self) -> bool:
        """Whether this host has just refused writes. In a burst, that begins above the reserve."""
        is_recent = self.group.clock.monotonic() < self._refused_at + REFUSAL_SHOWN_S
        return is_recent or self.group.space.has_refused

    @property
    def is_near(self) -> bool:
        """Whether the disk will soon be down to its reserve, or already is."""
        return self.headroom_bytes < self.reserve_bytes

    def start(self, raft: RaftDriver) -> None:
        """Check the disk from now on."""
        self._raft = raft
        self.check()

    def stop(self) -> None:
        """End the checks. Safe to call twice."""
        self._raft = None
        self._timer.cancel()

    def check(self) -> None:
        """Measure the disk, tell the other members if it is low, and renew the quota."""
        if (raft := self._raft) is None:
            return
        group = self.group
        was_low = self.headroom_bytes < math.inf
        with suppress(OSError, QuorateError):  # a failing disk is reported by its next write
            self._measure()
        if is_low := was_low or self.headroom_bytes < math.inf:
            for member in raft.node.configuration.members:
                if member.id != group.host_id:
                    group.requests.notify(member.id, HEADROOM, [self.headroom_bytes])
            self._limit_copies(raft)
        if self.is_near and group.clock.monotonic() >= self._scan_at:
            self._scan_at = group.clock.monotonic() + SCAN_EVERY_S
            self.disk.refresh()  # so that health can say what uses the disk
        self._set_quota(raft)
        self._log_refusals()
        self._timer.cancel()
        if self.reserve_bytes or self._reports:  # most simulated disks have no size
            wait_s = LOW_CHECK_S if is_low or self._reports else AMPLE_CHECK_S
            self._timer = group.scheduler.call_later(wait_s, self.check)

    def _measure(self) -> None:
        free_bytes, disk_bytes = self.folder.space()
        self.reserve_bytes = min(RESERVE_BYTES_MAX, disk_bytes // 3)
        if not disk_bytes or free_bytes >= AMPLE_BYTES + self.reserve_bytes:
            self.headroom_bytes = math.inf
            return
        # New data reuses free pages, so deleting helps even if the file is too large to be copied.
        files = self.disk.files()
        largest = max(files.values(), key=lambda file: file.map.used_bytes(), default=None)
        reusable_bytes = min(free_pages_bytes(largest) if largest else 0, self.reserve_bytes // 2)
        # What only a log holds so far is about to be stored a second time.
        unwritten_bytes = self.folder.state.store.dirty_bytes
        unwritten_bytes += files["stores/log"].live_bytes() if "stores/log" in files else 0
        self.headroom_bytes = free_bytes + reusable_bytes - unwritten_bytes - self.reserve_bytes

    def _limit_copies(self, raft: RaftDriver) -> None:
        """Shorten the logs and the history as the disk fills, in favour of live data."""
        kept_bytes = max(self.headroom_bytes / 2, self.reserve_bytes / 8)
        raft.maintenance.room_bytes = kept_bytes
        self.group.machine.fit_events(kept_bytes)
        if self.stores.is_open:
            self.stores.replica.log.room_bytes = kept_bytes

    def _set_quota(self, raft: RaftDriver) -> None:
        group = self.group
        now = self.group.clock.monotonic()
        self._reports = {peer: report for peer, report in self._reports.items() if report[1] > now}
        known = {peer: report[0] for peer, report in self._reports.items()}
        known[group.host_id] = self.headroom_bytes
        voters = list(filter(self.reaches, group.voters()))
        ranked = sorted(((known.get(voter, math.inf), voter) for voter in voters), reverse=True)
        majority = ranked[: raft.node.configuration.quorum]
        room_bytes = majority[-1][0] if majority else self.headroom_bytes
        pending_bytes = group.submitter.proposer.inflight_bytes
        pending_bytes += self.stores.replica.writer.unsynced_bytes if self.stores.is_open else 0
        if group.space.has_refused:
            self._refused_at = now
        group.space.is_critical = room_bytes < -self.reserve_bytes / 2
        # The other hosts spend the same room until the next check.
        group.space.renew((room_bytes - COPIES * pending_bytes) / max(1, len(voters)))
        # The others will fill this disk, and a leader would then fail their calls.
        is_outgrown = self.headroom_bytes <= 0 and room_bytes > self.reserve_bytes
        if is_outgrown and group.leads and now >= self._transfer_at:
            self._transfer_at = now + TRANSFER_EVERY_S
            raft.transfer(majority[0][1], lambda _: None)

    def _log_refusals(self) -> None:
        """Log the first refused write, and the moment at which there is room again."""
        if self.is_refusing and not self._is_refusal_logged:
            self._is_refusal_logged = True
            text = (
                "this host refuses new data, because the cluster's disks lack space: delete data, "
                "or enlarge the disks"
            )
            self.host_log.tell("disk.refusing", text, "warning")
        elif self._is_refusal_logged and not (self.is_refusing or self.group.space.is_full):
            self._is_refusal_logged = False
            self.host_log.tell("disk.accepting", "this host accepts new data again")

    def _on_report(self, peer: str, args: list[Any], reply: Reply) -> None:
        if args and isinstance(args[0], int | float):
            is_first = peer not in self._reports
            self._reports[peer] = args[0], self.group.clock.monotonic() + REPORT_VALID_S
            if is_first:
                self.check()
        reply(None)
