"""The workload `runs`: agents execute durable runs while they are moved.

Steps that are turns write to the agent's book. An external step records its start in the history
before it continues, so no kill can hide it.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from random import Random
from typing import Any, ClassVar, NamedTuple

from quorate.chaos.process.errors import LabError
from quorate.chaos.workloads.agent_ledger import (
    BOOK,
    RETRY,
    committed_books,
    move,
    read_books,
    start_missing,
)
from quorate.chaos.workloads.client import Client, here
from quorate.chaos.workloads.outcome_checker import failed_but_applied
from quorate.chaos.workloads.workload import CALL_S, Workload
from quorate.consistency.check.history import History, Key, Operation
from quorate.consistency.check.verdict import Anomaly, Verdict, evaluated
from quorate.core.errors import QuorateError, Unavailable
from quorate.hosts.agents.model.durable import durable, request_id
from quorate.hosts.api.agent import Agent
from quorate.hosts.runs.rows import OVER, STEPS, read_step, step_key
from quorate.hosts.runs.run import Run
from quorate.hosts.runs.steps import sleep, step

STEPS_MAX = 9
FAILING = 0.2
PATIENT_S = 60.0
"""The timeout of calls that are made without faults."""
POLL_S = 0.5
END_WITHIN_S = 45.0
UNCHANGED_POLLS = 40
"""Runs count as stuck if no step ends during this many successful polls."""
OPEN = "no end"
"""The placeholder result of an unfinished run."""


class PlannedError(Exception):
    """Raised on purpose."""


class StepStart(NamedTuple):
    """The start of an external step or of its undo."""

    job: int
    number: int
    undoes: bool
    key: str
    kept: bool = False
    """Whether the executing host's copy of the group's state already had the step's result."""


class Job(NamedTuple):
    """A requested run."""

    number: int
    author: str
    steps: int
    fails: bool


def witness(job: int, number: int, undoes: bool) -> None:
    """Record the start of the calling step or undo in the history."""
    client, key = here("step"), request_id.get()
    record = client.host.runtime.group.machine.kv_get(step_key(*key.split("/", 1)), STEPS)
    row = None if record is None else read_step(record.value)
    deed = StepStart(job, number, undoes, key, row is not None and row.ended)
    client.recorder.invoke(client.id, "step", id_of(job), list(deed), host=client.host.id)
    client.recorder.ok(client.id, None)


class Author(Agent):
    """An agent whose durable method mixes external steps, parallel steps and turns."""

    kind: ClassVar[str] = "author"
    crashes_max = 1000  # its hosts are killed on purpose
    step_max_s: ClassVar[float] = 0.1

    @cached_property
    def _rng(self) -> Random:
        """Decides how long a step takes. Each activation has its own, so that a seed replays."""
        return Random(f"{self.name} {self.epoch}")

    @durable
    async def write(self, job: int, steps: int, fails: bool) -> int:
        """Execute `steps` steps, every third as a turn, and return the sum of their numbers."""
        total = 0
        for number in range(steps):
            if number % 3 == 2:
                total += await step(f"turn/{number}", self.note, job, number)
            elif number % 3 == 1:
                both = (self._outside(job, number, half) for half in ("left", "right"))
                total += sum(await asyncio.gather(*both)) // 2
            else:
                total += await self._outside(job, number, "only")
            if number == steps // 2:
                await sleep(0.05)
        if fails:
            raise PlannedError("as planned")
        return total

    async def _outside(self, job: int, number: int, part: str) -> int:
        name = f"outside/{number}/{part}"
        return await step(name, self.doer(job), number, retry=1, undo=self.undoer(job))

    def doer(self, job: int) -> Any:
        """Return the function of an external step."""

        async def do(number: int) -> int:
            witness(job, number, False)
            await asyncio.sleep(self._rng.random() * self.step_max_s)
            return number

        return do

    def undoer(self, job: int) -> Any:
        """Return the undo function of an external step."""

        async def undo(number: int) -> None:
            witness(job, number, True)

        return undo

    async def note(self, job: int, number: int) -> int:
        """Record a step in the agent's state, as a turn."""
        book: list[list[int]] = await self.state.get(BOOK, default=[])
        await self.state.put(BOOK, [*book, [job, number]], consistency="strong")
        return number

    async def read(self) -> list[list[int]]:
        """Return the [job, number] of each turn."""
        return await self.state.get(BOOK, default=[])


class SlowAuthor(Author):
    """An author whose runs are long enough to live through many kills."""

    kind: ClassVar[str] = Author.kind
    step_max_s: ClassVar[float] = 1.5


def id_of(job: int) -> str:
    """Return the ID of a job's run."""
    return f"job-{job}"


class RunsWorkload(Workload):
    """Runs of 3 to 9 steps, a fifth of which fail and are undone."""

    name: ClassVar[str] = "runs"
    promise: ClassVar[str] = "no finished step is repeated, no run is lost, every run ends"
    agents: ClassVar[tuple[type[Agent], ...]] = (Author,)
    rate_per_client: ClassVar[float] = 2.0

    def __init__(self, authors: int = 30, moving: float = 0.1) -> None:
        """Use `authors` agents, and move one before the share `moving` of the starts."""
        self._names = [f"author/{number}" for number in range(authors)]
        self._moving = moving

    async def invoke(self, client: Client) -> None:
        name, rng = client.rng.choice(self._names), client.rng
        await start_missing(client, Author.kind, [name])
        if rng.random() < self._moving:
            await move(client, name)
        job = Job(rng.getrandbits(52), name, rng.randint(3, STEPS_MAX), rng.random() < FAILING)
        await start_job(client, job, CALL_S)

    async def final_reads(self, client: Client) -> None:
        """Read the results and books. Read again if a run whose start was in doubt interferes."""
        if client.host.id != client.peers[0]:
            return
        until = client.now() + END_WITHIN_S
        while True:
            stuck = await _wait_settled(client, until)
            async with client.op("ends") as op:
                answers = {run.id: await _answer(run) async for run in client.host.runs.list()}
                books = await read_books(client, self._names)
                unfinished = {id_ for id_, answer in answers.items() if answer == OPEN}
                confirmed = unfinished == stuck and books == committed_books(client, self._names)
                if confirmed or (stuck is None and unfinished):
                    op.ok({"answers": answers, "books": books, "settled": confirmed})
            if op.done or stuck is None:
                return
            await client.pause(POLL_S)

    def check(self, history: History) -> Verdict:
        return check_runs(history)


class StormWorkload(RunsWorkload):
    """Starts all runs at once, and a tenth fail at the end. Clients only count the open runs."""

    agents: ClassVar[tuple[type[Agent], ...]] = (SlowAuthor,)
    clients_per_host: ClassVar[int] = 1
    jobs: ClassVar[int] = 500
    steps: ClassVar[int] = 20

    async def setup(self, client: Client) -> None:
        names = self._names
        for name in names:
            await client.host.agents.start(Author.kind, name, timeout=PATIENT_S, retry=RETRY)
        jobs = [Job(n, names[n % len(names)], self.steps, n % 10 == 0) for n in range(self.jobs)]
        starts = (start_job(client.alone("start"), job, PATIENT_S) for job in jobs)
        if not all(await asyncio.gather(*starts)):
            raise LabError(f"not all of {self.jobs} runs could be started")

    async def invoke(self, client: Client) -> None:
        async with client.op("open") as op:
            op.ok({"open": len(await open_runs(client))})


async def start_job(client: Client, job: Job, timeout_s: float) -> bool:
    """Start a run, and return whether the start was acknowledged."""
    author: Any = client.host.agents.get(job.author)
    id_ = id_of(job.number)
    async with client.op("start", id_, list(job), level="strong") as op:
        call = author.write(job.number, job.steps, job.fails)
        await client.host.runs.start(call, request_id=id_, timeout=timeout_s, retry=RETRY)
        op.ok()
    return op.done


async def open_runs(client: Client) -> list[Run[Any]]:
    """Return the runs that have not ended. Raises `Unavailable`."""
    return [run async for run in client.host.runs.list() if run.status not in OVER]


async def _wait_settled(client: Client, until: float) -> set[str] | None:
    """Wait until all runs have ended or are stuck. Return the stuck ones, or None at `until`."""
    still = 0
    before: dict[str, int] = {}
    while client.now() < until:
        with suppress(QuorateError):
            steps = {run.id: run.describe()["steps"] for run in await open_runs(client)}
            still, before = (still + 1 if steps == before else 0), steps
            if not steps or still >= UNCHANGED_POLLS:
                return set(steps)
        await client.pause(POLL_S)
    return None


async def _answer(run: Run[Any]) -> object:
    try:
        return await run if run.status in OVER else OPEN
    except Unavailable:
        raise  # the read failed, not the run
    except QuorateError as error:
        return type(error).__name__


def check_runs(history: History) -> Verdict:
    """Check each `start` (a `Job`) against its `step`s (each a `StepStart`) and the `ends`.

    An unacknowledged start is checked too if it left any trace before the final read.
    """
    starts = [op for op in history.operations if op.f == "start"]
    reads = [op for op in history.operations if op.f == "ends" and op.outcome == "ok"]
    if not reads:
        doubt = "the final state of the runs could not be read"
        return evaluated("runs", len(starts), [], history=history, unknown=[doubt])
    ends = reads[-1].result
    steps: defaultdict[Key, list[Operation]] = defaultdict(list)
    for op in sorted(history.operations, key=lambda op: op.start):
        if op.f == "step":
            steps[op.key].append(op)
    started = {*steps, *(id_ for id_, answer in ends["answers"].items() if answer is not None)}
    found = failed_but_applied(history, "start", lambda op: op.key, started)
    runs = at_work = again = 0
    for op in starts:
        job, answer = Job(*op.value), ends["answers"].get(op.key)
        deeds = [StepStart(*one.value) for one in steps[op.key]]
        began = any(one.invoked < reads[-1].invoked for one in steps[op.key])
        if answer == OPEN and not ends["settled"]:
            at_work += 1
        elif op.outcome == "ok" or answer is not None or began:
            runs += 1
            again += len(deeds) - len({deed.key for deed in deeds})
            strings = evaluate([job], {job.number: answer}, ends["books"], deeds)
            found += [Anomaly("broken-run", text, (op, *steps[op.key])) for text in strings]
    doubts = [f"{at_work} runs were still in progress at the end"] if at_work else []
    notes = (
        [] if found else [f"{again} interrupted steps were retried with the same idempotency key"]
    )
    return evaluated("runs", runs, found, history=history, unknown=doubts, notes=notes)


def evaluate(
    jobs: Iterable[Job],
    answers: Mapping[int, object],
    books: Mapping[str, Sequence[Sequence[int]]],
    deeds: Sequence[StepStart],
) -> Iterator[str]:
    """Yield the violations. `answers` maps jobs to results or error names; `deeds` are in order."""
    for job in jobs:
        expected = "AgentError" if job.fails else sum(range(job.steps))
        if answers.get(job.number) != expected:
            yield f"job {job.number} returned {answers.get(job.number)!r}, expected {expected!r}"
        noted = [number for one, number in books.get(job.author, ()) if one == job.number]
        if noted != list(range(2, job.steps, 3)):
            yield f"job {job.number} recorded the wrong steps {noted} in the state of {job.author}"
        yield from _deeds(job, [deed for deed in deeds if deed.job == job.number])


def _deeds(job: Job, deeds: Sequence[StepStart]) -> Iterator[str]:
    last = -1
    for deed in deeds:
        if deed.kept:
            yield f"job {job.number} ran step {deed.number} again although its result was stored"
        if deed.undoes:
            last = job.steps
        elif deed.number < last:
            yield f"job {job.number} ran step {deed.number} again after reaching step {last}"
        else:
            last = deed.number
    done = {deed.number for deed in deeds if not deed.undoes}
    undone = Counter(deed.number for deed in deeds if deed.undoes)
    wanted = {number for number in range(job.steps) if number % 3 != 2}
    if done != wanted:
        yield f"job {job.number} ran steps {sorted(done)}, expected {sorted(wanted)}"
    if set(undone) != (wanted if job.fails else set()):
        yield f"job {job.number} compensated the wrong set of steps: {sorted(undone)}"
    keys = Counter((deed.number, deed.undoes) for deed in {*deeds})
    for (number, undoes), count in keys.items():
        if count != (2 if number % 3 == 1 else 1):
            yield f"job {job.number}, step {number}, had {count} request ids ({undoes=})"
