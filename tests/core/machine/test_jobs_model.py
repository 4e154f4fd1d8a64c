"""Generated job commands against a reference, and against a twin that restarts and is read."""

from typing import Any

import pytest
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st

from quorate.core.machine import commands, limits
from quorate.core.machine.jobs import index, table
from quorate.core.machine.jobs import job_commands as jc
from quorate.core.machine.jobs import queue as job_queue
from quorate.core.machine.jobs.job_rows import STATUSES, JobRow, QueueRules
from quorate.core.machine.store import JOBS
from tests.amounts import amount
from tests.core.machine.harness import MachineHarness
from tests.core.machine.job_model import ModelQueue, expire_takes

pytestmark = pytest.mark.slow

NAMES = ("q", "q!")
VALUES = (b"", b"small", bytes(2000))
REPORTS = (
    *(("done", VALUES[1]), ("finish", VALUES[1]), ("finish", VALUES[2]), ("extend", None)),
    *(("fail", "no"), ("give up", "no"), ("decline", "what"), ("release", 0), ("release", 0.3)),
)
OPTIONS = (
    *({"key_limit": limit} for limit in (0, 1, 1, 1, 2)),
    *({"jobs_max": 6}, {"jobs_max": 99}, {"ttl_s": 1}, {"tries": 1}, {"tries": 3, "delay_s": 0}),
    {"stages": [None, [2, 0.1, 0.2]]},
)


class Run:
    """Makes random commands. `twin` applies the same log with tiny caches and many restarts."""

    def __init__(self, random: Any) -> None:
        self.random, self.now_ms, self.takers = random, 1000, 0
        self.harness, self.twin = MachineHarness(), MachineHarness()
        self.queues = {name: ModelQueue() for name in NAMES}
        self.takes: list[tuple[str, jc.Take]] = []
        self.tokens: list[tuple[str, str, int]] = []
        self.do(commands.tick(1, 1, self.now_ms, 0, commands.KEY_ORDER_VERSION))

    def do(self, command: jc.Command) -> Any:
        result = self.harness.do(command)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(index, "HEAD_ROWS_MAX", 2)
            patch.setattr(index, "HEAD_READ_ROWS", 2)
            patch.setattr(table, "RECENT_JOBS_MAX", 2)
            patch.setattr(table, "RECENT_DONE_JOBS_MAX", 1)
            patch.setattr(table, "CACHED_STATES_MAX", 4)
            assert self.twin.do(command) == result
            self.twin.machine.jobs.figures(self.random.choice(NAMES), self.now_ms)
        assert self.twin.machine.digest == self.harness.machine.digest
        return result

    def id(self) -> str:
        return f"j\u00f6b{self.random.randrange(20)}"

    def put(self, name: str, queue: ModelQueue) -> None:
        choice, jobs = self.random.choice, []
        for _ in range(choice((1, 2, 6))):
            times = choice((0, 0, 0, 500)), choice((0, 0, 0, 800))
            options = (
                choice((0, 1, 1, 2)),
                *times,
                choice(("", "a", "b")),
                choice((None, {"c": "x"})),
            )
            jobs.append((self.id(), choice(VALUES), choice((None, options, options))))
        assert self.do(jc.put(name, self.now_ms, jobs))[1] == queue.put(self.now_ms, jobs)

    def exchange(self, name: str, queue: ModelQueue) -> None:
        choice, now_ms = self.random.choice, self.now_ms
        held = [one[1:] for one in self.tokens if one[0] == name][-6:] or [(self.id(), 0)]
        reports = [(*choice(held), *choice(REPORTS)) for _ in range(choice((0, 1, 3)))]
        self.takers += 1
        take = jc.Take(
            *(choice((0, 0, 1)), choice((0, 1, 3)), 500, self.takers, choice((0, 1, 2))),
            *(choice((0, 1, 2, 3)), choice((0, 0, 1, 2)), choice((jc.FIRST, jc.OVERDUE))),
        )
        revision, lost, taken = self.do(jc.exchange(name, now_ms, reports, take))
        assert lost == [at for at, one in enumerate(reports) if queue.report(now_ms, *one)]
        for id_ in taken:
            queue.start(id_, revision, take, now_ms)
            self.tokens.append((name, id_, revision))
        for id_, row in queue.rows.items():  # a take fails the expired jobs that it meets
            is_failed = self.harness.machine.jobs.row(name, id_).status == "failed"
            if is_failed and 0 < row.deadline_ms <= now_ms:
                queue.rows[id_] = row.missed(queue.rules, now_ms)
        assert len(taken) == take.count or not queue.takeable(take.stage), "a job was left"
        self.takes.append((name, take))

    def repeat(self, name: str, queue: ModelQueue) -> None:
        if takes := [take for of, take in self.takes if of == name][-4:]:
            take = self.random.choice(takes)
            again = jc.exchange(name, self.now_ms, [], take._replace(mode=jc.REPEATED))
            assert self.do(again)[2] == queue.recover(take.taker, self.now_ms)
            assert self.do(jc.exchange(name, self.now_ms, [], take))[2] == []

    def expire(self, name: str, queue: ModelQueue) -> None:
        running = sorted(self.harness.machine.jobs.takes().items())
        chosen = [(job, row, self.random.random() < 0.2) for job, row in running]
        chosen = [one for one in chosen if self.random.random() < 0.5]
        takes = [(*job, row.revision - is_stale) for job, row, is_stale in chosen]
        self.do(jc.expire_takes(self.now_ms, takes))
        expire_takes(self.queues, [job for job, _, is_stale in chosen if not is_stale], self.now_ms)

    def sweep(self, name: str, queue: ModelQueue) -> None:
        self.do(jc.sweep(self.now_ms))
        for one in self.queues.values():
            one.sweep(self.now_ms)

    def manage(self, name: str, queue: ModelQueue) -> None:
        id_ = self.id()
        row = queue.rows.get(id_)
        if self.random.random() < 0.3:
            self.do(jc.cancel(name, self.now_ms, id_))
            if row is not None and row.status != "done":
                del queue.rows[id_]
            return
        answer = self.do(jc.retry(name, self.now_ms, id_, ""))[1]
        if row is not None and row.status == "failed":
            queue.rows[id_] = row.revived("")
        assert answer == ("not_found" if row is None else row.status.replace("failed", ""))

    def configure(self, name: str, queue: ModelQueue) -> None:
        options = self.random.choice(OPTIONS)
        self.do(jc.set_rules(name, options))
        queue.rules = queue.rules.updated(options)

    def purge(self, name: str, queue: ModelQueue) -> None:
        statuses = self.random.choice((STATUSES, ["failed"], ["done"], ["done", "running"]))
        self.do(jc.purge(name, self.now_ms, statuses, delete=statuses == STATUSES))
        queue.rows = {id_: row for id_, row in queue.rows.items() if row.status not in statuses}
        if statuses == STATUSES:
            queue.rules = QueueRules()

    def step(self) -> None:
        steps = [*(self.put, self.exchange, self.exchange) * 4, self.expire, self.expire]
        steps += [self.repeat, self.sweep, self.manage, self.configure] * 2 + [self.purge]
        name = self.random.choice((NAMES[0], *NAMES))
        self.now_ms += self.random.choice((0, 10, 300))
        self.random.choice(steps)(name, self.queues[name])
        if self.random.random() < 0.2:
            self.twin.restart()
        self.compare()

    def compare(self) -> None:
        jobs = self.harness.machine.jobs
        for name, queue in self.queues.items():
            found = {id_: _plain(row) for id_, row in jobs.rows(name, "", 100)}
            assert found == {id_: _plain(row) for id_, row in queue.rows.items()}
            assert all(jobs.get(name, id_)[1] == queue.values[id_] for id_ in found)
            figures = jobs.figures(name, self.now_ms)
            assert figures["depth"] == queue.count("waiting", "running")
            assert figures["failed"] == queue.count("failed")
            for stage in (0, 1):
                assert (jobs.turn(name, stage, 9)[0] is not None) == bool(queue.takeable(stage))

    def end(self) -> None:
        """Once the queues are deleted, nothing of them remains."""
        assert self.harness.image()[JOBS] == self.twin.image()[JOBS]
        for name in NAMES:
            self.do(jc.purge(name, self.now_ms, STATUSES, delete=True))
        self.do(jc.sweep(limits.JOB_TIME_MS_MAX))
        assert list(self.harness.image()[JOBS]) == [b"s"]
        assert self.harness.machine.jobs.due_ms() is None


def _plain(row: JobRow) -> JobRow:
    return row._replace(at_us=0, revision=0, errors=list(row.errors), accepted=list(row.accepted))


def check(examples: int, **options: Any) -> None:
    @settings(
        max_examples=examples, deadline=None, suppress_health_check=list(HealthCheck), **options
    )
    @given(st.randoms(use_true_random=True))
    def run(random: Any) -> None:
        one = Run(random)
        for _ in range(120):
            one.step()
        one.end()

    run()


def test_the_commands_agree_with_the_reference() -> None:
    check(amount(12, soak=25))


def _ignores_limit(self: job_queue.Queue, settle: Any = job_queue.Queue.settle) -> None:
    rules, self.rules = self.rules, self.rules._replace(key_limit=0)
    settle(self)
    self.rules = rules


@pytest.mark.parametrize(
    ("owner", "name", "bug"),
    [
        (job_queue.Queue, "settle", _ignores_limit),
        (job_queue.KeyGroup, "save", lambda *_: None),
        (job_queue.Queue, "update_holder", lambda *_: None),
        (table.JobTable, "bar", lambda *_: None),
        (JobRow, "accepts", lambda row, *_: row.status == "running"),
    ],
    ids=[
        "limit ignored",
        "keys not saved",
        "key not held",
        "late take accepted",
        "any token accepted",
    ],
)
def test_an_injected_bug_is_found(owner: type, name: str, bug: Any, monkeypatch: Any) -> None:
    monkeypatch.setattr(owner, name, bug)
    with pytest.raises((AssertionError, IndexError)):
        check(
            50, phases=[Phase.generate], derandomize=True, database=None, report_multiple_bugs=False
        )
