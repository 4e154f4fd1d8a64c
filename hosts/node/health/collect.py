"""Collects the health reports of all members, on demand and without a leader or a quorum.

An unreachable member is asked through a host that reaches it, so that a broken link is not mistaken
for a dead host.

    health.report [host, with details] -> that host's report (`report.py`), forwarded if necessary
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from quorate.core.errors import NotCommitted, QuorateError, Stopped
from quorate.hosts.api.health import QUEUES_SHOWN, Findings, Report, evaluate
from quorate.hosts.node.health.blocked_work import BlockedWork
from quorate.hosts.node.health.client_registry import ClientRegistry
from quorate.hosts.node.health.queues import QueueActivity
from quorate.hosts.node.health.report import AgentCounts, DetailCollector, report_of
from quorate.hosts.node.health.stop_check import ok_to_stop
from quorate.hosts.node.health.voters import voter_problems
from quorate.hosts.node.membership.voter_records import VoterRecords
from quorate.hosts.node.runtime.runtime import Runtime
from quorate.hosts.node.runtime.upgrade_check import HEALTH_REPORT
from quorate.hosts.topics import backlog

REACHABILITY: Final = "admin.reachability"
ROUND_RATIO: Final = 0.4
"""The share of the caller's timeout for each of the two rounds of requests."""
WORKERS_RATIO: Final = 0.15
"""The share for asking about workers, which happens only if a queue seems to have none."""
HAND_ON_S: Final = 10.0
COPIES_WAIT_S: Final = 2.0
"""How long `ok_to_stop` waits for the store updates that are under way."""


class HealthCollector:
    """Makes and answers the health requests of one host. `status` is `Host.status`."""

    def __init__(self, runtime: Runtime, status: Callable[[], dict[str, Any]]) -> None:
        self._runtime = runtime
        self._status = status
        self._requests = runtime.group.requests
        self._agent_counts = AgentCounts(runtime.group)
        parts = runtime.agents.parts
        self.stalled = BlockedWork(runtime.group, parts.hosts, parts.run_index)
        self.clients = ClientRegistry(runtime)
        self.queues = QueueActivity(runtime.group, runtime.queues, self.clients)
        self._details = DetailCollector(runtime)
        self.admin_certificates: Callable[[], object] = lambda: None
        self.token_problems: dict[str, str] = {}
        self._requests.handle(HEALTH_REPORT, self._on_asked)
        self._requests.handle(
            REACHABILITY, lambda peer, args, reply: reply(runtime.mesh.reachability())
        )

    async def health(self, timeout_s: float) -> dict[str, Any]:
        """Return the result of `api.health.evaluate` for a new survey. Raises `Stopped`."""
        return evaluate(await self.find(timeout_s, details=False))

    async def ok_to_stop(self, host: str, timeout_s: float) -> dict[str, Any]:
        """Return the result of `stop_check.ok_to_stop` for a new survey. Raises `Stopped`."""
        found = await self.find(timeout_s / 2, details=False)
        return await ok_to_stop(self._runtime, found, host, min(timeout_s / 2, COPIES_WAIT_S))

    async def find(self, timeout_s: float, *, details: bool) -> Findings:
        """Collect the reports that arrive within the timeout. Raises `Stopped`."""
        me = self._runtime.host_id
        round_s = timeout_s * ROUND_RATIO
        own = self._report(details, ended=("stopping", "stopped"))
        found = Findings(me, {me: own})
        if own["in_service"]:
            found.agents = await self._agent_counts.take()
            rows = self._runtime.agents.parts.hosts.rows.values()
            found.are_all_drained = bool(rows) and all(row.draining for row in rows)
            found.stalled = await self.stalled.find()
            if own["ready"]:
                records = VoterRecords(self._runtime.group)
                found.voter_problems = voter_problems(self._runtime.configuration, records)
            for _ in range(2):
                routes = {host: found.relay_for(host) for host in found.absent}
                await asyncio.gather(
                    *(
                        self._ask(found, (by, to), details, round_s)
                        for to, by in routes.items()
                        if by
                    )
                )
            # Without a leader the state may be stale, and an absent host may have the workers.
            if own["ready"] and found.leader and not found.absent:
                group = self._runtime.group
                found.missing_stages = group.machine.jobs.missing_stages(group.time.now_ms())
                found.backlogs = backlog.recorded(group.machine, QUEUES_SHOWN)
                found.old_backlogs = backlog.recorded_old(group.machine, QUEUES_SHOWN)
                found.unserved = await self.queues.unserved(timeout_s * WORKERS_RATIO)
        return found

    async def _ask(
        self, found: Findings, route: tuple[str, str], details: bool, timeout_s: float
    ) -> None:
        (by, host), wall = route, self._runtime.clock.wall
        found.tried.add(route)
        began = wall()
        with suppress(QuorateError, TimeoutError):
            async with asyncio.timeout(timeout_s):
                report = await self._requests.ask(by, HEALTH_REPORT, [host, details], timeout_s)
            ahead_s = report["at"] - min(max(began, report["at"]), wall())
            found.reports[host] = {**report, "clock_ahead_s": ahead_s}

    def _on_asked(self, peer: str, args: list[Any], reply: Callable[[object], None]) -> None:
        host, details = args[:2]
        try:
            if host == self._runtime.host_id:
                reply(self._report(details, ended=("stopped",)))
            else:
                asked = self._requests.ask_nowait(host, HEALTH_REPORT, args, HAND_ON_S)
                asked.add_done_callback(lambda done: reply(done.exception() or done.result()))
        except Exception as error:  # a health check must never stop a host
            if not isinstance(error, QuorateError):
                text = f"this host cannot build its health report: {error!r}"
                self._runtime.host_log.tell("problem", text, "warning", same=HEALTH_REPORT)
            reply(NotCommitted(repr(error)))

    def _report(self, details: bool, ended: tuple[str, ...]) -> Report:
        status = self._status()
        if status["state"] in ended or self._runtime.driver is None:
            raise Stopped(f"host {status['host']!r} is {status['state']}")
        report = report_of(self._runtime, status, self.clients.lasting_errors())
        report["admin_certificates"] = self.admin_certificates()
        report["token_problems"] = dict(self.token_problems)
        return report | self._details.take() if details else report
