"""`host.runs`: the API for starting, finding and scheduling runs (durable workflows).

One Raft command starts a run. From then on, the host of its agent executes it.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple, Never, TypeVar, Unpack, cast

from quorate.core.calls.background_calls import until_answered
from quorate.core.calls.local_pages import LocalPages
from quorate.core.calls.pagination import Page, Pages, check_limit, paged
from quorate.core.calls.public_api import PublicApi
from quorate.core.calls.retry import Retry
from quorate.core.coordination.guard_and_barrier_rows import check_number
from quorate.core.errors import RunStarted, UsageError
from quorate.core.group import fingerprints
from quorate.core.group.idempotency import WriteKeywords
from quorate.core.machine import commands, results
from quorate.core.values import codec
from quorate.core.values.value_checks import zero_if_passed
from quorate.hosts.agents.messaging.invocation import Invocation, StartChild, wait_for_run
from quorate.hosts.agents.messaging.proxy_types import KNOWN, ProxyTypeInfo, split_type_info
from quorate.hosts.agents.model.envelope import encode_call
from quorate.hosts.agents.model.message import MIN_VERSION
from quorate.hosts.agents.model.names import check_durable
from quorate.hosts.runs import retention
from quorate.hosts.runs.call_scopes import current_scope
from quorate.hosts.runs.concurrency_keys import (
    check_key,
    check_not_exclusive,
    check_not_limited,
)
from quorate.hosts.runs.listing import Listing, Order, Query
from quorate.hosts.runs.run import Run
from quorate.hosts.runs.schedule_times import ScheduleRow
from quorate.hosts.runs.schedules import (
    BODY_BYTES_MAX,
    Schedule,
    Schedules,
    check_schedule_name,
)
from quorate.hosts.runs.sliced_pages import read_at_once
from quorate.hosts.runs.steps import check_seconds
from quorate.hosts.user_code.value_validation import check_id, check_size

if TYPE_CHECKING:
    from quorate.hosts.agents.directory.directory import Directory
    from quorate.hosts.agents.model.context import AgentContext
    from quorate.hosts.runs.index import RunIndex
    from quorate.hosts.runs.local_runs import LocalRuns

R = TypeVar("R")
PAGE_ROWS_MAX = 100_000
SLICE_SCHEDULES = 200
"""The schedules that are read in one iteration of the event loop."""


class _Call(NamedTuple):
    """A call of a durable method, taken from a proxy before it was sent."""

    agent: str
    method: str
    args: tuple[Any, ...]
    kwargs: dict[str, Any]
    options: dict[str, Any]
    known: ProxyTypeInfo
    start_child: StartChild | None


def _taken(call: object, what: str, misplaced: tuple[object, ...], *, starts: bool = True) -> _Call:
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
    return _Call(name, method, args, kwargs, options, known, start_child)


def check_retention(seconds: float) -> float:
    """Return the retention as a float. Raises `UsageError`."""
    low, high = retention.RETENTION_MIN_S, retention.RETENTION_MAX_S
    return float(check_number("the retention of runs in seconds", seconds, low, high))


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

    def __init__(
        self,
        world: AgentContext,
        here: LocalRuns,
        schedules: Schedules,
        directory: Directory,
        index: RunIndex,
        *,
        starts_children: bool = False,
    ) -> None:
        self._index, self._starts_children = index, starts_children
        self._schedules = schedules
        self._group = world.group
        self._here = here
        self._directory = directory

    async def start(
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
        taken, group = _taken(call, "runs.start()", misplaced), self._group
        delay_s = check_seconds("delay=", zero_if_passed(delay)) or 0.0
        key, limit = check_key(key, key_limit)
        limit = limit or taken.known.key_limit_runs
        named = request_id or taken.options.get("request_id")
        id_ = check_id(named or f"{group.rng.getrandbits(80):020x}")
        if taken.start_child:
            is_independent = not self._starts_children
            if child := await taken.start_child(named or "", delay_s, key, limit, is_independent):
                return self.known(child, {KNOWN: taken.known})

        async def attempt(left_s: float) -> None:
            left_s = await self._prepare(taken, left_s, is_timed=bool(delay_s or key), key=key)
            await self._here.begin(
                *taken[:4],
                id_,
                delay_s,
                left_s,
                key,
                limit,
                min_version=taken.options.get(MIN_VERSION, 0),
                caller=fingerprints.caller() if named else fingerprints.UNKNOWN_CALLER,
            )

        start = partial(group.once.again, attempt, timeout=timeout, request_id=id_, retry=retry)
        await (until_answered(start, has_timeout=bool(timeout)) if current_scope() else start())
        return self.known(id_, {KNOWN: taken.known})

    async def _prepare(self, call: _Call, left_s: float, *, is_timed: bool, key: str = "") -> float:
        """Learn the time, and start a missing agent if the proxy can. Returns the seconds left."""
        now = self._group.clock.monotonic
        until = now() + left_s
        if is_timed:  # a host that has just started does not know the time yet
            await self._group.read_time_ms(left_s)
        if call.known.starts is not None and self._directory.lookup(call.agent) is None:
            await call.known.starts(until)
        await self._directory.check_class(call.agent, call.known.kind, until)
        if key:  # the run must join its key's line behind all earlier starts
            await self._group.read_point("linearizable", max(0.0, until - now()))
        return max(0.0, until - now())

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
        check_schedule_name(name)
        body = encode_call(taken.args, taken.kwargs, taken.method)
        check_size(body, f"the call of schedule {name!r}", BODY_BYTES_MAX)
        row = ScheduleRow(
            taken.agent,
            taken.method,
            body,
            every,
            tz,
            bool(overlap),
            min_version=taken.options.get(MIN_VERSION, 0),
        )
        method = self._here.method_of(taken.agent, taken.method)
        if overlap:
            check_not_limited(method, taken.known.key_limit_runs)
        else:
            check_not_exclusive(method, "overlap=False")
        self._schedules.planned(row)  # refuse a wrong `every` or `tz` at once

        async def attempt(left_s: float) -> None:
            left_s = await self._prepare(taken, left_s, is_timed=True)
            await self._schedules.set(name, self._schedules.planned(row), left_s)

        await self._group.once.again(attempt, **change)

    async def forget(self, name: str, **change: Unpack[WriteKeywords]) -> None:
        """Delete a schedule, if it exists. Runs that it has already started continue.

        Args:
            name: The name of the schedule.
            **change: `timeout` in seconds, `request_id` and `retry`.

        Raises:
            UsageError: The name is invalid.
            Unavailable: The cluster did not answer in time.
        """
        attempt = partial(self._schedules.set, check_schedule_name(name), None)
        await self._group.once.again(attempt, **change)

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
        await self._set_paused(check_schedule_name(name), change, is_paused=True)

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
        await self._set_paused(check_schedule_name(name), change, is_paused=False)

    async def _set_paused(self, name: str, change: WriteKeywords, *, is_paused: bool) -> None:
        attempt = partial(self._schedules.set_paused, name, is_paused=is_paused)
        await self._group.once.again(attempt, **change)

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
        return paged(
            lambda at, size: self._read_schedules(at, size, timeout),
            after,
            limit,
            "runs.schedules",
            lambda one: one.name,
        )

    async def _read_schedules(
        self, after: str, limit: int, timeout: float | None
    ) -> Sequence[Schedule]:
        await self._group.read_point("linearizable", timeout)
        found: list[Schedule] = []
        while True:
            part = self._schedules.read(after, min(SLICE_SCHEDULES, limit - len(found)))
            found += part
            if len(part) < SLICE_SCHEDULES or len(found) == limit:
                return found
            after = part[-1].name
            await asyncio.sleep(0)

    async def retention(self, *, timeout: float | None = None) -> float:
        """Return how long the cluster keeps a run after it has ended.

        Args:
            timeout: Seconds to wait for the cluster. Defaults to the host's `timeout_s`.

        Returns:
            The retention in seconds. It is 7 days unless `set_retention` has changed it.

        Raises:
            Unavailable: The cluster did not answer in time.
        """
        return retention.retention_s(await self._group.read_point("linearizable", timeout))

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
        group, value = self._group, codec.dumps(check_retention(seconds))
        put = commands.put(retention.RETENTION_KEY, value, ns=retention.SETTINGS)
        options = change.get("timeout"), change.get("request_id"), change.get("retry")
        _, _, answer = await group.once.propose(
            retention.SETTINGS, put, len(value), *options, intent=seconds
        )
        results.raise_for(answer, "set the retention of runs")

    def get(self, id: str) -> Run[Any]:
        """Return a handle for a run, without checking that the run exists.

        Args:
            id: The ID of the run.

        Returns:
            The handle.

        Raises:
            UsageError: The ID is invalid.
        """
        return Run(self._group, check_id(id))

    def known(self, id_: str, options: dict[str, Any] | None) -> Run[Any]:
        """Return the run that a call with these options started, with a typed result."""
        known: ProxyTypeInfo | None = (options or {}).get(KNOWN)
        signature = None if known is None else known.signature
        return Run(self._group, id_, None if signature is None else signature.made)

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
        listing = self._listing(Query(pattern, status, agent, since, until, order), after, limit)
        return LocalPages(
            lambda cursor, size: read_at_once(listing.page(cursor, size)),
            self._catch_up,
            listing.read,
            after,
            limit,
            method="runs.list",
            is_slow=self._group.own_loop.is_current and listing.may_be_long(),
        )

    def _listing(self, query: Query, after: str, limit: int | None) -> Listing:
        check_limit(limit, PAGE_ROWS_MAX)
        return Listing(self._group, self._index, query.checked(after))

    async def _catch_up(self) -> None:
        await self._group.read_point("linearizable", None)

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
        await self._group.read_point("linearizable", timeout)
        for _ in self._index.update(ended=True):
            await asyncio.sleep(0)
        return self._index.count(query.filter(self._group.time))


async def read_page(
    runs: Runs, *, after: str = "", limit: int = 1000, **query: Any
) -> Page[Run[Any]]:
    """Like `await runs.list(...)`, but never block the event loop with a local page."""
    listing = runs._listing(Query(**query), after, limit)  # pyright: ignore[reportPrivateUsage]
    await runs._catch_up()  # pyright: ignore[reportPrivateUsage]
    return await listing.read(after, limit)
