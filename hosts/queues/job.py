"""Defines `Job`, the public handle for one job of a queue."""

from collections.abc import Awaitable, Callable, Generator
from functools import partial
from typing import Any, NamedTuple, Self, Unpack

from quorate.core.calls.public_api import PublicApi
from quorate.core.errors import JobFailed, UsageError
from quorate.core.group.idempotency import WriteKeywords
from quorate.core.group.large_values import Collected
from quorate.core.machine.large_values import REFERENCE_BYTES, is_reference, size_of
from quorate.core.system.fence import write_in_flight
from quorate.core.values import codec
from quorate.core.values.stored_values import read_as
from quorate.core.values.value_checks import zero_if_passed
from quorate.hosts.queues import checks
from quorate.hosts.queues.request_retries import with_retries
from quorate.hosts.user_code.value_validation import VALUE_BYTES_MAX, describe_large, encoded
from quorate.hosts.workers.doubt_records import RetryDelivery, choose_delivery
lazy from quorate.core.group.transport import GroupTransport
lazy from quorate.core.machine.jobs.job_rows import Verb
lazy from quorate.hosts.queues.job_service import Jobs
lazy from quorate.hosts.queues.worker_messages import View


class QueueRef(NamedTuple):
    """The queue to which a job handle belongs."""

    transport: GroupTransport
    jobs: Jobs
    name: str
    type: Any

    async def stored(self, data: bytes, change: WriteKeywords) -> bytes:
        """Return an encoded value as a command carries it. A large one is uploaded first."""
        if len(data) <= VALUE_BYTES_MAX:
            return data
        return await self.transport.large.upload(data, change.get("timeout"), change.get("retry"))

    async def with_value(self, view: View, timeout: float | None = None) -> View:
        """Return a job with its large value, if it has one. Raises `Collected`, `Unavailable`."""
        return view | {"data": await self.transport.large.load(view["data"], timeout)}

    async def wait_for_value(self, view: View) -> View:
        """Like `with_value`, but wait while the cluster is unavailable."""
        what = f"loading a large job of queue {self.name!r}"
        return await with_retries(self.transport.error_log, what, partial(self.with_value, view))

    async def current(
        self, read: Callable[[], Awaitable[View]], load: Callable[[View], Awaitable[View]]
    ) -> View:
        """Read a job and load its value. Start again if the value was replaced meanwhile."""
        view = await read()
        while is_reference(reference := view["data"]):
            try:
                return await load(view)
            except Collected:
                if (view := await read())["data"] == reference:
                    raise
        return view


class Job[T](PublicApi, Awaitable[Any]):
    """A handle for one job of a queue.

    `await job` waits without a timeout and returns the job's result. It raises `JobFailed` if the
    job is dead-lettered or was not started in time, and `NotFound` if the job was deleted.

    The attributes are a snapshot from when the job was put, taken or listed. Only a handle from
    `Queue.take` can call `done`, `fail`, `extend` and `release`.

    Attributes:
        id: The ID of the job.
        status: "waiting", "running", "done" or "failed".
        stage: The job's position in a pipeline, from 0. For a taken job, its finished stages.

    Example:
        ```python
        import quorate


        async def process(host: quorate.Host) -> None:
            async for job in host.queue("pages").take(ttl=30):
                if job.value:
                    await job.done(job.value.upper())
                else:
                    await job.fail("the page is empty", again=False)
        ```
    """

    _quorate_hidden = "taken_with"

    def __init__(self, home: QueueRef, shown: View) -> None:
        self._ref = home
        self._data: bytes = shown["data"]
        self._taken = False
        self._view = shown
        self.id: str = shown["id"]
        self.status: str = shown.get("status", "waiting")
        self.stage: int = shown.get("stage", 0)
        self.token: int = shown.get("token", 0)
        """A fencing token for external systems. It grows each time the job is taken."""
        self.errors: list[str] = list(shown.get("errors", ()))
        """The last ten errors."""
        self.attempts: int = shown.get("failures", len(self.errors))
        """How many attempts at the current stage have failed and were counted."""
        self.carried: Any = shown.get("carried")
        self.key: str | None = shown.get("key") or None
        """The `key` with which the job was put."""

    @property
    def value(self) -> T:
        """The input of the job's current stage, or the result if the job is done.

        Raises:
            UsageError: The job was listed, and its value is too large for a list. Use `Queue.get`.
        """
        return read_as(self._decoded_value(), None, f"job {self.id!r}")

    def _decoded_value(self) -> Any:
        if len(self._data) == REFERENCE_BYTES and is_reference(self._data):
            raise UsageError(
                f"job {self.id!r} has {describe_large(self._data)}, which was not loaded: use "
                f"queue.get({self.id!r})"
            )
        value = codec.decode_with_bytes(self._data)
        kind = self._ref.type
        if kind is None or self.stage or self.status == "done":
            return value
        return read_as(value, kind, f"job {self.id!r}")

    @property
    def size_bytes(self) -> int:
        """The size of the encoded value, also if a list did not load it."""
        return size_of(self._data)

    def __await__(self) -> Generator[Any, None, Any]:
        ref = self._ref
        view = yield from ref.jobs.ended(ref.name, self.id).__await__()
        if view["status"] == "done" and is_reference(view["data"]):
            ended = partial(ref.jobs.ended, ref.name, self.id)
            view = yield from ref.current(ended, ref.wait_for_value).__await__()
        self.errors = list(view["errors"])
        self.attempts = view.get("failures", len(self.errors))
        if view["status"] == "failed":
            raise JobFailed(f"job {self.id!r} was dead-lettered; its last error: {self.errors[-1]}")
        return codec.decode_value(view["data"])

    def taken_with(self, token: int) -> Self:
        """Let this handle finish a job that another process took with `token`."""
        self.token = token
        self._taken = True
        return self

    async def _settle(self, verb: Verb, payload: Any, change: WriteKeywords) -> None:
        ref = self._ref
        if not self._taken:
            raise UsageError(f"job {self.id!r} was not taken here: use queue.take(), or cancel()")
        await ref.transport.once.again(
            lambda left_s: ref.jobs.settle(left_s, ref.name, self.id, self.token, (verb, payload)),
            **change,
        )
        ref.jobs.workers.on_settled(ref.name, self.id, self.token, verb)

    async def done(self, result: Any = None, **change: Unpack[WriteKeywords]) -> None:
        """Complete the job.

        Args:
            result: The job's result. In a pipeline, it is the input of the next stage.
            **change: `timeout` in seconds, `request_id` and `retry`, as for any write.

        Raises:
            JobLost: The job was cancelled or its take has expired. The result is discarded.
            UsageError: This handle did not take the job, or the result cannot be encoded.
            Unavailable: The cluster did not answer in time. `outcome` says whether the change may
                have happened.
        """
        data = encoded(result, f"the result of job {self.id!r}")
        if self._taken:
            data = await self._ref.stored(data, change)
        await self._settle("done", data, change)

    async def fail(
        self, reason: str, *, again: bool = True, **change: Unpack[WriteKeywords]
    ) -> None:
        """Report that this attempt has failed.

        The job is retried after a backoff, or dead-lettered if this was its last attempt. The call
        has no effect if the job was already lost.

        Args:
            reason: The text to add to the job's `errors`.
            again: If False, dead-letter the job even if it has attempts left.
            **change: `timeout` in seconds, `request_id` and `retry`, as for any write.

        Raises:
            UsageError: This handle did not take the job.
            Unavailable: The cluster did not answer in time. `outcome` says whether the change may
                have happened.
        """
        await self._settle("fail" if again else "give up", reason, change)

    async def extend(self, **change: Unpack[WriteKeywords]) -> None:
        """Restart the `ttl` of the take, to keep the job for longer.

        Args:
            **change: `timeout` in seconds, `request_id` and `retry`, as for any write.

        Raises:
            JobLost: The job was cancelled or its take has expired.
            UsageError: This handle did not take the job.
            Unavailable: The cluster did not answer in time. `outcome` says whether the change may
                have happened.
        """
        await self._settle("extend", None, change)

    async def release(self, *, delay: float = 0, **change: Unpack[WriteKeywords]) -> None:
        """Hand the job back without counting an attempt. It keeps its position in the queue.

        Args:
            delay: Seconds until it can be taken again, such as the `retry_after` of an error.
            **change: `timeout` in seconds, `request_id` and `retry`, as for any write.

        Raises:
            UsageError: This handle did not take the job, or `delay` is invalid.
            Unavailable: The cluster did not answer in time. `outcome` says whether the change may
                have happened.
        """
        await self._settle("release", checks.seconds("delay", zero_if_passed(delay), 0), change)

    async def retry(
        self, *, delivery: RetryDelivery | None = None, **change: Unpack[WriteKeywords]
    ) -> None:
        """Requeue a failed job and reset its attempt count.

        Args:
            delivery: For a job that has stopped at a call which may be a repeat: what its calls
                do if they name no `delivery`. With "exactly_once", they get the results of earlier
                attempts. With "at_least_once", they are all sent again.
            **change: `timeout` in seconds, `request_id` and `retry`, as for any write.

        Raises:
            NotFound: The job does not exist or has expired.
            Refused: The job's status is not "failed", or `delivery` has nothing to decide.
            Unavailable: The cluster did not answer in time. `outcome` says whether the change may
                have happened.
        """
        ref = self._ref
        name = "job", ref.name, self.id
        await choose_delivery(ref.transport, name, delivery, change.get("timeout"))
        once = self._ref.transport.once
        named = change["request_id"] = once.name(change.get("request_id"), change.get("retry"))
        with write_in_flight():
            await once.again(lambda s: ref.jobs.retry(s, ref.name, self.id, named or ""), **change)

    async def cancel(self, **change: Unpack[WriteKeywords]) -> None:
        """Delete the job, unless it is done. The result of a worker that has the job is rejected.

        Args:
            **change: `timeout` in seconds, `request_id` and `retry`, as for any write.

        Raises:
            Unavailable: The cluster did not answer in time. `outcome` says whether the change may
                have happened.
        """
        ref = self._ref
        once = self._ref.transport.once
        with write_in_flight():
            await once.again(lambda s: ref.jobs.cancel(s, ref.name, self.id), **change)

    def __repr__(self) -> str:
        return f"<Job {self.id!r} of {self._ref.name!r}>"


def existed_before_put(job: Job[Any]) -> bool:
    """Return whether the put that returned a job found it stored, instead of adding it."""
    return "status" in job._view  # pyright: ignore[reportPrivateUsage]


def revision_of(job: Job[Any]) -> int:
    """Return the revision of the last change of a job that was read or listed, or else 0."""
    return job._view.get("revision", 0)  # pyright: ignore[reportPrivateUsage]


def unloaded_value(job: Job[Any]) -> str:
    """Return a description of a large value that was not loaded, or "" if the job has its value."""
    data = job._data  # pyright: ignore[reportPrivateUsage]
    return describe_large(data) if is_reference(data) else ""
