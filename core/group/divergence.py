"""Detects that a host's state differs from that of the others."""

from collections.abc import Callable, Iterable
from dataclasses import KW_ONLY, dataclass, field
from typing import Any, Literal

from quorate.core.errors import InvariantBroken
from quorate.core.group.group import Group
from quorate.core.group.rpc import Send
from quorate.core.machine.digest import DIGEST_BYTES
from quorate.core.system.clock import NO_TIMER

# --------------------------------------------------------------------------------------------------
# Detects whether this host's state has diverged, by comparing rolling digests at equal indexes.
#
# About once a second, each host reports an applied index and its digest at that index. A report for
# an index that this host has not reached is kept until it has, one per peer. A digest covers all
# history, so a diverged host keeps differing until a snapshot replaces its state. The verdict is:
#
# - In service, if this host and the peers that agree with it are a majority of the voters.
# - Out of service immediately, if the voters that differ are a majority.
# - Out of service after `grace_s`, if a voter differs and neither side has a majority. The faulty
#   host cannot be identified then, and safety takes priority over availability.

GRACE_S = 5.0

View = Literal["agrees", "differs"]
Verdict = Literal["in_service", "undecided", "out_of_service"]


@dataclass(frozen=True, slots=True)
class Report:
    """A peer's digest at an applied index."""

    index: int
    digest: bytes


@dataclass(slots=True)
class PeerView:
    """The result of the latest comparison with one peer."""

    view: View | None = None
    at_index: int = 0
    ahead: Report | None = None
    """The oldest report beyond this host's applied index. Newer ones are ignored until then."""
    compared_total: int = 0


@dataclass(slots=True)
class DigestWatch:
    """Collects the peers' reports and decides whether this host may serve."""

    host_id: str
    grace_s: float = GRACE_S
    peers: dict[str, PeerView] = field(default_factory=dict[str, PeerView])
    differing: set[str] = field(default_factory=set[str])
    """The peers whose latest comparison differed."""
    differing_since: float | None = None
    outvoted: bool = False
    """True if a majority of the voters differ, so this host's state is the wrong one."""

    def on_report(self, peer: str, report: Report, applied_index: int, own: bytes | None) -> None:
        """Handle a report. `own` is this host's digest at `report.index`, if available."""
        view = self.peers.setdefault(peer, PeerView())
        if report.index > applied_index:
            if view.ahead is None:
                view.ahead = report
            return
        if own is not None:
            self._compare(view, report, own)
            if view.view == "differs":
                self.differing.add(peer)
            else:
                self.differing.discard(peer)

    def wanted(self, applied_index: int) -> list[tuple[str, Report]]:
        """Remove and return the stored reports whose index is reached. Pass each to `on_report`."""
        reached: list[tuple[str, Report]] = []
        for peer, view in self.peers.items():
            if view.ahead is not None and view.ahead.index <= applied_index:
                reached.append((peer, view.ahead))
                view.ahead = None
        return reached

    def _compare(self, view: PeerView, report: Report, own: bytes) -> None:
        if report.index < view.at_index:
            return
        view.view = "agrees" if own == report.digest else "differs"
        view.at_index = report.index
        view.compared_total += 1

    def forget(self) -> None:
        """Discard all comparisons, because a snapshot has replaced this host's state."""
        self.peers.clear()
        self.differing.clear()
        self.differing_since = None

    def verdict(self, voters: tuple[str, ...], now: float) -> Verdict:
        """Decide whether this host may serve."""
        differing = self.differing
        if not differing or differing.isdisjoint(voters):
            self.differing_since = None
            return "in_service"
        majority = len(voters) // 2 + 1
        agreeing = {peer for peer, view in self.peers.items() if view.view == "agrees"}
        agreeing.add(self.host_id)
        if len(agreeing.intersection(voters)) >= majority:
            self.differing_since = None
            return "in_service"
        self.outvoted = len(differing.intersection(voters)) >= majority
        if self.outvoted:
            return "out_of_service"
        if self.differing_since is None:
            self.differing_since = now
        return "out_of_service" if now - self.differing_since >= self.grace_s else "undecided"

    def describe(self) -> str:
        """Describe which peers agree or differ, and at which index, for the status and the log."""
        return (
            ", ".join(
                f"{peer} {view.view} at index {view.at_index}"
                for peer, view in sorted(self.peers.items())
                if view.view is not None
            )
            or "nothing compared yet"
        )

    def statistics(self) -> dict[str, object]:
        return {
            "peers": {
                peer: {
                    "view": view.view,
                    "at_index": view.at_index,
                    "compared_total": view.compared_total,
                }
                for peer, view in sorted(self.peers.items())
            }
        }


# --------------------------------------------------------------------------------------------------
# Exchanges state digests with the other hosts.
#
# Each peer gets one small message per interval. Only recent digests are remembered, so a report
# from a host that is ahead is compared as soon as this host applies its index.

DIGEST = "digest"
NEVER = 1 << 63


@dataclass(eq=False, repr=False)
class DigestExchange:
    """Sends and receives digest reports.

    `members()` returns the other members and the voters. `on_out(error)` is called when this host
    must stop serving.
    """

    group: Group
    _: KW_ONLY
    send: Send
    members: Callable[[], tuple[Iterable[str], tuple[str, ...]]]
    on_out: Callable[[InvariantBroken], None]
    interval_s: float = 1.0
    grace_s: float = 5.0

    def __post_init__(self) -> None:
        self.watch = DigestWatch(self.group.host_id, self.grace_s)
        self.verdict: Verdict = "in_service"
        self._wanted_at = NEVER
        self._timer = NO_TIMER
        self._stopped = False

    def start(self) -> None:
        self._timer = self.group.scheduler.call_later(self.interval_s, self._tick)

    def _tick(self) -> None:
        if self._stopped:
            return
        machine = self.group.machine
        if machine.applied_index:
            message = {"type": DIGEST, "index": machine.applied_index, "digest": machine.digest}
            for peer in self.members()[0]:
                self.send(peer, message)
        self._evaluate()
        if not self._stopped:
            self.start()

    def on_message(self, peer: str, message: dict[str, Any]) -> bool:
        """Handle a report. Return False if the message is not a well-formed report."""
        index, digest = message.get("index"), message.get("digest")
        if (
            type(index) is not int
            or not 0 < index < NEVER
            or type(digest) is not bytes
            or len(digest) != DIGEST_BYTES
        ):
            return False
        machine = self.group.machine
        report = Report(index, digest)
        self.watch.on_report(peer, report, machine.applied_index, machine.digest_at(index))
        if index > machine.applied_index:
            self._wanted_at = min(self._wanted_at, index)
        if self.watch.differing or self.verdict != "in_service":
            self._evaluate()
        return True

    def on_applied(self, index: int) -> None:
        """After each applied entry, compare the stored reports whose index is reached."""
        if index < self._wanted_at:
            return
        self._wanted_at = NEVER
        machine = self.group.machine
        for peer, report in self.watch.wanted(index):
            own = machine.digest_at(report.index)
            self.watch.on_report(peer, report, index, own)
        for view in self.watch.peers.values():
            if view.ahead is not None:
                self._wanted_at = min(self._wanted_at, view.ahead.index)

    def on_snapshot_installed(self) -> None:
        self.watch.forget()
        self._wanted_at = NEVER

    def _evaluate(self) -> None:
        if self._stopped or self.verdict == "out_of_service":
            return
        self.verdict = self.watch.verdict(self.members()[1], self.group.clock.monotonic())
        if self.verdict == "out_of_service":
            self.on_out(
                InvariantBroken(
                    f"the state of host {self.group.host_id!r} differs from that of the other "
                    f"hosts ({self.watch.describe()}); it has stopped serving and keeps its files"
                )
            )

    def stop(self) -> None:
        self._stopped = True
        self._timer.cancel()

    def statistics(self) -> dict[str, object]:
        return {"verdict": self.verdict, **self.watch.statistics()}
