"""Network faults, injected by the proxy on each link.

A fault restores exactly the links that it changed, and skips links that already have a fault. Its
effect is measured with the hosts' own traffic counters.
"""

from collections import Counter
from collections.abc import Mapping
from random import Random
from typing import ClassVar

from quorate.chaos.faults.partitions import Pair
from quorate.chaos.live.cluster.links import OPEN, Condition
from quorate.chaos.live.faults.fault import ActiveFault, Counters, Fault, FaultContext, FaultEffect
from quorate.chaos.process.errors import LabError
from quorate.core.system.tasks import shield

SETTLE_S = 0.1
"""The time for bytes in flight to arrive after a link is cut."""
SHARE_SILENT = 0.5
RTT_GREW_MS = 3.0
HOLE = Condition("black_hole")
NO_PACKETS = (
    "Toxiproxy forwards TCP streams, so it cannot drop, duplicate, corrupt or reorder single "
    "packets."
)


def numbers(counters: Counters, pair: Pair) -> dict[str, float] | None:
    """Return the counters of a link, or None if either of its hosts did not respond.

    The receiver counts `heard`, `reads` and `connections`; the sender, `connects` and `rtt_ms`.
    """
    sender, listener = counters.get(pair[0]), counters.get(pair[1])
    if sender is None or listener is None:
        return None
    found = {
        name: float(listener[name].get(pair[0], 0)) for name in ("heard", "reads", "connections")
    }
    return found | {name: float(sender[name].get(pair[1], 0)) for name in ("connects", "rtt_ms")}


def effect(kind: str, before: Mapping[str, float], now: Mapping[str, float], size: int) -> bool:
    """Return whether a link's counters show the effect of a condition of this kind."""
    grew = {name: now[name] - before[name] for name in now}
    reconnected = grew["connects"] >= 1 or grew["connections"] >= 1
    if kind in ("black_hole", "refused", "stalled"):
        return grew["heard"] <= 0
    if kind == "reset":
        return grew["heard"] <= 0 or reconnected
    if kind == "limited":
        return reconnected
    if kind == "sliced":
        return grew["reads"] >= 10 and grew["heard"] / grew["reads"] <= 2 * size
    return grew["rtt_ms"] >= RTT_GREW_MS or grew["heard"] <= 0


class LinkFault(Fault):
    """A fault that applies a condition to the links of its shape."""

    cannot = NO_PACKETS
    condition: ClassVar[Condition] = HOLE
    needs_all: ClassVar[bool] = True
    """Whether half of the links must show the effect. Otherwise, one is enough."""

    def __init__(self) -> None:
        super().__init__()
        self._changes: dict[Pair, Condition] = {}
        self._before: Counters = {}

    def condition_of(self, rng: Random) -> Condition:
        """Return the condition of one link."""
        return self.condition

    async def begin(self, context: FaultContext) -> None:
        cluster = context.cluster
        target = await context.choose(self.kind.target)
        state = cluster.links.state
        pairs = self.kind.shape(cluster.hosts, context.rng, target).pairs
        wanted = {pair: self.condition_of(context.rng) for pair in pairs}
        self._changes = {pair: new for pair, new in wanted.items() if state[pair] == OPEN}
        if not self._changes:
            raise LabError("all of its links already have another fault")
        earlier = await cluster.counters()
        await cluster.links.apply(self._changes)
        await context.sleep(SETTLE_S)
        later = await cluster.counters()
        # The baseline for counts is after the change; for round-trip times, it is before.
        self._before = {
            h: {**later[h], "rtt_ms": earlier[h]["rtt_ms"]} for h in later if h in earlier
        }
        self.affected.pairs = list(self._changes)
        self.affected.hosts = [target] if self.kind.target else _touched_most(self._changes)
        kinds = sorted({condition.kind for condition in self._changes.values()})
        self.affected.facts = {"kinds": kinds}

    async def shown(self, context: FaultContext) -> FaultEffect:
        counters = await context.cluster.counters()
        seen, showed = 0, 0
        for pair, condition in self._changes.items():
            before, now = numbers(self._before, pair), numbers(counters, pair)
            if before is None or now is None:
                continue
            seen += 1
            showed += effect(condition.kind, before, now, condition.size_bytes)
        enough = showed >= max(1.0, seen * SHARE_SILENT if self.needs_all else 1.0)
        text = f"{showed} of {seen} observed links showed the effect"
        return FaultEffect(enough, text, nobody_there=seen == 0)

    async def end(self, context: FaultContext) -> None:
        changed, self._changes = self._changes, {}
        if changed:
            await context.cluster.links.heal(list(changed))


def _touched_most(changes: Mapping[Pair, Condition]) -> list[str]:
    """Return the hosts with the most changed links."""
    counts = Counter(host for pair in changes for host in pair)
    most = max(counts.values())
    return sorted(host for host, count in counts.items() if count == most)


# --- partitions -----------------------------------------------------------------------------------


class Halves(LinkFault):
    name = "halves"
    does = "Partitions the hosts into two groups."


class Isolate(LinkFault):
    name = "isolate"
    does = "Partitions one host from all others, in both directions."


class IsolateLeader(LinkFault):
    name = "isolate-leader"
    does = "Partitions the leader from all others, in both directions."


class MajorityRing(LinkFault):
    name = "majority-ring"
    does = "Every host reaches a majority, but no two hosts reach the same one."
    hosts_min = 3


class Bridge(LinkFault):
    name = "bridge"
    does = "Partitions the hosts into two groups, with one host in both."
    hosts_min = 3


class OneWay(LinkFault):
    name = "one-way"
    does = "Drops all traffic from one host, or all traffic to it."
    cannot = NO_PACKETS + " Only the affected direction and its acknowledgements are dropped."


class NonTransitive(LinkFault):
    name = "non-transitive"
    does = "Two hosts cannot reach each other, but reach all others."
    hosts_min = 3


class BlackHole(LinkFault):
    name = "black-hole"
    does = "Drops all traffic between two hosts, but leaves their connections open."


class Flapping(ActiveFault):
    name = "flapping"
    does = "Repeatedly disconnects and reconnects one host, for 0.3 to 1.5 s each."
    cannot = NO_PACKETS

    def __init__(self) -> None:
        super().__init__()
        self._down: list[Pair] = []
        self._before: Counters = {}
        self._cut: Counters = {}
        """The counters just after the first disconnection."""
        self._silent = 0
        """The number of links that were silent during the first disconnection."""

    async def choose(self, context: FaultContext) -> None:
        host = await context.choose(self.kind.target)
        around = self.kind.shape(context.cluster.hosts, context.rng, host).pairs
        self.affected.pairs = [pair for pair in around if context.cluster.links.state[pair] == OPEN]
        if not self.affected.pairs:
            raise LabError("all of its links already have another fault")
        self.affected.hosts = [host]
        self.affected.facts = {"kinds": ["black_hole", "refused"]}
        self._before = await context.cluster.counters()

    async def act(self, context: FaultContext) -> None:
        """Disconnect and reconnect the host once."""
        links = context.cluster.links
        self._down = self.affected.pairs
        kind = context.rng.choice([HOLE, Condition("refused")])
        await links.apply(dict.fromkeys(self._down, kind))
        first = not self._cut
        if first:
            await context.sleep(SETTLE_S)
            self._cut = await context.cluster.counters()
        await context.sleep(context.rng.uniform(0.3, 1.5))
        if first:
            self._silent = self._silent_since_cut(await context.cluster.counters())
        await links.heal(self._down)
        self._down = []
        self.acts += 1
        await context.sleep(context.rng.uniform(0.3, 1.5))

    def _silent_since_cut(self, counters: Counters) -> int:
        return sum(
            effect("refused", before, now, 0)
            for pair in self.affected.pairs
            if (before := numbers(self._cut, pair)) and (now := numbers(counters, pair))
        )

    async def shown(self, context: FaultContext) -> FaultEffect:
        counters = await context.cluster.counters()
        down = f"{self.acts} times down and up"
        for pair in self.affected.pairs:
            before, now = numbers(self._before, pair), numbers(counters, pair)
            if before is not None and now is not None and effect("limited", before, now, 0):
                return FaultEffect(True, f"{down}, and links reconnected")
        if not self.acts and self._cut:
            silent = self._silent_since_cut(counters)
            return FaultEffect(silent > 0, f"down for the first time: {silent} links are silent")
        return FaultEffect(
            self._silent > 0, f"{down}, {self._silent} links were silent the first time"
        )

    async def end(self, context: FaultContext) -> None:
        try:
            await self.stop_acting()
        finally:
            await shield(context.cluster.links.heal(self.affected.pairs))


# --- other conditions -----------------------------------------------------------------------------


class Refuse(LinkFault):
    name = "refuse"
    does = "Closes one host's connections and refuses new ones."
    condition = Condition("refused")


class Reset(LinkFault):
    name = "reset"
    does = "Closes one host's connections, and resets each new one at its first byte."
    condition = Condition("reset")


class Stall(LinkFault):
    name = "stall"
    does = "Holds back all traffic from and to one host, and delivers it when the fault ends."
    condition = Condition("stalled")


class Narrow(LinkFault):
    name = "narrow"
    does = "Limits each link of one host to 8 KB/s."
    condition = Condition("narrow")
    needs_all = False


class CutAfter(LinkFault):
    name = "cut-after"
    does = "Closes each connection of one host after 16 KB."
    condition = Condition("limited")
    needs_all = False


class Slow(LinkFault):
    name = "slow"
    does = "Delays each link by a different 30 to 120 ms, with jitter of half that."
    cannot = NO_PACKETS + " A late chunk delays all that follow it."

    def condition_of(self, rng: Random) -> Condition:
        latency_ms = rng.randint(30, 120)
        return Condition("slow", latency_ms=latency_ms, jitter_ms=latency_ms // 2)


class Sliced(LinkFault):
    name = "sliced"
    does = "Splits all traffic into chunks of about 64 bytes, 0.2 ms apart."
    needs_all = False
    condition = Condition("sliced", size_bytes=64, delay_us=200)
