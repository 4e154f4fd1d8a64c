"""What workers and hosts tell each other about jobs."""

from collections.abc import Awaitable, Sequence
from typing import Any, Final, NamedTuple, Protocol

from quorate.core.errors import UsageError
from quorate.core.machine.jobs.job_commands import BYTES_MAX, JOBS_MAX, Options, Take, check_carried
from quorate.core.machine.jobs.job_rows import Verb
from quorate.core.values import codec
from quorate.hosts.queues import checks
from quorate.hosts.workers.doubt_records import WorkId

CALL_S: Final = 5.0
"""The timeout of one attempt of a request that has no deadline."""

View = dict[str, Any]
"""id, status, stage, token, failures, errors, carried, and `data`: the encoded value or result,
or the reference to a large one.
It also has the key, if any, and `on` and `tries` of its `QueueRules`. A job whose worker has died
before also has deaths, is_suspect and revision. `put_us` tells a running job from others with its
ID, and `doubts` is its record of doubtful calls, if it has one."""
Report = tuple[str, int, Verb, Any]
"""The job's ID, its token, the verb, and what comes with the verb."""
Turn = int | list[View]
"""The mode of the take that a waiter should send, or the jobs that a put has offered to it."""
ITEM_BYTES: Final = 2400
"""An upper bound on the size of a report without its result."""


class PutOptions(NamedTuple):
    """The options of a put. A client sends them as a list, in this order."""

    priority: str
    delay_s: float
    carried: Any
    key: str | None = None
    expires_s: float | None = None
    declared: dict[str, Any] | None = None
    """The options of the handle, which the put restores if the queue was deleted."""

    @property
    def is_basic(self) -> bool:
        """Whether the put has no options but a priority, a delay and a trace context."""
        return self == PutOptions(self.priority, self.delay_s, self.carried)


PLAIN: Final = PutOptions("normal", 0, None)


def encode_options(options: PutOptions) -> Options | None:
    """Return the options of a put as its command has them. Raises `UsageError`."""
    if options == PLAIN or options._replace(declared=None) == PLAIN:
        return None
    delay_ms = int(1000 * checks.seconds("delay", options.delay_s, 0))
    expires_ms = 0
    if options.expires_s is not None:
        expires_ms = int(1000 * checks.seconds("expires", options.expires_s, 0.001))
        if expires_ms <= delay_ms:
            raise UsageError("expires= counts from the put, so it must be longer than delay=")
    if options.carried is not None:
        check_carried(options.carried)
    key = "" if options.key is None else checks.job_key(options.key)
    return Options(checks.priority(options.priority), delay_ms, expires_ms, key, options.carried)


class Source(Protocol):
    """The part of `Jobs` that workers use, on this host or through a client."""

    @property
    def fresh_since(self) -> float:
        """The loop's time before which no answer that is still to come has left its host."""
        ...

    def turn(self, queue: str, stage: int, waiter: int, /) -> Awaitable[Turn]: ...
    async def exchange(
        self, left_s: float, queue: str, reports: Sequence[Report], take: Take | None
    ) -> list[View]: ...
    async def settle(
        self, left_s: float, queue: str, id_: str, token: int, verdict: tuple[Verb, Any], /
    ) -> None: ...
    def get(self, left_s: float, queue: str, id_: str, /) -> Awaitable[View]: ...


def size_of(report: Report) -> int:
    """Return about how many bytes a report adds to a command."""
    payload = report[3]
    return 32 + 4 * len(report[0]) + (len(payload) if type(payload) is bytes else ITEM_BYTES)


def chunks(jobs: Sequence[tuple[str, bytes]], options: PutOptions) -> list[list[tuple[str, bytes]]]:
    """Split new jobs, each an ID and a value, into lists that fit one command."""
    found: list[list[tuple[str, bytes]]] = []
    size_bytes = 0
    extra_bytes = 512 + len(codec.dumps(options.carried))
    for job in jobs:
        size_bytes += len(job[1]) + extra_bytes
        if not found or len(found[-1]) == JOBS_MAX or size_bytes > BYTES_MAX:
            found.append([])
            size_bytes = len(job[1]) + extra_bytes
        found[-1].append(job)
    return found


def work_of(queue: str, view: View) -> WorkId:
    """Identify the stage of a running job."""
    owner = f"job\0{queue}\0{view['id']}\0{view.get('put_us')}"
    return WorkId(("job", queue, view["id"]), owner, view["stage"])
