"""`host.runs`: the API for starting, finding and scheduling runs (durable workflows).

It checks arguments, and calls a `RunService`: directly on a host, and through the connection on a
client.
"""

import inspect
from collections.abc import Awaitable
from functools import partial
from itertools import starmap
from operator import attrgetter
from typing import Any, Never, Unpack, cast

from quorate.core.calls.caller import Resource, query_of, read_value, recorded
from quorate.core.calls.local_pages import LocalPages, recorded_pages
from quorate.core.calls.pagination import Page, Pages, check_limit, following
from quorate.core.calls.public_api import PublicApi
from quorate.core.calls.retry import Retry
from quorate.core.coordination.guard_and_barrier_rows import check_number
from quorate.core.errors import RunStarted, UsageError
from quorate.core.group.idempotency import WriteKeywords
from quorate.core.group.transport import GroupTransport
from quorate.core.values.value_checks import zero_if_passed
from quorate.hosts.agents.messaging.invocation import Invocation, wait_for_run
from quorate.hosts.agents.messaging.proxy_types import KNOWN, split_type_info
from quorate.hosts.agents.model.names import check_durable
from quorate.hosts.runs import retention
from quorate.hosts.runs.concurrency_keys import (
    check_key,
)
from quorate.hosts.runs.listing import Order, Query
from quorate.hosts.runs.run import Run
from quorate.hosts.runs.run_service import RunCall, RunService, RunStart, converter_of
from quorate.hosts.runs.schedules import (
    Schedule,
    check_schedule_name,
    schedule_of,
)
from quorate.hosts.runs.steps import check_seconds
from quorate.hosts.user_code.value_validation import check_id

PAGE_ROWS_MAX = 100_000


def _taken(
    call: object, what: str, misplaced: tuple[object, ...], *, starts: bool = True
) -> RunCall:
    """Extract the agent, method and arguments from an unsent call.

    Inside a run, the call may become a child run only if the caller `starts` it now.
    Raises `UsageError`, or `TypeError` if `misplaced` positional arguments followed the call.
    """
    if misplaced:
        raise TypeError(
            f"{what} takes a call on an agent's proxy with the arguments inside it, such as "
            "host.agents.get(Writer, 'name').report('tea'), and its options by keyword"
        )
    if not isinstance(call, Invocation):
        shown = "an ordinary call" if inspect.iscoroutine(call) else f"{call!r:.60}"
        if hasattr(call, "close"):
            cast(Any, call).close()
        raise UsageError(
            f"{what} takes the call of a method that is marked @quorate.durable, as in "
            f"host.runs.start(writer.report('tea')), not {shown}"
        )
    to, args, kwargs, start_child = call.taken() if starts else Invocation.taken(call)
    _, name, method, options = to
    check_durable(name, method)
    options, known = split_type_info(options, args, kwargs)
    return RunCall(name, method, args, kwargs, options, known, start_child)


class Runs(PublicApi):
    """Starts, finds and schedules runs (durable workflows). Use it as `host.runs`.

    A run is one execution of a `@quorate.durable` method. It continues if its caller exits or its
    host fails. See `docs/reference/runs.md`.

    Example:
        ```python
        class Writer(quorate.Agent):
            @quorate.durable
            async def report(self, topic: str) -> str:
                return await quorate.step("title", str.title, topic)


        async def write(host: quorate.Host) -> None:
            writer = host.agents.get(Writer, "writer:1")
            run = await host.runs.start(writer.report("tea"), request_id="report-1")
            print(await run)
            await host.runs.schedule("daily", writer.report("coffee"), every="0 6 * * *")
        ```
    """

    _quorate_hidden = "answer_of known"

    def __init__(self, group: GroupTransport, service: RunService) -> None:
        self._group = group
        self._service = service

    async def start[R](
        self,
        call: Awaitable[R],
        *misplaced: Never,
        delay: float = 0,
        key: str | None = None,
        key_limit: int | None = None,
        timeout: float | None = None,
        request_id: str | None = None,
        retry: Retry | int | None = None,
    ) -> Run[R]:
        """Start a run of a durable method, without waiting for its result.

        If the agent does not exist and the proxy knows its class, the agent is started first.
        Without the class, the run waits 30 s for the agent and then fails.

        A body or a step starts the run once, however often it is repeated. With `host.runs`, the
        run is independent. With `self.agents.runs` in a body, it is a child.

        Args:
            call: A call on a proxy that has not been awaited, such as `writer.report("tea")`.
            *misplaced: Not accepted. The arguments of the method belong inside `call`.
            delay: Seconds until the run begins. A negative delay means now.
            key: Limits how many runs with this key execute at once in the whole cluster. The
                others wait, and begin in the order of their starts.
            key_limit: That number. Defaults to the method's `@quorate.durable(key_limit=...)`.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.
            request_id: The ID of the run. Random by default. Repeating the start returns the first
                run.
            retry: The number of attempts, or a `Retry`, for transient failures. All attempts share
                one request ID.

        Returns:
            A handle for the run.

        Raises:
            UsageError: `call` is not a call of a durable method, an argument is invalid, or the
                run with this ID has other arguments.
            Refused: The ID belongs to a run of another agent or method.
            Unavailable: The cluster did not answer in time.
        """
        taken = _taken(call, "runs.start()", misplaced)
        delay_s = check_seconds("delay=", zero_if_passed(delay)) or 0.0
        key, limit = check_key(key, key_limit)
        limit = limit or taken.known.key_limit_runs
        named = request_id or taken.options.get("request_id")
        id_ = check_id(named or f"{self._group.rng.getrandbits(80):020x}")
        start = RunStart(id_, bool(named), delay_s, key, limit)
        return await self._service.start(taken, start, timeout, retry)

    async def schedule(
        self,
        name: str,
        call: Awaitable[Any],
        *misplaced: Never,
        every: float | str,
        tz: str = "UTC",
        overlap: bool = True,
        **change: Unpack[WriteKeywords],
    ) -> None:
        """Create or replace a schedule, which starts a run periodically.

        The call is idempotent. Repeating it does not change the next run time or end a pause, so
        every process can call it at startup.

        Args:
            name: The name of the schedule.
            call: A call on a proxy that has not been awaited, such as `writer.report("tea")`.
            *misplaced: Not accepted. The arguments of the method belong inside `call`.
            every: An interval in seconds, or a cron expression. If the expression has six fields,
                the first is the second.
            tz: The time zone of the cron expression.
            overlap: If False, a scheduled time is skipped while a run of a schedule with this name
                is open, and a run that is retried waits for the open one.
            **change: `timeout` in seconds, `request_id` and `retry`.

        Raises:
            UsageError: `call` is not a call of a durable method, or an argument is invalid.
            Unavailable: The cluster did not answer in time.
        """
        taken = _taken(call, "runs.schedule()", misplaced, starts=False)
        when = every, tz, bool(overlap)
        await self._service.schedule(taken, check_schedule_name(name), when, change)

    async def forget(self, name: str, **change: Unpack[WriteKeywords]) -> None:
        """Delete a schedule, if it exists. Runs that it has already started continue.

        Args:
            name: The name of the schedule.
            **change: `timeout` in seconds, `request_id` and `retry`.

        Raises:
            UsageError: The name is invalid.
            Unavailable: The cluster did not answer in time.
        """
        await self._service.forget(check_schedule_name(name), **change)

    async def pause_schedule(self, name: str, **change: Unpack[WriteKeywords]) -> None:
        """Skip the times of a schedule until it is resumed. Its open runs continue.

        Args:
            name: The name of the schedule.
            **change: `timeout` in seconds, `request_id` and `retry`.

        Raises:
            NotFound: There is no such schedule.
            UsageError: The name is invalid.
            Unavailable: The cluster did not answer in time.
        """
        await self._service.set_paused(check_schedule_name(name), change, is_paused=True)

    async def resume_schedule(self, name: str, **change: Unpack[WriteKeywords]) -> None:
        """Let a paused schedule start runs again, from its next time on.

        Args:
            name: The name of the schedule.
            **change: `timeout` in seconds, `request_id` and `retry`.

        Raises:
            NotFound: There is no such schedule.
            UsageError: The name is invalid.
            Unavailable: The cluster did not answer in time.
        """
        await self._service.set_paused(check_schedule_name(name), change, is_paused=False)

    def schedules(
        self, *, after: str = "", limit: int | None = None, timeout: float | None = None
    ) -> Pages[Schedule]:
        """List the schedules, sorted by name.

        Args:
            after: Only names that sort after this one.
            limit: Return one page of at most this many rows, from 1 to 100,000.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Returns:
            The listing, as for `kv.range`. Await it, or use `async for`.

        Raises:
            UsageError: `limit` is out of range.
            Unavailable: The cluster did not answer in time.
        """
        check_limit(limit, PAGE_ROWS_MAX)

        async def read(at: str, size: int) -> Page[Schedule]:
            async def fetch() -> Page[Any]:
                rows = await self._service.schedules(at, size, timeout)
                last = (
                    rows.after
                    if isinstance(rows, Page)
                    else following(rows, size, attrgetter("name"))
                )
                return Page(((tuple(row), vars(row)) for row in rows), last)

            page = await read_value(self, query_of("schedules", at), fetch)
            return Page(starmap(schedule_of, page), page.after)

        return Pages(read, after, limit, "runs.schedules")

    @property
    def _resource(self) -> Resource:
        return Resource("runs", is_own=False)

    @recorded
    async def retention(self, *, timeout: float | None = None) -> float:
        """Return how long the cluster keeps a run after it has ended.

        Args:
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Returns:
            The retention in seconds. It is 7 days unless `set_retention` has changed it.

        Raises:
            Unavailable: The cluster did not answer in time.
        """
        return await self._service.retention(timeout)

    async def set_retention(self, seconds: float, **change: Unpack[WriteKeywords]) -> None:
        """Set how long the cluster keeps a run after it has ended.

        The setting is stored, and also applies to the runs that have already ended.

        Args:
            seconds: The retention, from 60 seconds to 100 years.
            **change: `timeout` in seconds, `request_id` and `retry`.

        Raises:
            UsageError: `seconds` is out of range.
            Unavailable: The cluster did not answer in time.
        """
        low = retention.RETENTION_MIN_S
        high = retention.RETENTION_MAX_S
        checked = check_number("the retention of runs in seconds", seconds, low, high)
        await self._service.set_retention(float(checked), change)

    def get(self, id: str) -> Run[Any]:
        """Return a handle for a run, without checking that the run exists.

        Args:
            id: The ID of the run.

        Returns:
            The handle.

        Raises:
            UsageError: The ID is invalid.
        """
        return Run(self._service.handle(check_id(id)))

    def known(self, id_: str, options: dict[str, Any] | None) -> Run[Any]:
        """Return the run that a call with these options started, with a typed result."""
        return Run(self._service.handle(id_), converter_of((options or {}).get(KNOWN)))

    async def answer_of(self, started: RunStarted, options: dict[str, Any] | None) -> Any:
        """Wait for the result of a call that started a run. Raises `RunStarted` at its timeout."""
        return await wait_for_run(self.known(started.run, options), started, options)

    def list(
        self,
        pattern: str = "*",
        *,
        status: str = "",
        agent: str = "",
        since: float | None = None,
        until: float | None = None,
        order: Order = "id",
        after: str = "",
        limit: int | None = None,
    ) -> LocalPages[Run[Any]]:
        """List runs, sorted by ID or newest first.

        Args:
            pattern: Only IDs that match this shell-style pattern.
            status: Only runs that are `waiting`, `running`, `suspended`, `done`, `failed` or
                `cancelled`. `open` selects the first three. By default, all runs.
            agent: Only the runs of the agent with this name.
            since: Only runs that were started at or after this Unix timestamp.
            until: Only runs that were started before this Unix timestamp.
            order: `"id"`, or `"newest"` for the latest start first.
            after: The `after` of the previous page. In the order of IDs, it can be any ID.
            limit: Return one page of at most this many rows, from 1 to 100,000.

        Returns:
            A list of `Run` from this host's local copy, as it is at the call. Await it for an
            up-to-date list, or use `async for` for any number of runs.

        Raises:
            UsageError: An argument is invalid.
            LimitExceeded: There is no `limit` and the list exceeds 14 MiB, or the order is
                `"newest"` and over 2,000,000 runs are stored.
            Unavailable: The result was awaited or iterated, and the cluster did not answer in time.
        """
        check_limit(limit, PAGE_ROWS_MAX)
        query = Query(pattern, status, agent, since, until, order).checked(after)
        listing = partial(self._service.list, query)
        return recorded_pages(
            self,
            "runs.list",
            query,
            listing,
            after,
            limit,
            to_plain=attrgetter("id"),
            from_plain=self.get,
        )

    @recorded
    async def count(
        self,
        *,
        agent: str = "",
        since: float | None = None,
        until: float | None = None,
        timeout: float | None = None,
    ) -> dict[str, int]:
        """Count the runs of each status.

        Args:
            agent: Only the runs of the agent with this name.
            since: Only runs that were started at or after this Unix timestamp.
            until: Only runs that were started before this Unix timestamp.
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Returns:
            A dict with the keys `waiting`, `running`, `suspended`, `done`, `failed` and
            `cancelled`.

        Raises:
            UsageError: An argument is invalid.
            LimitExceeded: Over 2,000,000 runs are stored.
            Unavailable: The cluster did not answer in time.
        """
        query = Query(agent=agent, since=since, until=until).checked()
        return await self._service.count(query, timeout)


async def read_page(
    runs: Runs, *, after: str = "", limit: int = 1000, **query: Any
) -> Page[Run[Any]]:
    """Like `await runs.list(...)`, but never block the event loop with a local page."""
    check_limit(limit, PAGE_ROWS_MAX)
    service = runs._service  # pyright: ignore[reportPrivateUsage]
    return await service.read_page(Query(**query).checked(after), after, limit)
