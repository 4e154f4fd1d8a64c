"""Changes jobs through the job commands of the state machine."""

import asyncio
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final, cast

from quorate.core.errors import QuorateError
from quorate.core.machine import results
from quorate.core.machine.commands import Command, with_uploads
from quorate.core.machine.jobs import job_commands
from quorate.core.machine.jobs.job_commands import Cursor, NewJob, Options, Take
from quorate.core.machine.jobs.job_rows import RESULTS, JobRow
from quorate.core.machine.large_values import MAGIC, REFERENCE_BYTES
from quorate.core.machine.timestamped_records import read_stamped
from quorate.core.system.tasks import retrieve_error
from quorate.core.values import codec
from quorate.hosts.queues.worker_messages import CALL_S, Report, size_of

if TYPE_CHECKING:
    from quorate.core.group.group import Group
    from quorate.core.machine.records import KvRecord

Running = tuple[str, str, int]
"""A take: the queue, the job's ID, and a revision that changes when the take is renewed."""
COMMAND_BYTES: Final = 256
"""About the size of a command without its jobs."""


def size_of_job(job: NewJob) -> int:
    """Return about how many bytes a new job adds to a command."""
    id_, data, options = job
    return 8 + len(id_) + len(data) + (0 if options is None else len(codec.dumps(options)))


def _size_of_command(declared: dict[str, Any] | None) -> int:
    return COMMAND_BYTES + (len(codec.dumps(declared)) if declared else 0)


def read_job(row: KvRecord) -> NewJob:
    """Decode a row of the outbox."""
    data, options, *_ = codec.loads(read_stamped(row.value)[1] or b"")
    return row.key.partition("*")[2], data, Options(*options) if options else None


def position_of(row: KvRecord) -> str:
    """Return the sort key of an outbox row. It is the job's ID, unless the caller chose that."""
    _, _, *position = codec.loads(read_stamped(row.value)[1] or b"")
    return position[0] if position else row.key.partition("*")[2]


class Writes:
    """The changes of jobs. `left_s` is a timeout, and the cluster time must not be stale."""

    def __init__(self, group: Group) -> None:
        self._group = group
        self._now_ms = group.time.now_ms
        self.host = f"{group.host_id}/{group.requests.run_id}"
        """Names this host in standing takes. It changes with each start."""
        self.reported: Counter[str] = Counter()
        """How many reports this host has had accepted, by verb."""

    async def _send(self, left_s: float, command: Command, size: int, uploads: list[bytes]) -> Any:
        self._group.check_running()
        command = with_uploads(uploads, command)
        size += REFERENCE_BYTES * len(uploads)
        return (await self._group.propose(command, size, left_s))[2]

    async def _propose(self, left_s: float, command: Command, what: str = "a job") -> Any:
        answer = await self._send(left_s, command, len(codec.dumps(command)), [])
        return results.raise_for(answer, what)

    async def set_rules(self, left_s: float, queue: str, rules: dict[str, Any]) -> None:
        await self._propose(left_s, job_commands.set_rules(queue, rules))

    async def put(
        self,
        left_s: float,
        queue: str,
        jobs: Sequence[NewJob],
        declared: dict[str, Any] | None,
        *,
        fills: bool,
    ) -> tuple[Sequence[int], Sequence[int]]:
        """Add jobs. Return the positions of those that had no room, and of those that exist."""
        command = job_commands.put(queue, self._now_ms(), jobs, declared, fills=fills)
        size_bytes = _size_of_command(declared) + sum(map(size_of_job, jobs))
        uploads = [data for _, data, _ in jobs if data.startswith(MAGIC)]
        answer = await self._send(left_s, command, size_bytes, uploads)
        _, refused, *known = results.raise_for(answer, "a job")
        return refused, known[0] if known else ()

    async def deliver(self, left_s: float, queue: str, jobs: Sequence[NewJob]) -> None:
        """Move jobs from the outbox into the queue, as far as it has room."""
        await self._propose(left_s, job_commands.deliver(queue, self._now_ms(), jobs))

    async def exchange(
        self, left_s: float, queue: str, reports: Sequence[Report], take: Take | None
    ) -> tuple[Sequence[int], Sequence[str]]:
        """Return the positions of the reports that came too late, and the IDs of the jobs taken."""
        host = self.host if take and take.accepts_offers else ""
        command = job_commands.exchange(queue, self._now_ms(), reports, take, host)
        size_bytes = _size_of_command(take.declared if take else None) + sum(map(size_of, reports))
        large = {
            at: payload
            for at, (_, _, verb, payload) in enumerate(reports)
            if verb in RESULTS and payload.startswith(MAGIC)
        }
        answer = await self._send(left_s, command, size_bytes, list(large.values()))
        if results.failure_code(answer) == "upload_gone":
            # A repeat would fail too. No job has the token 0, so these reports come too late.
            rest: list[Report] = [
                (original[0], 0, "extend", None) if at in large else original
                for at, original in enumerate(reports)
            ]
            return await self.exchange(left_s, queue, rest, take)
        lost: list[int]
        _, lost, taken = results.raise_for(answer, "a job")
        self.reported.update(map(itemgetter(2), reports))
        self.reported.subtract(reports[at][2] for at in lost)
        return lost, taken

    def post(self, queue: str, reports: Sequence[Report], take: Take) -> None:
        """Send an `exchange` ahead of all later commands, and ignore its outcome."""
        command = job_commands.exchange(queue, self._now_ms(), reports, take)
        with suppress(QuorateError):
            sent = self._group.submitter.submit_nowait(command, len(codec.dumps(command)), CALL_S)
            cast("asyncio.Future[object]", sent.waiter).add_done_callback(retrieve_error)

    async def retry(
        self, left_s: float, queue: str, id_: str, request_id: str, revision: int
    ) -> str:
        """Requeue a failed job. Return "", or the status that forbids it."""
        command = job_commands.retry(queue, self._now_ms(), id_, request_id, revision)
        return (await self._propose(left_s, command, what=f"job {id_!r}"))[1]

    async def cancel(self, left_s: float, queue: str, id_: str, revision: int) -> None:
        command = job_commands.cancel(queue, self._now_ms(), id_, revision)
        await self._propose(left_s, command, what=f"job {id_!r}")

    async def purge(
        self, left_s: float, queue: str, statuses: Sequence[str], after: Cursor, *, delete: bool
    ) -> tuple[int, Cursor | None]:
        """Delete a page of jobs. Return their number, and the cursor of the next page."""
        command = job_commands.purge(queue, self._now_ms(), statuses, after, delete)
        _, deleted, cursor = await self._propose(left_s, command)
        return deleted, cursor

    def figures(self, queue: str) -> dict[str, Any]:
        return self._group.machine.jobs.figures(queue, self._now_ms())

    # --- the leader's work ------------------------------------------------------------------------

    def on_failed(self, queue: str, id_: str, old: JobRow, new: JobRow) -> None:
        """Count a dead letter. Log it too, unless it was logged with the report that caused it."""
        self._group.failures.totals["jobs"] += 1
        if new.deaths > old.deaths or new.failures == old.failures:
            self._group.failures.job_failed(queue, id_, new.errors[-1])

    def is_due(self) -> bool:
        """Return whether `sweep` has work."""
        due_ms = self._group.machine.jobs.due_ms()
        return due_ms is not None and due_ms <= self._now_ms()

    async def sweep(self, left_s: float) -> None:
        """End a batch of delays, and delete a batch of the jobs whose time is over."""
        await self._propose(left_s, job_commands.sweep(self._now_ms()))

    def takes(self) -> Iterator[tuple[Running, JobRow]]:
        """Iterate over the running jobs. The state may change between the steps."""
        for job in list(self._group.machine.jobs.takes()):
            if (row := self._group.machine.jobs.takes().get(job)) is not None:
                yield (*job, row.revision), row

    async def expire(self, left_s: float, takes: Sequence[Running]) -> None:
        """Count the attempts, and mark the other jobs of the same processes as shared."""
        await self._propose(left_s, job_commands.expire_takes(self._now_ms(), takes))
