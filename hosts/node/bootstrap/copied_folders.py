"""Logs that this host's folder is a copy, and that copied folders prevent an election."""

from collections.abc import Callable

from quorate.core.raft.driver import RaftDriver
from quorate.core.system.clock import NO_TIMER, Timer
from quorate.hosts.node.bootstrap.bootstrap import REPORT_AFTER_S, Bootstrap
from quorate.hosts.node.datadir.folder import RESTORED
from quorate.hosts.node.logs.host_log import HostLog


class CopiedFolderCheck:
    """Checks every few seconds, while no leader is known, whether copies are the reason."""

    def __init__(
        self,
        bootstrap: Bootstrap,
        host_log: HostLog,
        call_later: Callable[[float, Callable[[], None]], Timer],
    ) -> None:
        self._bootstrap = bootstrap
        self._host_log = host_log
        self._call_later = call_later
        self._timer = NO_TIMER
        self._logged: str | None = None
        self._stopped = False

    def start(self, driver: RaftDriver) -> None:
        """Warn if this folder is a copy, and start checking."""
        if doubt := driver.journal.doubt:
            text = f"{doubt}; this host has no vote until it has caught up"
            if doubt == RESTORED:
                text += ". Remove the setting before the next start"
            self._host_log.tell("group.notice", text, "warning")
        self.on_leader(driver.node.leader)

    def on_leader(self, leader: str | None) -> None:
        """Start checking when the leader is lost, and stop when one is known."""
        self._timer.cancel()
        self._logged = None
        if leader is None and not self._stopped:
            self._timer = self._call_later(REPORT_AFTER_S, self._check)

    def stop(self) -> None:
        """Stop checking. Safe to call twice."""
        self._stopped = True
        self._timer.cancel()

    def _check(self) -> None:
        self._timer = self._call_later(REPORT_AFTER_S, self._check)
        why = self._bootstrap.waits_for_copies()
        if why is not None and why != self._logged:
            self._host_log.tell("group.notice", f"no leader can be elected: {why}", "warning")
        self._logged = why
