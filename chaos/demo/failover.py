"""Part one of the demo: kills the leader under full load, and verifies every acknowledged write."""

import asyncio
import time
from collections import deque
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from quorate.chaos.demo.view import Row, Snapshot, View
from quorate.chaos.demo.write_ledger import Copy, Ledger, Verdict
from quorate.chaos.demo.write_workload import WriteWorkload
from quorate.chaos.live.runner.scenario import Scenario

WRITERS = 128
UNLIMITED = 1e9
"""Each writer keeps one write in flight, so the machine's speed sets the load."""
ELECTION_MAX_S = 15.0
CATCH_UP_MAX_S = 120.0
AFTER_S = 2.0
STATUS_S = 0.1
BEHIND_S = 0.2
"""A host has caught up when it has applied what the leader had committed this long ago."""
RATE_WINDOW_S = 1.0


@dataclass
class Member:
    """The state of one host process, as the process reported it."""

    state: str = "starting"
    """One of "starting", "up" and "killed"."""
    status: dict[str, Any] = field(default_factory=dict)
    acks: deque[tuple[float, int]] = field(default_factory=lambda: deque(maxlen=100))
    """(time, acknowledged writes) from the most recent reports."""

    @property
    def applied(self) -> int:
        return self.status.get("applied_index") or 0

    def writes_per_s(self) -> float:
        since = time.monotonic() - RATE_WINDOW_S
        return sum(count for at, count in self.acks if at >= since) / RATE_WINDOW_S


class FailoverScenario(Scenario):
    """Three hosts under write load. The record of the writes is kept outside the hosts."""

    def __init__(self, folder: Path, **settings: Any) -> None:
        super().__init__(folder, WriteWorkload, **settings)
        self.worker["status_s"] = STATUS_S
        self.ledger = Ledger()
        self.members = {host: Member() for host in self.hosts}
        self.first_ack_at: dict[int, float] = {}
        """Maps each term to the time of its first acknowledged write."""
        self._commits: deque[tuple[float, int]] = deque(maxlen=2000)
        self._copy = Copy()

    def _on_event(self, host: str, event: dict[str, Any]) -> None:
        super()._on_event(host, event)
        member, kind = self.members[host], event["k"]
        if kind == "acks":
            member.acks.append((time.monotonic(), self.ledger.on_acks(event)))
        elif kind == "status":
            member.status = event
            self._commits.append((event["t"], event.get("commit_index") or 0))
        elif kind == "term":
            self.first_ack_at.setdefault(event["term"], event["t"])
        elif kind == "ready":
            member.state = "up"
        elif kind == "dump":
            self._copy.add(event["writer"], event["items"])

    async def kill(self, host: str) -> None:
        await self.lab.kill(host)
        self.members[host] = Member("killed")

    async def start(self, host: str) -> None:
        """Restart a host. Its writers start as soon as it listens."""
        self.members[host] = Member()
        await self.lab.start_host(host)

    @property
    def leader(self) -> str | None:
        """The host that reports itself as leader in the highest term."""
        terms = {
            member.status["term"]: host
            for host, member in self.members.items()
            if member.status.get("leader") == host
        }
        return terms[max(terms)] if terms else None

    async def wait_for_leader(self) -> str:
        await self.wait_for(lambda: self.leader is not None, CATCH_UP_MAX_S, "a leader")
        assert self.leader is not None
        return self.leader

    @property
    def committed(self) -> int:
        """The highest commit index in the hosts' latest reports."""
        return max(member.status.get("commit_index") or 0 for member in self.members.values())

    def snapshot(self) -> Snapshot:
        rows: list[Row] = []
        for host, member in self.members.items():
            cells: list[object] = [host, member.state]
            if member.status:
                cells += [member.status["role"], member.status["term"], member.applied]
                cells += [max(0, self.committed - member.applied), round(member.writes_per_s())]
            rows.append([str(cell) for cell in cells])
        return Snapshot(self.ledger.acked_count, rows)

    def caught_up(self, host: str) -> bool:
        """Return whether the host has applied what was committed a moment ago."""
        member = self.members[host]
        moment = member.status.get("t", 0.0) - BEHIND_S
        return member.applied >= max([1, *(index for at, index in self._commits if at <= moment)])

    async def verify(self) -> list[Verdict]:
        """Stop the load, wait for the replicas to converge, and check each against the record."""
        await self.stop_load()
        await self.all("flush")
        idle_at = time.monotonic()

        def converged() -> bool:
            return all(
                member.status.get("t", 0.0) > idle_at and member.applied >= self.committed
                for member in self.members.values()
            )

        await self.wait_for(converged, CATCH_UP_MAX_S, "all replicas to converge")
        writers = sorted({*self.ledger.acked, *self.ledger.unknown})
        verdicts: list[Verdict] = []
        for host in self.hosts:
            self._copy = Copy()
            self._copy.counters = (await self.must(host, "dump", writers=writers))["counters"]
            verdicts.append(self.ledger.verify(host, self._copy))
        return verdicts


async def play(folder: Path, view: View, seconds: float) -> dict[str, Any]:
    """Run the scenario with `seconds` of load before the kill, and return its figures."""
    scenario = FailoverScenario(folder)
    async with view.following(scenario.snapshot):
        view.begin("starting three hosts")
        began = time.monotonic()
        async with scenario:
            leader = await scenario.wait_for_leader()
            took_ms = _ms(time.monotonic() - began)
            view.echo(f"{leader} is leader after {took_ms} ms; all three write now")
            figures = await _fail_over(scenario, view, seconds)
    view.figures(figures)
    return figures


async def _fail_over(scenario: FailoverScenario, view: View, seconds: float) -> dict[str, int]:
    ledger = scenario.ledger
    await scenario.start_load(WRITERS, UNLIMITED)
    await asyncio.sleep(seconds)
    before = ledger.acked_count

    leader = await scenario.wait_for_leader()
    term, killed_at = scenario.members[leader].status["term"], time.monotonic()
    await scenario.kill(leader)
    view.echo(f"killed leader {leader} (kill -9) after {before} acknowledged writes")

    def took_over() -> bool:
        return max(scenario.first_ack_at, default=0) > term and scenario.leader is not None

    await scenario.wait_for(took_over, ELECTION_MAX_S, "a new leader that acknowledges writes")
    first_ack_at = min(at for later, at in scenario.first_ack_at.items() if later > term)
    failover_ms = _ms(first_ack_at - killed_at)
    view.echo(
        f"{scenario.leader} is the new leader; writes resumed {failover_ms} ms after the kill"
    )
    await asyncio.sleep(AFTER_S)

    view.echo(f"restarted {leader} while the other hosts keep writing")
    restarted_at = time.monotonic()
    await scenario.start(leader)
    caught_up_at = await scenario.wait_for(
        lambda: scenario.caught_up(leader), CATCH_UP_MAX_S, f"{leader} to catch up"
    )
    catch_up_ms = _ms(caught_up_at - restarted_at)
    view.echo(f"{leader} caught up {catch_up_ms} ms after its restart")
    await asyncio.sleep(AFTER_S / 2)

    view.echo(f"comparing {ledger.acked_count} acknowledged writes with all three replicas")
    verdicts = await scenario.verify()
    for verdict in verdicts:
        for example in verdict.examples:
            view.echo(example)
    return {
        "acked": ledger.acked_count,
        "lost": max(verdict.lost + verdict.wrong for verdict in verdicts),
        "duplicated": max(verdict.duplicated for verdict in verdicts),
        "failover_ms": failover_ms,
        "writes_per_s": round(before / seconds),
        "catch_up_ms": catch_up_ms,
        "unknown": ledger.unknown_count,
        "checked": sum(verdict.checked for verdict in verdicts),
    }


def _ms(seconds: float) -> int:
    return round(seconds * 1000)
