"""Cleans up after runs that have ended or have lost their agent."""

import asyncio
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from quorate.core.errors import AgentNotFound, NotFound
from quorate.core.machine import commands
from quorate.core.machine.write_batch import OPEN_RUNS
from quorate.core.values import codec
from quorate.hosts.agents.model.envelope import error_parts
from quorate.hosts.agents.model.transactions import propose_or_raise, same_revision, still_absent
from quorate.hosts.runs.child_links import (
    cancellation,
    is_current_child,
    link_of,
    open_children,
)
from quorate.hosts.runs.rows import (
    FOREVER_MS,
    LINK,
    MAIL,
    PIECES,
    RUNS,
    STEPS,
    RunRow,
    agent_and_id,
    open_key,
    page_of,
    read_run,
    read_step,
    run_write,
    stamped,
    stored_run,
)
from quorate.hosts.runs.waiting_undo import owes_undo
from quorate.hosts.user_code.value_validation import RUN_ARGUMENTS
from quorate.hosts.workers.leader_task import LeaderTask

if TYPE_CHECKING:
    from quorate.core.machine.commands import Command
    from quorate.core.machine.machine import Machine
    from quorate.core.machine.records import KvRecord
    from quorate.hosts.agents.directory.directory import Change
    from quorate.hosts.agents.model.context import AgentContext


# --------------------------------------------------------------------------------------------------
# Deletes ended runs, by age or on request.
#
# The leader's host finds them through a replicated index by the cluster time of their end, and goes
# on until none is due. A transaction deletes many runs, and nothing if one of them changed
# meanwhile. A run's own row goes last, so a new run with its ID never finds the old steps.
# A child that its parent keeps leaves the index, and returns to it when its link is deleted.

ENDED: Final = "quorate.runs.ended"
"""The index of ended runs: `time of the end*id`. A run that owes an undo has `FOREVER_MS`."""
PARTS: Final = (STEPS, MAIL, PIECES, RUN_ARGUMENTS)
"""The namespaces of the other rows of a run, whose keys start with `id*`."""
KEPT_S: Final = 7 * 86_400.0
"""How long an ended run is retained by default."""
RETENTION_MIN_S: Final = 60.0
"""Leaves a caller that waits for the result time to read it, even across an election."""
RETENTION_MAX_S: Final = 100 * 365 * 86_400.0
SETTINGS: Final = "quorate.runs.settings"
RETENTION_KEY: Final = "retention"
DELETES_AT_ONCE: Final = 100
"""The writes of one transaction."""
TRANSACTIONS_AT_ONCE: Final = 3
"""They may share a log entry, which every host applies without a pause."""
CALL_S: Final = 5.0


def closing(machine: Machine, listed: KvRecord, run: RunRow | None) -> Command:
    """Return the command that moves a run from the open runs to the index of ended runs.

    It also wakes the run's parent, which may have been unloaded while it waited.

    Args:
        machine: This host's copy of the group's state.
        listed: Its row among the open runs. The command does nothing if that has changed.
        run: The ended run, or None if it was deleted.
    """
    same = [same_revision(listed, OPEN_RUNS)]
    writes = [commands.delete(listed.key, OPEN_RUNS)]
    if run is not None:
        id_ = agent_and_id(listed.key)[1]
        writes += _reindexing(machine, id_, _index_key(machine, id_, run))
    key = open_key(run.parent[1], run.parent[0]) if run is not None and run.parent else ""
    if key and machine.kv_get(key, OPEN_RUNS) is not None:
        same.append(commands.compare(key, "exists", "=", True, ns=OPEN_RUNS))
        writes.append(commands.put(key, codec.dumps(0), ns=OPEN_RUNS))
    return commands.txn(same, writes)


def _ended_key(ended_ms: int, id_: str) -> str:
    return f"{max(0, ended_ms):014x}*{id_}"


def _index_key(machine: Machine, id_: str, run: RunRow) -> str:
    return _ended_key(FOREVER_MS if owes_undo(machine, id_, run) else run.changed_ms, id_)


def _reindexing(machine: Machine, id_: str, key: str) -> list[Command]:
    """Return the writes that index a run under this key, and no longer as one that owes an undo."""
    owing = _ended_key(FOREVER_MS, id_)
    stale = [commands.delete(owing, ENDED)] if key != owing and machine.kv_get(owing, ENDED) else []
    return [*stale, commands.put(key, codec.dumps(None), ns=ENDED)]


def owing_undo(machine: Machine) -> Iterator[tuple[str, RunRow]]:
    """Yield the ended runs whose undo waits for a person or has failed. They do not expire."""
    for listed in machine.kv_rows(_ended_key(FOREVER_MS, ""), ENDED):
        id_ = listed.key.partition("*")[2]
        if (run := stored_run(machine, id_)) and run.is_over and owes_undo(machine, id_, run):
            yield id_, run


def indexing(machine: Machine, id_: str, run: RunRow) -> Command:
    """Return the write that adds an ended run to the index."""
    return commands.put(_index_key(machine, id_, run), codec.dumps(None), ns=ENDED)


def is_indexed(machine: Machine, id_: str, run: RunRow) -> bool:
    """Return whether the index lists an ended run."""
    return machine.kv_get(_index_key(machine, id_, run), ENDED) is not None


def retention_s(machine: Machine) -> float:
    """Return how long the cluster retains an ended run."""
    row = machine.kv_get(RETENTION_KEY, SETTINGS)
    return KEPT_S if row is None else codec.loads(row.value)


def is_being_deleted(machine: Machine, id_: str) -> bool:
    """Return whether `next_deletes` has deleted some rows of a run, but not yet all."""
    return machine.kv_get(_ended_key(0, id_), ENDED) is not None


def next_deletes(machine: Machine, record: KvRecord) -> list[Command]:
    """Return the next transaction's writes for deleting the ended run that has this row.

    A run that needs several transactions is first indexed under the time 0. The leader then
    finishes an interrupted deletion, and `retry()` refuses the run.
    """
    id_ = record.key
    room = DELETES_AT_ONCE - 4
    deletes = list(islice(_part_deletes(machine, id_), room))
    run = read_run(record.value)
    if len(deletes) < room:
        keys = [_ended_key(0, id_), _ended_key(run.changed_ms, id_)]
        keys += [waited] if machine.kv_get(waited := _ended_key(FOREVER_MS, id_), ENDED) else []
        unlist = [commands.delete(key, ENDED) for key in keys]
        return [*deletes, *unlist, commands.delete(id_, RUNS)]
    if is_being_deleted(machine, id_):
        return deletes
    # Writing the run's row again makes a concurrent `retry()` fail its comparison.
    mark = commands.put(_ended_key(0, id_), codec.dumps(None), ns=ENDED)
    return [mark, run_write(id_, run)]


def next_erasures(machine: Machine, record: KvRecord) -> list[Command]:
    """Like `next_deletes`, but leave a row without content, which cannot be retried."""
    run = read_run(record.value)
    why = NotFound(f"the content of run {record.key!r} was deleted")
    erased = run._replace(status="done", body=b"", answer=b"", error=error_parts(why)).encode()
    mark = [commands.put(record.key, stamped(erased), ns=RUNS)] if erased != run.encode() else []
    if machine.kv_get(_ended_key(FOREVER_MS, record.key), ENDED):  # it owes no undo any more
        mark += _reindexing(machine, record.key, _ended_key(run.changed_ms, record.key))
    return [*mark, *islice(_part_deletes(machine, record.key), DELETES_AT_ONCE - 3)]


def _part_deletes(machine: Machine, id_: str) -> Iterator[Command]:
    for ns in PARTS:
        for row in machine.kv_rows(f"{id_}*", ns):
            if ns == STEPS:
                yield from journal_row_deletion(machine, row)
            else:
                yield commands.delete(row.key, ns)


def journal_row_deletion(machine: Machine, row: KvRecord) -> list[Command]:
    """Return the writes that delete a row of a journal, and let a child that it links expire."""
    link = link_of(read_step(row.value)) if row.key.partition("*")[2].startswith(LINK) else None
    if link and link.child and (child := stored_run(machine, link.child)) and child.is_over:
        return [indexing(machine, link.child, child), commands.delete(row.key, STEPS)]
    return [commands.delete(row.key, STEPS)]


def is_kept_by(machine: Machine, parent: KvRecord, child: KvRecord) -> bool:
    """Return whether a parent may still await or retry an ended child."""
    is_deleting = is_being_deleted(machine, parent.key) or is_being_deleted(machine, child.key)
    return not is_deleting and is_current_child(machine, parent, child)


class RunCleanup(LeaderTask):
    """The base of the leader tasks that clean up runs."""

    async def _propose(self, command: Command, size_bytes: int = 30_000) -> bool:
        """Return whether the command was applied, even if its comparisons failed."""
        proposal = propose_or_raise(self._group, command, size_bytes, CALL_S)
        return await self._attempt("the cleanup of finished runs", proposal) is not None


class RunCollector(RunCleanup):
    """The leader task that deletes expired runs."""

    def __init__(self, context: AgentContext) -> None:
        super().__init__(context.group, "collect runs")

    async def _round(self) -> None:
        start = ""
        while self._group.leads and not self._group.time.is_stale:
            retention_ms = int(retention_s(self._group.machine) * 1000)
            stop = _ended_key(max(1, self._group.time.now_ms() - retention_ms), "")
            first = self._group.machine.kv_range(start=start, stop=stop, ns=ENDED, limit=1)
            if not first:
                return
            start = first[0].key
            ready: list[Command] = []
            for command in islice(self._deletions(start, stop), TRANSACTIONS_AT_ONCE):
                ready.append(command)
                await asyncio.sleep(0)
            if not all(await asyncio.gather(*map(self._propose, ready))):
                return

    def _deletions(self, start: str, stop: str) -> Iterator[Command]:
        """Yield transactions for a range of the index. They can be applied in any order."""
        compares: list[Any] = []
        writes: list[Command] = []
        deleted: set[str] = set()
        for listed in self._group.machine.kv_rows("", ENDED, start=start):
            if listed.key >= stop:
                break
            for same, deletes in self._forgetting(listed, deleted):
                if len(writes) + len(deletes) > DELETES_AT_ONCE:
                    yield commands.txn(compares, writes)
                    compares = []
                    writes = []
                compares.append(same)
                writes += deletes
        if writes:
            yield commands.txn(compares, writes)

    def _forgetting(
        self, listed: KvRecord, deleted: set[str]
    ) -> Iterator[tuple[Any, list[Command]]]:
        """Yield (comparison, writes) for an expired row of the index.

        A run with too many rows for one transaction is marked first, and keeps its own row until a
        later pass finds the others gone. `deleted` collects the runs that this pass deletes.
        """
        machine = self._group.machine
        id_ = listed.key.partition("*")[2]
        row = machine.kv_get(id_, RUNS)
        unlist = commands.delete(listed.key, ENDED)
        if row is None:
            yield still_absent(id_, RUNS), [unlist]
            return
        run = read_run(row.value)
        same = same_revision(row, RUNS)
        parent = machine.kv_get(run.parent[0], RUNS) if run.parent else None
        if id_ in deleted or (parent is not None and parent.key in deleted):
            return  # the next pass decides
        if not run.is_over:
            yield same, [unlist]
        elif listed.key not in (_ended_key(0, id_), _index_key(machine, id_, run)):
            # It has ended again after a retry, or an earlier release ignored its failed undo.
            yield same, [unlist, indexing(machine, id_, run)]
        elif parent is not None and is_kept_by(machine, parent, row):
            yield same_revision(parent, RUNS), [unlist]
        else:
            deleted.add(id_)
            yield same, (writes := next_deletes(machine, row))
            if is_being_deleted(machine, id_):
                rest = islice(_part_deletes(machine, id_), len(writes), None)
                while writes := list(islice(rest, DELETES_AT_ONCE)):
                    yield same, writes


# --------------------------------------------------------------------------------------------------
# Fails the open runs of agents that no longer exist.
#
# The leader's host follows the applied log for agents that die, and for runs that are started or
# woken without their agent. A new leader looks once at each agent that has open runs. The runs of
# an agent are found through the replicated index of open runs, which is sorted by agent.

NOBODY_S: Final = 30.0
"""A run fails if its agent has not existed for this long."""
SLICE_ROWS: Final = 50
"""The agents or runs that are handled in one iteration of the event loop."""
REVIEW_ROWS: Final = 200
"""The open runs that each round checks for having ended without being closed."""


class OrphanedRuns(RunCleanup):
    """The leader task that cleans up open runs."""

    def __init__(self, context: AgentContext) -> None:
        super().__init__(context.group, "orphaned runs")
        self._term = -1
        """The term in which all agents with open runs were looked at."""
        self._suspects: dict[str, None] = {}
        """Agents to look at in the next round, in a repeatable order."""
        self._gone: dict[str, float] = {}
        """Missing agents that have open runs -> when that was first seen (monotonic)."""
        self._revisions: deque[tuple[float, int]] = deque()
        """The time and revision of recent rounds. They tell the age of a run on this clock."""
        self._review_from = ""

    def on_applied(self, changes: Iterable[Change], keys: Sequence[str]) -> None:
        """Note the agents that an applied log entry changed, and those whose runs it woke."""
        if not self._group.leads:
            return
        for name, record, _ in changes:
            if record is None:
                self._suspects[name] = None
            else:
                self._gone.pop(name, None)
        for key in keys:
            self._suspects[agent_and_id(key)[0]] = None

    def _on_not_leading(self) -> None:
        super()._on_not_leading()
        self._term = -1
        self._suspects.clear()
        self._gone.clear()

    async def _round(self) -> None:
        machine = self._group.machine
        now = self._now()
        self._revisions.append((now, machine.revision))
        while len(self._revisions) > 1 and now - self._revisions[1][0] > NOBODY_S:
            self._revisions.popleft()
        if self._term != machine.applied_term:
            self._term = machine.applied_term
            self._gone.clear()
            await self._check_agents(self._agents_with_runs())
        suspects = self._suspects
        self._suspects = {}
        await self._check_agents(suspects)
        await self._fail_runs([name for name, at in self._gone.items() if now - at > NOBODY_S])
        await self._review()

    def _agents_with_runs(self) -> Iterable[str]:
        start = ""
        while found := self._group.machine.kv_range(start=start, ns=OPEN_RUNS, limit=1):
            name = agent_and_id(found[0].key)[0]
            yield name
            start = name + "+"  # the character after the star

    async def _check_agents(self, names: Iterable[str]) -> None:
        machine = self._group.machine
        for count, name in enumerate(names, 1):
            is_gone = machine.agent(name) is None
            if is_gone and machine.kv_range(prefix=f"{name}*", ns=OPEN_RUNS, limit=1):
                self._gone.setdefault(name, self._now())
            if count % SLICE_ROWS == 0:
                await asyncio.sleep(0)

    async def _fail_runs(self, names: list[str]) -> None:
        """Fail the runs of these agents, except those that were opened within `NOBODY_S`."""
        ready: list[KvRecord] = []
        for name in names:
            has_runs = False
            for count, row in enumerate(self._group.machine.kv_rows(f"{name}*", OPEN_RUNS), 1):
                has_runs = True
                if row.create_revision <= self._revisions[0][1]:
                    ready.append(row)
                if len(ready) == SLICE_ROWS:
                    if not all(await asyncio.gather(*map(self._fail, ready))):
                        return
                    ready.clear()
                elif count % SLICE_ROWS == 0:
                    await asyncio.sleep(0)
            if not has_runs:
                self._gone.pop(name, None)
            await asyncio.sleep(0)
        await asyncio.gather(*map(self._fail, ready))

    async def _fail(self, listed: KvRecord) -> bool:
        """Fail an open run, unless its agent is back. Returns False if the cluster is not ready."""
        machine = self._group.machine
        agent, id_ = agent_and_id(listed.key)
        record = machine.kv_get(id_, RUNS)
        run = None if record is None else read_run(record.value)
        if record is None or run is None or run.is_over:
            return await self._propose(closing(machine, listed, run), 1000)
        if not self._group.leads:
            return False
        if agent not in self._gone or run.agent != agent:
            return True
        now_ms = self._group.time.now_ms()
        for name, link in open_children(machine, id_).items():
            while (cancel := cancellation(machine, id_, name, link, now_ms)) is not None:
                if not await self._propose(*cancel):
                    return False
        why = error_parts(AgentNotFound(f"agent {agent!r} does not exist"))
        failed = run._replace(status="failed", error=why, changed_ms=now_ms, suspended="")
        command = commands.txn([same_revision(record, RUNS)], [run_write(id_, failed)])
        if not await self._propose(command, 1000 + len(record.value)):
            return False
        run = stored_run(machine, id_)
        if run is None or not run.is_over:
            return True  # it changed meanwhile, so the next round looks again
        if run == failed:
            self._group.failures.failed("runs", f"run {id_!r} failed", why[1])
        return await self._propose(closing(machine, listed, run), 1000)

    async def _review(self) -> None:
        """Close the ended runs in one page of the open ones. Their host has failed to do so."""
        machine = self._group.machine
        page, following = page_of(machine, OPEN_RUNS, self._review_from, REVIEW_ROWS)
        self._review_from = following or ""
        for row in page:
            run = stored_run(machine, agent_and_id(row.key)[1])
            if run is None or run.is_over:
                await self._propose(closing(machine, row, run), 1000)
