"""The extra report fields for the dashboard: load, latencies, agents, store moves and events.

The rules of `report.py` apply. Every list is bounded, however many agents there are.
"""

from __future__ import annotations

from heapq import nlargest
from typing import Any, Final

from quorate.hosts.health.counters import latencies_of
from quorate.hosts.model.context import Probe
from quorate.hosts.runtime.runtime import Runtime

BUSIEST_AGENTS: Final = 3
SLOWEST_METHODS: Final = 20
LAST_CUTS: Final = 10
TEXT_CHARS_MAX: Final = 1000
LOAD_KEPT_S: Final = 1.0
LOAD_STALE_S: Final = 60.0


class Details:
    """Collects the details of one host. It measures load only on request, even without agents."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._probe: Probe | None = None
        self._probed_at = float("-inf")
        self._load: dict[str, float | None] = {}

    def take(self) -> dict[str, Any]:
        runtime = self._runtime
        return {
            "load": self._measure(),
            "latency": {name: one.statistics() for name, one in latencies_of(runtime).items()},
            "agents": _agents(runtime),
            "store_moves": _store_moves(runtime),
            "cuts": [event.to_json() for event in runtime.partition.recent()[-LAST_CUTS:]],
            "events": [
                {name: event[name] for name in ("at", "host", "level", "kind")}
                | {"text": _sendable(event["text"])}
                for event in runtime.host_log.recent()
            ],
        }

    def _measure(self) -> dict[str, float | None]:
        """Return the load.

        `cpu` covers the time since the last measurement, or is None if that is old.
        """
        now = self._runtime.clock.monotonic()
        if (age_s := now - self._probed_at) >= LOAD_KEPT_S:
            self._probe = self._probe or self._runtime.seams.make_probe()
            reading, self._probed_at = self._probe(), now
            cpu = max(reading.cpu_machine, reading.cpu_process) if age_s < LOAD_STALE_S else None
            self._load = {"cpu": cpu, "memory": reading.memory}
        return self._load


def _agents(runtime: Runtime) -> dict[str, Any]:
    parts = runtime.agents.parts
    busy = [one for one in parts.activations.here.values() if one.queue or one.turn]
    fullest = nlargest(BUSIEST_AGENTS, busy, key=lambda one: len(one.queue))
    turns = {one: -one.turn.started_at for one in busy if one.turn}
    longest = nlargest(BUSIEST_AGENTS, turns, key=turns.__getitem__)
    methods = (row for row in parts.goals.statistics() if row["calls"])
    return {
        "in_memory": len(parts.activations.here),
        "waiting": sum(len(one.queue) for one in busy),
        "moves": parts.migration.statistics()["moved_total"],
        "restarts": parts.restarts.statistics()["restarts_total"],
        "deadlocks": parts.deadlocks.found,
        "dead_letters": parts.dead_letters.total,
        "busiest": [one.describe() for one in dict.fromkeys(fullest + longest)],
        "methods": nlargest(SLOWEST_METHODS, methods, key=lambda row: row["sum_s"] / row["calls"]),
        "troubles": [
            {"at": at, "name": name, "what": what, "why": _sendable(why)}
            for what, last in (("restart", parts.restarts.last), ("deadlock", parts.deadlocks.last))
            for at, name, why in last
        ],
    }


def _store_moves(runtime: Runtime) -> dict[str, Any] | None:
    if not runtime.stores.is_open:
        return None
    moves: Any = runtime.stores.mover.statistics()
    return {
        "epoch": moves["gaining"]["epoch"],
        "ready": moves["gaining"]["ready"],
        "to_get": moves["gaining"]["pending_partitions"],
        "to_drop": moves["dropping"]["waiting_to_drop"],
    }


def _sendable(text: str) -> str:
    """Truncate a program's error text, and escape what UTF-8 cannot encode."""
    return text[:TEXT_CHARS_MAX].encode(errors="backslashreplace").decode()
