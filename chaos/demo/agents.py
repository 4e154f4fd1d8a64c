"""Part three of the demo: agents on three hosts, one of which is killed under load.

All figures are measured from the callers' side.
"""

import asyncio
import time
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from itertools import cycle, islice
from pathlib import Path
from typing import Any, ClassVar

from quorate.chaos.demo.agent_checker import Record, acknowledged, check, guarantees
from quorate.chaos.demo.agent_workload import START_S, AgentWorkload
from quorate.chaos.demo.view import Row, View
from quorate.chaos.live.runner.scenario import Scenario
from quorate.consistency.check.history import History, Operation
from quorate.core.errors import Timeout
from quorate.core.structures.histogram import percentile

SHOPS = 300
BRANCHES = 9
MOVES = 6
RATE = 600
"""Calls per second across all callers. The demo lowers the rate on a slow machine."""
KEEPS_UP_S = 0.1
ACT_EVERY = 8
LINES = 100
"""Lines per second that each host sends to the scribe, at the full rate."""
RAMP_STEP_S, BETWEEN_MOVES_S, AFTER_S = 1.0, 0.25, 1.5
RECOVERY_MAX_S = 20.0
SCRIBE = "scribe"


class AgentScenario(Scenario):
    """Three hosts that run the agents of `AgentWorkload`."""

    calls_per_client: ClassVar[float] = 10.0
    """Per second. A client must finish its pause before the load can change."""

    async def wait_ready(self) -> None:
        """Wait until every host can run agents, and knows that the others can."""
        await self.lab.ready(START_S)
        await self.all("wait_for_classes", hosts=len(self.hosts))

    async def start_agents(self, cls: str, names: Sequence[str], **where: str) -> None:
        """Start agents, spreading the requests over all hosts."""
        hosts = self.lab.answering
        await asyncio.gather(
            *(
                self.must(host, "start", cls=cls, names=names[n :: len(hosts)], **where)
                for n, host in enumerate(hosts)
            )
        )

    async def where(self, prefix: str) -> dict[str, str]:
        """Map each agent name that starts with `prefix` to its host."""
        return (await self.must(self.lab.answering[0], "locate", prefix=prefix))["hosts"]

    async def epochs_on(self, host: str, prefix: str) -> dict[str, int]:
        """Map the name of each agent on `host` that starts with `prefix` to its epoch."""
        found = await self.must(self.lab.answering[0], "locate", prefix=prefix)
        return {name: found["epochs"][name] for name, at in found["hosts"].items() if at == host}

    async def call_shops(self, names: Sequence[str], rate: float, act_every: int) -> None:
        """Replace the load by `rate` calls per second in total; see `AgentWorkload.aim`."""
        await self.all("aim", names=names, act_every=act_every)
        per_host = rate / len(self.hosts)
        clients = max(1, round(per_host / self.calls_per_client))
        await self.start_load(clients, per_host / clients)

    async def recovery_times(
        self, epochs: Mapping[str, int], since: float, call_s: float, timeout_s: float
    ) -> list[float]:
        """Call each shop from every host until it answers in a newer epoch than in `epochs`.

        The first calls time out after `call_s`. Later ones wait longer, for an overloaded host.

        Returns:
            For each shop, the seconds from `since` to its first such answer.

        Raises:
            Timeout: Some shops had not answered after `timeout_s`.
        """
        first: dict[str, float] = {}
        while waiting := [name for name in epochs if name not in first]:
            if time.monotonic() > since + timeout_s:
                raise Timeout(f"waited {timeout_s:g} s for {len(waiting)} agents to answer again")
            for answer in (await self.all("probe", names=waiting, within_s=call_s)).values():
                for name, (_, epoch, at) in answer["sales"].items():
                    if epoch > epochs[name]:
                        first[name] = min(at, first.get(name, at))
            call_s = min(2 * call_s, timeout_s)
        return [at - since for at in first.values()]

    async def final_history(self, shops: Sequence[str]) -> History:
        """Stop the load, record the totals of the shops, and return the whole history."""
        await self.stop_load()
        await self.must(self.lab.answering[0], "read_totals", names=shops)
        return self.folder.history()


async def play(folder: Path, view: View) -> Record:
    """Start, call, stop and move agents, then kill a host. Return the record, including `held`."""
    view.begin("starting three new hosts to run agents (actors)")
    names = [f"shop:{n:03d}" for n in range(SHOPS)]
    async with AgentScenario(folder, AgentWorkload) as scenario:
        await scenario.wait_ready()
        record = await start_shops(scenario, names)
        view.echo(f"started {SHOPS} agents in {record['started_ms']} ms: {_counts(record)}")
        record["anywhere"] = await call_from_every_host(scenario, names[0])
        view.echo(f"called {names[0]} from every host: {record['anywhere']['totals']}")
        owner = record["owner"] = await stop_owner(scenario)
        view.echo(
            f"stopped an owner: its {owner['agents']} agents on {owner['hosts']} hosts stopped "
            f"{owner['gone_ms']} ms later"
        )
        rate = await ramp_up(scenario, names)
        view.echo(f"every host now calls every agent: {rate} calls per second, with strong writes")
        moves = record["moves"] = await move_scribe(scenario, LINES * rate / RATE)
        view.echo(
            f"moved an agent {MOVES} times under load: {moves['failed']} calls failed, "
            f"the longest wait was {moves['pause_ms']} ms"
        )
        calm_until_ns = time.monotonic_ns()
        kill = record["kill"] = await kill_follower(scenario, names, view)
        view.echo(
            f"all {kill['agents']} recovered on {' and '.join(kill['now'])}: "
            f"p50 {kill['p50_ms']} ms, p99 {kill['p99_ms']} ms after the kill"
        )
        await asyncio.sleep(AFTER_S)
        await scenario.must(scenario.lab.answering[0], "read_lines", name=SCRIBE)
        history = await scenario.final_history(names)
    sales, resource = acknowledged(history, "turn"), scenario.resource.ledger
    calm = _latencies(op for op in sales if op.end is not None and op.end < calm_until_ns)
    record["calls"] = {"acked": len(sales), **_percentiles(calm)}
    record["acts"] = {"accepted": len(resource.accepted), "turned_away": resource.refused}
    record.update(check(history))
    checked = guarantees(record)
    record["promises"] = {one.key: one.held for one in checked}
    record["held"] = all(one.held for one in checked)
    view.table(("event", "count", "result"), summary(record))
    view.guarantees(checked, record["examples"])
    return record


async def start_shops(scenario: AgentScenario, names: list[str]) -> Record:
    """Start the shops on any hosts with capacity."""
    began = time.monotonic()
    await scenario.start_agents("Shop", names)
    took_ms = _ms(time.monotonic() - began)
    places = await scenario.where("shop:")
    return {"started": len(places), "started_ms": took_ms, "spread": spread(places)}


async def call_from_every_host(scenario: AgentScenario, name: str) -> Record:
    """Call one agent from each host in turn."""
    answers = [await scenario.must(host, "sell", name=name) for host in scenario.hosts]
    totals = [answer["total"] for answer in answers]
    return {"totals": totals, "slowest_ms": max(answer["took_ms"] for answer in answers)}


async def stop_owner(scenario: AgentScenario) -> Record:
    """Stop an agent that owns others, and wait until they are gone from every host."""
    branches = [f"branch:{n}" for n in range(BRANCHES)]
    await scenario.start_agents("Chain", ["chain"])
    for host, branch in zip(cycle(scenario.hosts), branches, strict=False):
        await scenario.must(host, "start", cls="Shop", names=[branch], owner="chain", on=host)
    places = await scenario.where("branch:")
    began = (await scenario.must(scenario.hosts[-1], "close", name="chain"))["began"]
    gone = await scenario.all("wait_until_gone", names=["chain", *branches])
    return {
        "agents": len(places),
        "hosts": len(set(places.values())),
        "gone_ms": _ms(max(answer["at"] for answer in gone.values()) - began),
        "gone": len(places) == BRANCHES and not await scenario.where("branch:"),
    }


async def ramp_up(scenario: AgentScenario, names: list[str]) -> int:
    """Raise the load to a rate that the machine sustains, and return that rate.

    A host that falls seconds behind loses its lease, and the scribe then loses its in-memory lines.
    """
    for rate in (RATE // 16, RATE // 4, RATE):
        await scenario.call_shops(names, rate, ACT_EVERY)
        began_ns = time.monotonic_ns()
        await asyncio.sleep(RAMP_STEP_S)
        sales = acknowledged(scenario.folder.history(), "turn")
        latencies = _latencies(op for op in sales if op.start >= began_ns)
        if not latencies or percentile(latencies, 50) > KEEPS_UP_S:
            await scenario.call_shops(names, rate // 4, ACT_EVERY)
            return rate // 4
    return RATE


async def move_scribe(scenario: AgentScenario, lines_per_s: float) -> Record:
    """Move a scribe between hosts while every host sends it lines without waiting."""
    await scenario.start_agents("Scribe", [SCRIBE], on=scenario.hosts[0])
    await scenario.all("start_stream", name=SCRIBE, rate=lines_per_s)
    for host in islice(cycle(scenario.hosts), 1, MOVES + 1):
        await asyncio.sleep(BETWEEN_MOVES_S)
        await scenario.must(host, "move", name=SCRIBE, to=host)
    await asyncio.sleep(BETWEEN_MOVES_S)
    await scenario.all("end_stream")
    lines = [op for op in scenario.folder.history().operations if op.f == "line"]
    waits = _latencies(lines)
    return {
        "moves": MOVES,
        "lines": len(lines),
        "failed": sum(op.outcome != "ok" for op in lines),
        "pause_ms": _ms(max(waits, default=0.0)),
        "p50_ms": _ms(percentile(waits or [0.0], 50)),
    }


async def kill_follower(scenario: AgentScenario, names: list[str], view: View) -> Record:
    """Kill a follower with SIGKILL and measure how soon its agents answer again."""
    spared = (await scenario.lab.leader(START_S), (await scenario.where(SCRIBE))[SCRIBE])
    victim = next(host for host in scenario.hosts if host not in spared)
    epochs = await scenario.epochs_on(victim, "shop:")
    killed_at = time.monotonic()
    await scenario.lab.kill(victim)
    view.echo(f"killed host {victim} (kill -9), which was running {len(epochs)} agents")
    times = await scenario.recovery_times(epochs, killed_at, RECOVERY_MAX_S, RECOVERY_MAX_S)
    now = await scenario.where("shop:")
    return {
        "host": victim,
        "agents": len(epochs),
        "now": sorted({now.get(name, "") for name in epochs}),
        **_percentiles(times),
        "back": set(now) == set(names) and victim not in now.values(),
    }


def summary(record: Record) -> list[Row]:
    """Return the rows of the summary table."""
    call, owner, moves, kill = (record[key] for key in ("calls", "owner", "moves", "kill"))
    return [
        (
            "agents started",
            f"{record['started']} on {_counts(record)}",
            f"{record['started_ms']} ms",
        ),
        (
            "one agent called from every host",
            f"totals {', '.join(map(str, record['anywhere']['totals']))}",
            f"{record['anywhere']['slowest_ms']} ms at most",
        ),
        (
            "owner stopped, with its agents",
            f"{owner['agents']} on {owner['hosts']} hosts",
            f"all stopped after {owner['gone_ms']} ms",
        ),
        (
            "agent moved under load",
            f"{moves['moves']} moves during {moves['lines']} calls",
            f"call latency p50 {moves['p50_ms']} ms, max {moves['pause_ms']} ms",
        ),
        (
            f"kill -9 of host {kill['host']}",
            f"{kill['agents']} agents, now on {', '.join(kill['now'])}",
            f"recovered after {kill['p50_ms']} ms (p50), {kill['p99_ms']} ms (p99)",
        ),
        (
            "strong calls acknowledged",
            f"{call['acked']}, each on disk on a majority",
            f"p50 {call['p50_ms']} ms, p99 {call['p99_ms']} ms before the kill",
        ),
        (
            "external side effects",
            f"{record['acts']['accepted']} accepted",
            f"{record['acts']['turned_away']} rejected for a stale epoch",
        ),
    ]


def spread(places: Mapping[str, str]) -> dict[str, int]:
    """Count the agents on each host."""
    return dict(sorted(Counter(places.values()).items()))


def _counts(record: Record) -> str:
    return ", ".join(f"{host} {count}" for host, count in record["spread"].items())


def _latencies(operations: Iterable[Operation]) -> list[float]:
    return [(op.end - op.start) / 1e9 for op in operations if op.end is not None]


def _percentiles(seconds: Sequence[float]) -> dict[str, Any]:
    return {f"p{percent}_ms": _ms(percentile(seconds or [0.0], percent)) for percent in (50, 99)}


def _ms(seconds: float) -> float:
    milliseconds = seconds * 1000
    return round(milliseconds, 1) if milliseconds < 10 else round(milliseconds)
