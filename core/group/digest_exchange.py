"""Exchanges state digests with the other hosts. `digest_watch.py` evaluates them.

Each peer gets one small message per interval. Only recent digests are remembered, so a report from
a host that is ahead is compared as soon as this host applies its index.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from quorate.core.clock import Timer
from quorate.core.errors import InvariantBroken
from quorate.core.group.digest_watch import DigestWatch, Report, Verdict
from quorate.core.group.group import Group
from quorate.core.group.rpc import Send
from quorate.core.machine.digest import DIGEST_BYTES

DIGEST = "digest"
NEVER = 1 << 63


class DigestExchange:
    """Sends and receives digest reports.

    `members()` returns the other members and the voters. `on_out(error)` is called when this host
    must stop serving.
    """

    def __init__(
        self,
        group: Group,
        *,
        send: Send,
        members: Callable[[], tuple[Iterable[str], tuple[str, ...]]],
        on_out: Callable[[InvariantBroken], None],
        interval_s: float = 1.0,
        grace_s: float = 5.0,
    ) -> None:
        self._group = group
        self._send = send
        self._members = members
        self._on_out = on_out
        self._interval_s = interval_s
        self.watch = DigestWatch(group.host_id, grace_s)
        self.verdict: Verdict = "in_service"
        self._wanted_at = NEVER
        self._timer: Timer | None = None
        self._stopped = False

    def start(self) -> None:
        self._timer = self._group.scheduler.call_later(self._interval_s, self._tick)

    def _tick(self) -> None:
        if self._stopped:
            return
        machine = self._group.machine
        if machine.applied_index:
            message = {"type": DIGEST, "index": machine.applied_index, "digest": machine.digest}
            for peer in self._members()[0]:
                self._send(peer, message)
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
        machine = self._group.machine
        report = Report(index, digest)
        self.watch.on_report(peer, report, machine.applied_index, machine.digest_at(index))
        if index > machine.applied_index:
            self._wanted_at = min(self._wanted_at, index)
        if self.watch.differing or self.verdict != "in_service":
            self._evaluate()
        return True

    def on_applied(self, index: int) -> None:
        """Compare the stored reports whose index has been reached. Called for every applied
        entry.
        """
        if index < self._wanted_at:
            return
        self._wanted_at = NEVER
        machine = self._group.machine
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
        self.verdict = self.watch.verdict(self._members()[1], self._group.clock.monotonic())
        if self.verdict == "out_of_service":
            self._on_out(
                InvariantBroken(
                    f"the state of host {self._group.host_id!r} differs from that of the other "
                    f"hosts ({self.watch.describe()}); it has stopped serving and keeps its files"
                )
            )

    def stop(self) -> None:
        self._stopped = True
        if self._timer is not None:
            self._timer.cancel()

    def statistics(self) -> dict[str, object]:
        return {"verdict": self.verdict, **self.watch.statistics()}
