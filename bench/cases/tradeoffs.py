"""Measures every write and read level on one cluster, for `quorate bench tradeoffs`.

All links go through relays, which both delay and partition them, so no other program is needed.
"""

import asyncio
import string
from collections import Counter, defaultdict
from collections.abc import AsyncGenerator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import asdict, dataclass
from functools import partial
from typing import Any, NamedTuple

from quorate.bench.cases import partition
from quorate.bench.cases.context import Context
from quorate.bench.cases.staleness import Case, reading, writing
from quorate.bench.load import closed_loop
from quorate.bench.load.closed_loop import Load, summary_of
from quorate.bench.load.histogram import Histogram
from quorate.bench.load.sampled_calls import Trial, together
from quorate.bench.load.staleness import Read, WriteTimes, staleness
from quorate.bench.report.lookup import divided
from quorate.bench.systems.quorate_stores import COVER_WITHIN_S, ProbeGroup
from quorate.chaos.live.cluster.relay import RelayLinks

KEYS_MAX = 3_000
IN_FLIGHT_MAX_OPS = 1024
PARTITIONS = 2
"""The leader is in the minority of the first partition, and in the majority of the second."""
PARTITION_MIN_S, PARTITION_MAX_S = 2.0, 15.0
DATA_BYTES_MAX = 16_000_000
"""The most that the keys of one level hold, and the most that is in flight."""
PACED_BYTES_PER_S_MAX = 10_000_000
"""The most that one caller with a fixed rate writes. Large values lower its rate."""
WRITES_PER_S, READS_PER_S = 100.0, 173.0
"""The rates at which staleness is measured. They share no factor, so reads meet every phase."""
PARTITION_RATE_RATIO = 0.1
"""The share of these rates and limits during a partition, when all levels run together."""
CONTENDED_KEYS = 20
"""How many keys of each write level both sides of a partition update, once each."""
SIDES = ("majority", "minority")


class Level(NamedTuple):
    """One row of the result. Its staleness is that of `stale.read` reads of `stale.written`."""

    name: str
    op: str
    level: str
    stale: Case

    @property
    def from_memory(self) -> bool:
        """Whether calls usually return without yielding, so that they must be made in bursts."""
        return self.op == "get" and self.level != "linearizable"


LEVELS = (
    Level("strong write", "put", "strong", Case("strong", "local")),
    Level("CRDT increment", "put", "crdt", Case("crdt", "local")),
    Level("session write", "put", "session", Case("session", "local")),
    Level("eventual write", "put", "eventual", Case("eventual", "local")),
    Level("linearizable read", "get", "linearizable", Case("strong", "linearizable")),
    Level("session read", "get", "session", Case("eventual", "session")),
    Level("bounded read", "get", "bounded", Case("eventual", "bounded")),
    Level("local read", "get", "local", Case("eventual", "local")),
)
WRITE_LEVELS = tuple(level.level for level in LEVELS if level.op == "put")
MIXES = (
    ("strong", "linearizable"),
    ("session", "session"),
    ("eventual", "bounded"),
    ("eventual", "local"),
    ("crdt", "local"),
)
"""The levels of the writes and the reads at which the user's mix runs."""
MIX_CALLERS_PER_HOST = 8
CASES = tuple(dict.fromkeys(level.stale for level in LEVELS))


@dataclass(frozen=True, slots=True)
class Settings:
    """What the user can choose. `seconds` is the length of one measurement."""

    hosts: int = 3
    delay_ms: float = 1.0
    value_bytes: int = 100
    bound_ms: int = 500
    read_percent: float = 90.0
    keys: int = 100
    contention_percent: float = 0.0
    seconds: float = 1.0
    repetitions: int = 3

    @property
    def partition_s(self) -> float:
        return min(max(PARTITION_MIN_S, 8 * self.seconds), PARTITION_MAX_S)

    @property
    def warmup_s(self) -> float:
        """Long enough for the first calls, which take up to two round trips, to return."""
        return min(0.3, self.seconds / 2) + 4 * self.delay_ms / 1000

    @property
    def mix_keys(self) -> int:
        """`keys`, whose default is too many for the largest values."""
        return min(self.keys, DATA_BYTES_MAX // self.value_bytes)

    @property
    def level_keys(self) -> int:
        """Fewer for large values, and for measurements that are too short to use them all."""
        return min(KEYS_MAX, DATA_BYTES_MAX // self.value_bytes, round(2 * KEYS_MAX * self.seconds))

    @property
    def in_flight(self) -> int:
        return min(IN_FLIGHT_MAX_OPS, self.level_keys)

    def rate(self, per_s: float, share: float = 1.0) -> float:
        """Return `per_s`, or less if the values would exceed `share` of the byte limit."""
        return min(per_s, share * PACED_BYTES_PER_S_MAX / self.value_bytes)

    def duration_s(self) -> float:
        """Estimate the length of the whole run."""
        count = 2 * len(LEVELS) + len(MIXES)
        loads = count * self.repetitions * (self.seconds + self.warmup_s + 0.3)
        return 10 + loads + len(CASES) * 2 * self.seconds + PARTITIONS * (self.partition_s + 4)


async def ask(settings: Settings, context: Context) -> None:
    """Measure all levels, and record the result as `tradeoffs`."""
    hosts = tuple(string.ascii_lowercase[: settings.hosts])
    links = partial(RelayLinks, delay_s=settings.delay_ms / 1000)
    async with context.running(partial(ProbeGroup, hosts, links=links)) as group:
        await group.open(settings.level_keys, settings.value_bytes, replicas=len(hosts))
        await group.all("fill_strong")
        run = _Run(settings, group)
        await run.settle()
        for n in range(settings.repetitions):
            context.echo(f"latency and throughput, {n + 1} of {settings.repetitions}")
            for level in LEVELS:
                await run.loads(level)
        context.echo("your mix")
        mixes = [await run.mix(*levels) for levels in MIXES]
        context.echo("staleness")
        for case in CASES:
            await run.staleness(case)
        for n in range(PARTITIONS):
            context.echo(f"network partition, {n + 1} of {PARTITIONS}")
            await run.partition(n)
    context.found["tradeoffs"] = {
        **asdict(settings),
        "in_flight": settings.in_flight,
        "partition_s": settings.partition_s,
        "deadline_s": partition.WITHIN_S,
        "keys": settings.mix_keys,
        "mix_callers": MIX_CALLERS_PER_HOST * settings.hosts,
        "mixes": mixes,
        "rows": [run.row(level) for level in LEVELS],
    }


class _Run:
    """The measurements on one cluster."""

    def __init__(self, settings: Settings, group: ProbeGroup) -> None:
        self._settings, self._group = settings, group
        self._alone: defaultdict[Level, list[Load]] = defaultdict(list)
        self._many: defaultdict[Level, list[Load]] = defaultdict(list)
        self._trials: defaultdict[tuple[str, str], list[Trial]] = defaultdict(list)
        """By call and side."""
        self._stale: defaultdict[tuple[Case, str], Histogram] = defaultdict(Histogram)
        """By case and the reader's side, which is "" without a partition."""
        self._updates: defaultdict[str, Counter[str]] = defaultdict(Counter)
        """The contended updates that were acknowledged, lost and in conflict, by write level."""

    async def loads(self, level: Level) -> None:
        """Run one caller on a follower, and then many callers on all hosts."""
        group, settings = self._group, self._settings
        leader = await group.leader()
        follower = next(host for host in group.hosts if host != leader)
        work: dict[str, Any] = {
            "op": level.op,
            "level": level.level,
            "strong_keys": level.level == "linearizable",
            "bound_ms": settings.bound_ms,
            "seconds": settings.seconds,
            "warmup_s": settings.warmup_s,
        }
        for loads, hosts, in_flight in (
            (self._alone, (follower,), 1),
            (self._many, group.hosts, settings.in_flight),
        ):
            work["in_flight"] = 0 if level.from_memory else in_flight
            loads[level].append(await group.load_levels(work, hosts))
        if level.op == "put":
            await self.settle()

    async def mix(self, written: str, read: str) -> dict[str, Any]:
        """Run the user's mix at one pair of levels on all hosts, and return its row."""
        group, settings = self._group, self._settings
        names = [f"mix/{written}/{read}", settings.mix_keys, written]
        await group.call(group.hosts[0], "mix_fill", names=names)
        await self.settle()
        shared = ("warmup_s", "seconds", "bound_ms", "read_percent", "contention_percent")
        work: dict[str, Any] = {name: getattr(settings, name) for name in shared}
        work |= {"names": names, "in_flight": MIX_CALLERS_PER_HOST, "read": read}
        loads: list[Load] = []
        updates = 0
        for _ in range(settings.repetitions):
            answers = await group.all("mix_load", **work)
            loads.append(closed_loop.together([Load.from_json(answer) for answer in answers]))
            updates += sum(answer["updates"] for answer in answers)
        await self.settle()
        total = await group.call(group.hosts[0], "mix_total", names=names)
        lost = max(0, updates - total)  # an update that timed out may count too
        return summary_of(loads) | {
            "name": f"{written.replace('crdt', 'CRDT')} write, {read} read",
            "acknowledged_updates": updates,
            "lost_percent": 100 * divided(lost, updates),
        }

    async def settle(self) -> None:
        """Wait until every host has all writes, so that the next load does not pay for them."""
        for host in self._group.hosts:
            await self._group.wait_caught_up(host, COVER_WITHIN_S)
        await self._group.even()
        await self._group.all("flush")

    async def staleness(self, case: Case) -> None:
        """Write on one host, and read on all others."""
        settings, key = self._settings, f"healthy/{case.written}/{case.read}"
        writer, *readers = self._group.hosts
        per_s = settings.rate(WRITES_PER_S)
        async with writing(self._group, writer, key, case.written, per_s) as written:
            reads = await self._read(readers, key, case, READS_PER_S, 2 * settings.seconds)
        self._stale[case, ""] = staleness(written, reads)

    async def partition(self, n: int) -> None:
        """Call every level on all hosts, and read on each side what both sides write."""
        group, settings = self._group, self._settings
        minority = await partition.next_minority(group, n)
        majority = [host for host in group.hosts if host not in minority]
        writers = (majority[0], minority[0])
        readers = {"majority": majority[-1], "minority": minority[-1]}
        watched = [(side, case, writer) for side in SIDES for case in CASES for writer in writers]
        seconds, per_s = settings.partition_s, PARTITION_RATE_RATIO * READS_PER_S
        contended = {
            f"contended/{n}/{level}/{number}": level
            for level in WRITE_LEVELS
            for number in range(CONTENDED_KEYS)
        }
        async with self._writers(n, writers) as written, partition.partitioned(group, minority):
            added, trials, reads = await asyncio.gather(
                group.all("add_one", writers, levels=contended, within_s=partition.WITHIN_S),
                partition.call_every_level(
                    group,
                    minority,
                    seconds,
                    settings.rate(partition.CALLS_PER_S, PARTITION_RATE_RATIO),
                    settings.bound_ms,
                ),
                asyncio.gather(
                    *(
                        self._read(
                            [readers[side]], _key(n, writer, case.written), case, per_s, seconds
                        )
                        for side, case, writer in watched
                    )
                ),
            )
        await group.even()
        await self._count_updates(contended, Counter(key for keys in added for key in keys))
        for side, call, one in trials:
            self._trials[call, side].append(one)
        for (side, case, writer), seen in zip(watched, reads, strict=True):
            found = staleness(written[_key(n, writer, case.written)], seen)
            self._stale[case, side] = self._stale[case, side].merge(found)

    async def _count_updates(self, levels: dict[str, str], acknowledged: Counter[str]) -> None:
        """Compare the contended keys, after a partition, with the updates that were promised."""
        sums = await self._group.call(self._group.hosts[0], "sums", levels=levels)
        in_conflict = {key for keys in await self._group.all("conflicts") for key in keys}
        for key, count in acknowledged.items():
            self._updates[levels[key]].update(
                acknowledged=count,
                lost=max(0, count - sums[key]),  # an update that timed out may count too
                conflict=count if key in in_conflict else 0,
            )

    @asynccontextmanager
    async def _writers(
        self, n: int, hosts: tuple[str, ...]
    ) -> AsyncGenerator[dict[str, list[WriteTimes]]]:
        """Have each host write one key per write level. Yield the writes by key."""
        per_s = PARTITION_RATE_RATIO * self._settings.rate(WRITES_PER_S)
        written: dict[str, list[WriteTimes]] = {}
        async with AsyncExitStack() as stack:
            for host in hosts:
                for level in WRITE_LEVELS:
                    key = _key(n, host, level)
                    written[key] = await stack.enter_async_context(
                        writing(self._group, host, key, level, per_s)
                    )
            yield written

    async def _read(
        self, hosts: list[str], key: str, case: Case, per_s: float, seconds: float
    ) -> list[Read]:
        return await reading(
            self._group,
            hosts,
            key,
            case,
            per_s=per_s,
            seconds=seconds,
            bound_ms=self._settings.bound_ms,
            within_s=partition.WITHIN_S,
        )

    def row(self, level: Level) -> dict[str, Any]:
        """Return the figures of one level. Staleness is nan where no read succeeded."""
        alone, many = summary_of(self._alone[level]), summary_of(self._many[level])
        row: dict[str, Any] = {
            "name": level.name,
            "p50_ms": alone["p50_us"] / 1000,
            "p99_ms": alone["p99_us"] / 1000,
            "ops_per_s": many["ops_per_s"],
            "ops_per_s_each": many["ops_per_s_each"],
            "errors": alone["errors"] + many["errors"],
            "error": alone["error"] or many["error"],
            "stale_p99_ms": self._stale[level.stale, ""].percentile(99) / 1e6,
        }
        for side in SIDES:
            trial = together(self._trials[level.name, side])
            row[f"in_{side}_percent"] = 100 * trial.share
            row[f"in_{side}_errors"] = {kind: one.count for kind, one in trial.errors.items()}
            row[f"stale_{side}_ms"] = self._stale[level.stale, side].percentile(100) / 1e6
        if level.op == "put":
            updates = self._updates[level.level]
            row["acknowledged_updates"] = acknowledged = updates["acknowledged"]
            for what in ("lost", "conflict"):
                row[f"{what}_updates"] = updates[what]
                row[f"{what}_percent"] = 100 * divided(updates[what], acknowledged)
        return row


def _key(n: int, writer: str, level: str) -> str:
    return f"partition/{n}/{writer}/{level}"
