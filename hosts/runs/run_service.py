"""The operations behind `Runs`. `hosts/client/runs.py` has the same methods for a client.

One Raft command starts a run. From then on, the host of its agent executes it.
"""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple, Unpack

from quorate.core.calls.background_calls import until_answered
from quorate.core.calls.local_pages import LocalPages
from quorate.core.calls.pagination import Page
from quorate.core.calls.retry import Retry
from quorate.core.group import fingerprints
from quorate.core.group.idempotency import WriteKeywords
from quorate.core.machine import commands, results
from quorate.core.values import codec
from quorate.hosts.agents.messaging.invocation import StartChild
from quorate.hosts.agents.messaging.proxy_types import ProxyTypeInfo
from quorate.hosts.agents.model.envelope import encode_call
from quorate.hosts.agents.model.message import MIN_VERSION
from quorate.hosts.agents.model.signatures import PASS_THROUGH
from quorate.hosts.runs import retention
from quorate.hosts.runs.call_scopes import current_scope
from quorate.hosts.runs.concurrency_keys import (
    check_not_exclusive,
    check_not_limited,
)
from quorate.hosts.runs.listing import Listing, Query
from quorate.hosts.runs.rows import stored_run
from quorate.hosts.runs.run import Run
from quorate.hosts.runs.run_handle_service import RunHandleService
from quorate.hosts.runs.schedule_times import ScheduleRow
from quorate.hosts.runs.schedules import (
    BODY_BYTES_MAX,
    Schedule,
    Schedules,
)
from quorate.hosts.runs.sliced_pages import read_at_once
from quorate.hosts.user_code.value_validation import check_size

if TYPE_CHECKING:
    from quorate.hosts.agents.directory.directory import Directory
    from quorate.hosts.agents.model.context import AgentContext
    from quorate.hosts.runs.index import RunIndex
    from quorate.hosts.runs.local_runs import LocalRuns

SLICE_SCHEDULES = 200
"""The schedules that are read in one iteration of the event loop."""


class RunCall(NamedTuple):
    """A call of a durable method, taken from a proxy before it was sent."""

    agent: str
    method: str
    args: tuple[Any, ...]
    kwargs: dict[str, Any]
    options: dict[str, Any]
    known: ProxyTypeInfo
    start_child: StartChild | None


class RunStart(NamedTuple):
    """The checked options of `Runs.start`."""

    id: str
    is_named: bool
    """Whether the caller has chosen the ID."""
    delay_s: float
    key: str
    key_limit_runs: int


def converter_of(known: ProxyTypeInfo | None) -> Callable[[Any], Any] | None:
    """Return the function that converts a plain result to the method's return type, if known."""
    return None if known is None or known.signature is None else known.signature.made


class RunService:
    """Performs the calls of `Runs` on this host. `Runs` documents the methods."""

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
        self._index = index
        self._starts_children = starts_children
        self._schedules = schedules
        self._group = world.group
        self._here = here
        self._directory = directory
        self.handle = partial(RunHandleService, world.group)

    async def start(
        self, call: RunCall, start: RunStart, timeout: float | None, retry: Retry | int | None
    ) -> Run[Any]:
        id_, is_named, delay_s, key, limit = start
        made = converter_of(call.known)
        if call.start_child:
            named = id_ if is_named else ""
            if child := await call.start_child(
                named, delay_s, key, limit, not self._starts_children
            ):
                return Run(self.handle(child), made)

        async def attempt(left_s: float) -> None:
            left_s = await self._prepare(call, left_s, is_timed=bool(delay_s or key), key=key)
            if stored_run(self._group.machine, id_) is None:  # older code may have accepted it
                self._check_arguments(call)
            await self._here.begin(
                *call[:4],
                id_,
                delay_s,
                left_s,
                key,
                limit,
                min_version=call.options.get(MIN_VERSION, 0),
                caller=fingerprints.caller() if is_named else fingerprints.UNKNOWN_CALLER,
            )

        begin = partial(
            self._group.once.again, attempt, timeout=timeout, request_id=id_, retry=retry
        )
        await (until_answered(begin, has_timeout=bool(timeout)) if current_scope() else begin())
        return Run(self.handle(id_), made)

    async def _prepare(
        self, call: RunCall, left_s: float, *, is_timed: bool, key: str = ""
    ) -> float:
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

    def _check_arguments(self, call: RunCall) -> None:
        """Raise `UsageError` as a typed proxy does, if this host knows the agent's class.

        Otherwise the run would be accepted, and fail when nobody may be waiting for it.
        """
        is_checked = call.known.signature not in (None, PASS_THROUGH)
        if is_checked or call.options.get(MIN_VERSION):  # this host's code may be older
            return
        if (method := self._here.method_of(call.agent, call.method)) and method.signature:
            method.signature.check(call.args, call.kwargs)

    async def schedule(
        self, call: RunCall, name: str, when: tuple[float | str, str, bool], change: WriteKeywords
    ) -> None:
        """`when` holds `every`, `tz` and `overlap`."""
        body = encode_call(call.args, call.kwargs, call.method)
        check_size(body, f"the call of schedule {name!r}", BODY_BYTES_MAX)
        min_version = call.options.get(MIN_VERSION, 0)
        row = ScheduleRow(call.agent, call.method, body, *when, min_version=min_version)
        method = self._here.method_of(call.agent, call.method)
        if row.overlap:
            check_not_limited(method, call.known.key_limit_runs)
        else:
            check_not_exclusive(method, "overlap=False")
        self._schedules.planned(row)  # refuse a wrong `every` or `tz` at once

        async def attempt(left_s: float) -> None:
            left_s = await self._prepare(call, left_s, is_timed=True)
            self._check_arguments(call)
            await self._schedules.set(name, self._schedules.planned(row), left_s)

        await self._group.once.again(attempt, **change)

    async def forget(self, name: str, **change: Unpack[WriteKeywords]) -> None:
        await self._group.once.again(partial(self._schedules.set, name, None), **change)

    async def set_paused(self, name: str, change: WriteKeywords, *, is_paused: bool) -> None:
        attempt = partial(self._schedules.set_paused, name, is_paused=is_paused)
        await self._group.once.again(attempt, **change)

    async def schedules(self, after: str, limit: int, timeout: float | None) -> Sequence[Schedule]:
        await self._group.read_point("linearizable", timeout)
        found: list[Schedule] = []
        while True:
            part = self._schedules.read(after, min(SLICE_SCHEDULES, limit - len(found)))
            found += part
            if len(part) < SLICE_SCHEDULES or len(found) == limit:
                return found
            after = part[-1].name
            await asyncio.sleep(0)

    async def retention(self, timeout: float | None) -> float:
        return retention.retention_s(await self._group.read_point("linearizable", timeout))

    async def set_retention(self, seconds: float, change: WriteKeywords) -> None:
        value = codec.dumps(seconds)
        put = commands.put(retention.RETENTION_KEY, value, ns=retention.SETTINGS)
        options = change.get("timeout"), change.get("request_id"), change.get("retry")
        _, _, answer = await self._group.once.propose(
            retention.SETTINGS, put, len(value), *options, intent=seconds
        )
        results.raise_for(answer, "set the retention of runs")

    def list(self, query: Query, after: str, limit: int | None) -> LocalPages[Run[Any]]:
        listing = Listing(self._group, self._index, query)
        return LocalPages(
            lambda cursor, size: read_at_once(listing.page(cursor, size)),
            partial(self._group.read_point, "linearizable", None),
            listing.read,
            after,
            limit,
            method="runs.list",
            is_slow=self._group.own_loop.is_current and listing.may_be_long(),
        )

    async def read_page(self, query: Query, after: str, limit: int) -> Page[Run[Any]]:
        """See `runs.read_page`. Only a host has this method."""
        await self._group.read_point("linearizable", None)
        return await Listing(self._group, self._index, query).read(after, limit)

    async def count(self, query: Query, timeout: float | None) -> dict[str, int]:
        await self._group.read_point("linearizable", timeout)
        for _ in self._index.update(ended=True):
            await asyncio.sleep(0)
        return self._index.count(query.filter(self._group.time))
