"""`Run`: a handle for one run (durable workflow), on a host or a client."""

from collections.abc import Awaitable, Callable, Generator
from typing import Any, Unpack

from quorate.core.calls.caller import Resource, check_read, recorded, take_over_read
from quorate.core.group.idempotency import WriteKeywords
from quorate.core.values import codec
from quorate.core.values.typed.details import EncodedValue
from quorate.hosts.runs.call_scopes import BodyScope, current_scope, release_host
from quorate.hosts.runs.pieces import RunPieces
from quorate.hosts.runs.result_metadata import note_of, read_result, with_note
from quorate.hosts.runs.retention import next_erasures
from quorate.hosts.runs.rows import check_channel, check_name
from quorate.hosts.runs.run_handle_service import RunHandleService
from quorate.hosts.runs.timeline import PAGE_ENTRIES_MAX, check_page
from quorate.hosts.runs.watch import RunWatch
from quorate.hosts.user_code.value_validation import VALUE_BYTES_MAX, encoded
from quorate.hosts.workers.doubt_records import RetryDelivery, choose_delivery


class Run[R](Awaitable[R]):
    """A handle for one run (durable workflow), from `host.runs.start` or `host.runs.get`.

    `await run` waits without a time limit and returns the result of the method. It raises the
    method's exception if the run failed, `Cancelled` if it was cancelled, `StepsChanged` while it
    is suspended, and `NotFound` if it does not exist, has expired or was deleted.

    Example:
        ```python
        async def approve(host: quorate.Host) -> None:
            run = host.runs.get("order-7")
            await run.send("approved", True)
            async for progress in run.watch():
                print(progress.step, progress.status)
            print(await run)
        ```
    """

    __slots__ = ("_made", "_service", "id")

    def __init__(self, service: RunHandleService, made: Callable[[Any], Any] | None = None) -> None:
        """`made(plain)` converts the result to the method's annotated return type."""
        self._service = service
        self._made = made
        self.id = service.id

    # --- status -----------------------------------------------------------------------------------

    @property
    def status(self) -> str:
        """The run's status, from this host's local copy.

        It is `waiting` (for a time, a message or a slot of its key), `running`, `suspended`,
        `done`, `failed` or `cancelled`.

        Raises:
            NotFound: There is no such run.
        """
        check_read("run.status")
        return self._service.status

    def describe(self) -> dict[str, Any]:
        """Describe the run, from this host's local copy.

        Returns:
            A dict with `id`, `agent`, `method`, `status`, `started` and `changed` (Unix
            timestamps), `error`, `suspended` (the reason), `not_undone`, `steps` (their number),
            `key`, `queued` (whether it waits for a slot of its key), `error_type`, `parent` (the
            ID of the run whose child it is) and `children` (the IDs of up to 100 child runs).
            `undo_waits` says that a failed run keeps its effects until `retry()` or `cancel()`.
            `warning` names a missing agent, a reused ID, a step replayed with other arguments, a
            full journal, and each step that may have had an effect but is not undone.
            An open run has an `age` in seconds, and a current `step` with its `attempts` and
            `last_error`. A first attempt shows only just after an awaited `list` or `timeline`.
            If the result is a chat's `Reply`, `answer_note` is its finish reason.

        Raises:
            NotFound: There is no such run.
        """
        check_read("run.describe()")
        return self._service.describe()

    @property
    def _resource(self) -> Resource:
        return Resource(self.id, is_own=False)

    @recorded
    async def timeline(
        self,
        *,
        offset: int | None = None,
        limit: int = PAGE_ENTRIES_MAX,
        timeout: float | None = None,
    ) -> dict[str, Any]:
        """Return the run's arguments, result and traceback, and the timeline of its work.

        Args:
            offset: How many entries to skip. By default, the last entries are returned.
            limit: The most entries to return, up to 200.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Returns:
            The fields of `describe`, and `args`, `kwargs`, `answer`, `traceback`, `total` and
            `entries`: the steps, undos and waits in the order in which they began. Large values
            are truncated. `docs/reference/runs.md` lists all fields.

        Raises:
            NotFound: There is no such run.
            UsageError: `offset` or `limit` is out of range.
            Unavailable: The cluster did not answer in time.
        """
        check_page(offset, limit)
        return await self._service.timeline(offset, limit, timeout)

    def not_undone(self) -> list[str]:
        """List the steps whose undo has failed, waits, or never ran because the agent has stopped.

        `cancel()` undoes them. It needs an agent with the run's agent's name.

        Returns:
            The names of the steps.
        """
        check_read("run.not_undone()")
        return self._service.not_undone()

    # --- waiting ----------------------------------------------------------------------------------

    def __await__(self) -> Generator[Any, None, R]:
        return self._answer().__await__()

    async def _answer(self) -> R:
        scope = current_scope()
        # A child's result has its own record. Any other run may be retried or deleted later.
        is_other = isinstance(scope, BodyScope) and self.id not in scope.started
        if is_other and (record := take_over_read(self, "answer", self._encoded_answer)):
            data, note = await record
            return read_result(with_note(codec.decode_with_bytes(data), note), self._made)
        return read_result(await self._service.answer(), self._made)

    async def _encoded_answer(self) -> tuple[bytes, str]:
        release_host()
        answer = await self._service.answer()
        if note := note_of(answer):
            answer = list(answer)
        return answer.data if isinstance(answer, EncodedValue) else codec.encode_value(answer), note

    # --- changes ----------------------------------------------------------------------------------

    async def send(self, name: str, value: Any = None, **change: Unpack[WriteKeywords]) -> None:
        """Send a message to the run. It is stored until the run calls `quorate.receive(name)`.

        In the body of a run, it is sent once, however often the body is replayed.

        Args:
            name: The name of the message.
            value: Its value.
            **change: `timeout` in seconds, `request_id` and `retry`. With a `request_id`, a repeat
                is delivered only once.

        Raises:
            NotFound: There is no such run.
            Refused: The run is ending, or has ended and was never sent this message, or 1,000
                messages have been sent to it since its start or its last `continue_as_new`.
            UsageError: The name is invalid, the value cannot be encoded, or `request_id` was used
                for another message.
            Unavailable: The cluster did not answer in time.
        """
        what = f"{check_name(name)!r} for run {self.id!r}"
        data = encoded(value, what, VALUE_BYTES_MAX, marks_enums=True)
        await self._service.send(name, data, change, value)

    async def cancel(self, **change: Unpack[WriteKeywords]) -> None:
        """Cancel the run and undo its steps.

        A run that has already ended keeps its status and its error. Its failed undos are retried,
        and an undo that waits begins as soon as the run has a slot of its key again.

        Args:
            **change: `timeout` in seconds, `request_id` and `retry`.

        Raises:
            NotFound: There is no such run.
            Unavailable: The cluster did not answer in time.
        """
        await self._service.cancel(change)

    async def retry(
        self,
        step: str = "",
        *,
        delivery: RetryDelivery | None = None,
        **change: Unpack[WriteKeywords],
    ) -> None:
        """Resume a run that has failed, was cancelled or is suspended.

        The run repeats the step, child or awaited job that failed, and the steps that were undone.
        Other steps stay done. If steps finished while the run handled its failure, as in an
        `except` or `finally` block, they may have taken earlier ones back. `step` is then required.

        A run that is suspended because a finished step has other arguments now goes on with the
        results that it has recorded.

        Args:
            step: Also repeat this step and all that finished after it. If it is required and
                precedes the failure, the steps are repeated under new request IDs.
            delivery: For a step that has stopped at a call which may be a repeat. See `Job.retry`.
            **change: `timeout` in seconds, `request_id` and `retry`.

        Raises:
            NotFound: There is no such run.
            UsageError: The run has no such step.
            Refused: The run needs `step`, is still running or is done, or has changed meanwhile.
                Or its schedule has switched to `overlap=False`, and an earlier run is still open.
            Unavailable: The cluster did not answer in time.
        """
        transport = self._service.transport
        await choose_delivery(transport, ("run", self.id), delivery, change.get("timeout"))
        await self._service.retry(step, change)

    async def delete(self, *, timeout: float | None = None) -> bool:
        """Delete a run that has ended, with its steps, messages and output.

        Its ID then starts a new run.

        Args:
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Returns:
            Whether the run existed.

        Raises:
            Refused: The run has not ended.
            Unavailable: The cluster did not answer in time. Repeating the call is safe.
        """
        return await self._service.delete(timeout)

    def watch(self, *, after: int = 0) -> RunWatch:
        """Follow the run's steps as they finish.

        Args:
            after: The `cursor` of the last step that was read. By default, start with the first.

        Returns:
            An async iterator of `Progress`, which ends when the run ends or is suspended.

        Raises:
            UsageError: `after` is not a cursor.
        """
        check_read("run.watch()")
        return self._service.watch(after)

    def pieces(self, *, after: int = 0, channel: str = "") -> RunPieces:
        """Stream the items that the run's steps emit with `quorate.emit`.

        Args:
            after: The number of items to skip, to resume an earlier read.
            channel: "events" streams the events of a chat's answer instead, as dictionaries.

        Returns:
            An async iterator that ends with the run. If the run failed, it raises the run's error
            after the last item.

        Raises:
            UsageError: `after` is not a non-negative integer, or there is no such channel.
        """
        check_channel(channel)
        return self._service.pieces(after, channel)

    def __repr__(self) -> str:
        return f"<Run {self.id!r}>"


def service_of(run: Run[Any]) -> RunHandleService:
    """Return the service behind a host's handle."""
    return run._service  # pyright: ignore[reportPrivateUsage]


async def erase(run: Run[Any]) -> None:
    """Delete all that an ended run contains. Unlike after `Run.delete`, its ID stays in use."""
    await service_of(run).remove(next_erasures, None)


def require_etag[R](run: Run[R], etag: str) -> Run[R]:
    """Make `cancel`, `retry` and `delete` of a new handle refuse a run with another `etag`."""
    service_of(run).etag = etag
    return run
