"""Part two of the demo: one key at every consistency level during a network partition."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, ClassVar

from quorate.chaos.demo.level_checker import Record, guarantees
from quorate.chaos.demo.level_tables import tables
from quorate.chaos.demo.level_workload import LevelWorkload
from quorate.chaos.demo.view import View
from quorate.chaos.live.cluster.cluster import Network
from quorate.chaos.live.runner.scenario import POLL_S, Scenario
from quorate.core.errors import Timeout

SIDES = {"a": "majority", "b": "majority", "c": "minority"}
LIKES = {"a": 3, "c": 2}
"""The host that writes on each side of the partition, and what it adds to the counter."""
WRITE_LEVELS = ("strong", "session", "eventual", "crdt")
READ_LEVELS = ("linearizable", "bounded", "session", "other session", "local", "crdt")
FIRST_VALUE = "before the cut"
CALL_S = 120.0
"""A generous timeout, in case the machine is busy."""
FAILING_WRITE_S, FAILING_READ_S = 2.0, 1.0
"""Short timeouts for calls that are expected to fail, since those may wait until the deadline."""


class LevelScenario(Scenario):
    """Three hosts that talk through relays. Each step returns its part of the record."""

    network: ClassVar[Network] = "relay"

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, LevelWorkload)
        self._reports: dict[str, int] = {}
        """The number of each host's newest report before the partition healed."""

    async def prepare(self) -> None:
        """Write the key and wait until every host has it."""
        await self.all("open")
        await self._write("a", "strong", FIRST_VALUE)

        async def replicated() -> bool:
            return set((await self._read_all("local")).values()) == {FIRST_VALUE}

        await _until(replicated, "the first write to reach every host")

    async def partition(self) -> Record:
        """Silently isolate the minority and wait until both sides detect the partition."""
        began = time.monotonic()
        await self.lab.links.partition(["c"])
        states: dict[str, str] = {}
        for host, side in SIDES.items():
            unreachable = [other for other in SIDES if SIDES[other] != side]
            answer = await self.must(host, "detect", unreachable=unreachable)
            states[host], self._reports[host] = answer["state"], answer["report"]
        return {"ms": _ms_since(began), "states": states}

    async def writes(self) -> list[Record]:
        """Write the key at every level on both sides. Read each session write back at once."""
        rows: list[Record] = []
        for level in WRITE_LEVELS:
            for host, likes in LIKES.items():
                value = likes if level == "crdt" else f"{level} at {host}"
                row = await self._write(host, level, value)
                if level == "session" and row["ok"]:
                    read = await self.ask(host, "read", level="session", within_s=CALL_S)
                    row["read_back"] = read.get("value")
                rows.append(row)
        return rows

    async def _write(self, host: str, level: str, value: Any) -> Record:
        within_s = FAILING_WRITE_S if (level, SIDES[host]) == ("strong", "minority") else CALL_S
        answer = await self.ask(host, "write", level=level, value=value, within_s=within_s)
        return {"level": level, "host": host, "side": SIDES[host], "value": value, **answer}

    async def reads(self) -> list[Record]:
        """Read the key at every level on both sides, concurrently."""
        tokens = await self.all("token")

        async def read(level: str, host: str) -> Record:
            arguments = {"level": level}
            if level == "other session":
                [other] = LIKES.keys() - {host}
                arguments = {"level": "session", "token": tokens[other]["token"]}
            fails = level in ("bounded", "other session")
            fails |= (level, SIDES[host]) == ("linearizable", "minority")
            within_s = FAILING_READ_S if fails else CALL_S
            answer = await self.ask(host, "read", within_s=within_s, **arguments)
            return {"level": level, "host": host, "side": SIDES[host], **answer}

        return await asyncio.gather(*(read(level, host) for level in READ_LEVELS for host in LIKES))

    async def reconcile(self) -> Record:
        """Heal the partition, then wait for convergence and the reconciliation reports."""
        began = time.monotonic()
        await self.lab.links.heal()
        record: Record = {}

        async def converged() -> bool:
            local, likes = await asyncio.gather(self._read_all("local"), self._read_all("crdt"))
            record.update(same_ms=_ms_since(began), local=local, likes=likes)
            return len(set(local.values())) == 1 and set(likes.values()) == {sum(LIKES.values())}

        await _until(converged, "the hosts to converge after healing")
        record["reports"] = {
            host: (await self.must(host, "report", after=after))["report"]
            for host, after in self._reports.items()
        }
        record["reported_ms"] = _ms_since(began)
        record["linearizable"] = await self._read_all("linearizable")
        return record

    async def promote(self) -> Record:
        """Promote the local value to a strong write, so that reads at every level return it."""
        answer = await self.ask("b", "promote", within_s=CALL_S)
        return {**answer, "linearizable": await self._read_all("linearizable")}

    async def _read_all(self, level: str) -> dict[str, Any]:
        """Return the value that each host reads, or the name of its error."""
        reads = (self.ask(host, "read", level=level, within_s=CALL_S) for host in self.hosts)
        answers = zip(self.hosts, await asyncio.gather(*reads), strict=True)
        return {host: answer.get("value", answer.get("error")) for host, answer in answers}


async def play(folder: Path, view: View) -> Record:
    """Run the scenario, and return its record, including `held`."""
    view.begin("starting three new hosts to compare consistency levels during a network partition")
    record: Record = {"sides": SIDES}
    async with LevelScenario(folder) as scenario:
        await scenario.prepare()
        cut = record["cut"] = await scenario.partition()
        states = ", ".join(f"{host} {state}" for host, state in cut["states"].items())
        view.echo(f"isolated host c; partition detected after {cut['ms']} ms: {states}")
        record["writes"] = await scenario.writes()
        view.echo("wrote the key at each level on both sides; now reading it at each level")
        record["reads"] = await scenario.reads()
        heal = record["heal"] = await scenario.reconcile()
        view.echo(f"healed the partition; all hosts converged after {heal['same_ms']} ms")
        record["promoted"] = await scenario.promote()
        view.echo("promoted the winning value to a strong write with promote()")
    for head, rows in tables(record):
        view.table(head, rows)
    checked = guarantees(record)
    view.guarantees(checked)
    record["promises"] = {one.key: one.held for one in checked}
    record["held"] = all(one.held for one in checked)
    return record


async def _until(condition: Callable[[], Awaitable[bool]], what: str) -> None:
    until = time.monotonic() + CALL_S
    while not await condition():
        if time.monotonic() > until:
            raise Timeout(f"waited {CALL_S:g} s for {what}")
        await asyncio.sleep(POLL_S)


def _ms_since(began: float) -> int:
    return round((time.monotonic() - began) * 1000)
