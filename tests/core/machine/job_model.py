"""A reference for the job commands: one dict of jobs, which every question scans.

It shares the transitions of `JobRow` with the state machine, and nothing else. It does not choose
between keys: it checks the machine's choices.
"""

from typing import Any

from quorate.core.machine.jobs import job_commands as jc
from quorate.core.machine.jobs.job_rows import RESULTS, JobRow, QueueRules


class ModelQueue:
    def __init__(self) -> None:
        self.rules = QueueRules()
        self.rows: dict[str, JobRow] = {}
        self.values: dict[str, bytes] = {}
        self.order: dict[str, int] = {}
        self.puts = 0
        self.holders: dict[tuple[str, int], str] = {}
        """For a key and a stage, the waiting job that must start next."""

    def change(self, id_: str, new: JobRow) -> None:
        """Replace a row. A job that was running and waits again may come to hold its key."""
        old, self.rows[id_] = self.rows[id_], new
        self.drop_holders()
        waits_again = (old.status, new.status, old.stage) == ("running", "waiting", new.stage)
        if waits_again and new.key and self.rules.key_limit == 1:
            self.holders.setdefault((new.key, new.stage), id_)

    def drop_holders(self) -> None:
        self.holders = {
            (key, stage): id_
            for (key, stage), id_ in self.holders.items()
            if (row := self.rows.get(id_)) and (row.status, row.stage) == ("waiting", stage)
        }

    def count(self, *statuses: str) -> int:
        return sum(row.status in statuses for row in self.rows.values())

    def has_room(self, row: JobRow) -> bool:
        same = [
            one
            for one in self.rows.values()
            if (one.status, one.key, one.stage) == ("running", row.key, row.stage)
        ]
        return not row.key or not self.rules.key_limit or len(same) < self.rules.key_limit

    def takeable(self, stage: int) -> list[str]:
        self.drop_holders()
        found = [
            id_
            for id_, row in self.rows.items()
            if (row.status, row.due_ms, row.stage) == ("waiting", 0, stage)
            and self.has_room(row)
            and self.holders.get((row.key, stage), id_) == id_
        ]
        return sorted(found, key=self.order.__getitem__)

    def put(self, now_ms: int, jobs: list[jc.NewJob]) -> list[int]:
        refused = []
        for at, (id_, value, options) in enumerate(jobs):
            if id_ in self.rows:
                continue
            if self.count("waiting", "running", "failed") >= self.rules.jobs_max:
                refused.append(at)
                continue
            priority, delay_ms, expires_in_ms, key, carried = options or (1, 0, 0, "", None)
            expires_ms = now_ms + expires_in_ms if expires_in_ms else 0
            row = JobRow(priority, 0, carried, key=key, expires_ms=expires_ms)
            self.rows[id_] = row._replace(due_ms=now_ms + delay_ms if delay_ms else 0)
            self.puts += 1
            self.values[id_], self.order[id_] = value, self.puts
        return refused

    def report(self, now_ms: int, id_: str, token: int, verb: str, said: Any) -> bool:
        """Return whether the report came too late."""
        row = self.rows.get(id_)
        is_own = row is not None and row.token == token != 0
        is_late = is_own and verb == "finish" and token not in row.accepted
        if not (is_own and row.status == "running") and not is_late:
            is_repeated = row is not None and token in row.accepted
            return verb == "extend" or (verb in RESULTS and not is_repeated)
        rules = self.rules.of_stage(row.stage)
        if verb in RESULTS:
            new = row.finished(rules, now_ms)
        else:
            new = row.reported(verb, said, rules, now_ms)
        self.change(id_, new._replace(taker=0) if new.status in ("waiting", "failed") else new)
        if verb in RESULTS:
            self.values[id_] = said
        return False

    def start(self, id_: str, token: int, take: jc.Take, now_ms: int) -> None:
        row = self.rows[id_]
        holder = self.holders.get((row.key, row.stage))
        if holder and 0 < self.rows[holder].deadline_ms <= now_ms:  # the take has failed it
            self.change(holder, self.rows[holder].missed(self.rules, now_ms))
        assert not 0 < row.deadline_ms <= now_ms, "an expired job was handed out"
        assert token > row.token, "a token did not grow"
        ahead = [
            other
            for other in self.takeable(take.stage)
            if (self.rows[other].key, self.rows[other].priority) == (row.key, row.priority)
            and not 0 < self.rows[other].deadline_ms <= now_ms
        ]
        assert ahead[:1] == [id_], "the job is not the next one of its key, or its key is full"
        is_unconfirmed = take.confirm + (row.deaths > 0) >= jc.CONFIRM_ALL
        self.rows[id_] = row._replace(
            status="running",
            token=token,
            taker=take.taker,
            ttl_ms=take.ttl_ms,
            renewed_ms=now_ms,
            process=take.process,
            is_shared=False,
            is_unconfirmed=is_unconfirmed,
        )

    def recover(self, taker: int, now_ms: int) -> list[str]:
        taken = []
        for id_, row in self.rows.items():
            if row.taker == taker and row.status == "running":
                self.rows[id_] = row._replace(renewed_ms=now_ms)
                taken.append(id_)
            elif row.taker == taker and row.status != "done" and (refunded := row.refunded()):
                self.rows[id_] = refunded._replace(taker=0)
        return sorted(taken, key=self.order.__getitem__)

    def sweep(self, now_ms: int) -> None:
        for id_, row in list(self.rows.items()):
            if 0 < row.deadline_ms <= now_ms:
                row = self.rows[id_] = row.missed(self.rules, now_ms)
            if row.status == "waiting" and 0 < row.due_ms <= now_ms:
                self.rows[id_] = row.delayed(0, now_ms)
            elif row.status in ("done", "failed") and 0 < row.due_ms <= now_ms:
                del self.rows[id_]


def expire_takes(
    queues: dict[str, ModelQueue], expired: list[tuple[str, str]], now_ms: int
) -> None:
    running = [
        (name, id_, row)
        for name, queue in queues.items()
        for id_, row in queue.rows.items()
        if row.status == "running"
    ]
    dead = {row.process for name, id_, row in running if (name, id_) in expired} - {0}
    for name, id_, row in running:
        new = row
        if row.process in dead and sum(one.process == row.process for _, _, one in running) > 1:
            new = row._replace(is_shared=True)
        if (name, id_) in expired:
            new = new.expired(queues[name].rules.of_stage(row.stage), now_ms)
            new = new._replace(taker=0) if row.is_unconfirmed else new
        queues[name].change(id_, new)
