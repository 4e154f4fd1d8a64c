"""Implements `client.runs` by forwarding calls to the `Runs` of a host, which documents them.

Where a host reads a run's state from memory, a client returns the last state that it received.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any, Never, TypeVar, Unpack, cast

from quorate.core.calls.background_calls import call_context
from quorate.core.calls.local_pages import LocalPages
from quorate.core.calls.pagination import Page, Pages, check_limit, following
from quorate.core.errors import LimitExceeded, NotFound, QuorateError, UsageError
from quorate.core.group.idempotency import WriteKeywords
from quorate.core.values import codec
from quorate.core.values.value_checks import zero_if_passed
from quorate.hosts.agents.messaging.proxy_types import KNOWN, ProxyTypeInfo
from quorate.hosts.agents.model.envelope import encode_call
from quorate.hosts.client.host_only import refuses_the_rest
from quorate.hosts.client.subscriptions import RemoteStream, wait_for
from quorate.hosts.client.transport import RemoteTransport
from quorate.hosts.operations.table import WIRE_PREFIX
from quorate.hosts.runs.concurrency_keys import check_key, check_not_limited
from quorate.hosts.runs.listing import Order, Query
from quorate.hosts.runs.result_metadata import read_result, with_note
from quorate.hosts.runs.rows import check_channel
from quorate.hosts.runs.run import Run
from quorate.hosts.runs.runs import (
    PAGE_ROWS_MAX,
    Runs,
    _Call,  # pyright: ignore[reportPrivateUsage]  # of the class that is inherited from
    _taken,  # pyright: ignore[reportPrivateUsage]  # the same
    check_retention,
)
from quorate.hosts.runs.schedules import Schedule
from quorate.hosts.runs.timeline import PAGE_ENTRIES_MAX, check_page
from quorate.hosts.runs.watch import RunPieces, RunWatch
from quorate.hosts.user_code.value_validation import check_id, encoded

R = TypeVar("R")
Heard = dict[str, Any] | NotFound | None
"""The result or error of `describe` on a host."""


@refuses_the_rest("run", "id")
class RemoteRun(Run[R]):
    """A client's handle for a run. See `Run`."""

    def __init__(
        self,
        transport: RemoteTransport,
        id_: str,
        made: Callable[[Any], Any] | None,
        heard: Heard = None,
    ) -> None:
        self._transport = transport
        self.id = id_
        self._made = made
        self.heard = heard
        self._asking: asyncio.Task[None] | None = None

    @property
    def status(self) -> str:
        return self.describe()["status"]

    def describe(self) -> dict[str, Any]:
        """Return the last known state, and refresh it in the background so that polling works."""
        if self.heard is None:
            raise UsageError(
                f"this client has not fetched the state of run {self.id!r} yet: await the run, or "
                f"get it from `await client.runs.list({self.id!r})`"
            )
        link = self._transport.link
        if self._asking is None and not link.closed and link.own_loop.is_free():
            self._asking = link.spawn(self._ask_again())
        if isinstance(self.heard, NotFound):
            raise self.heard
        return dict(self.heard)

    def not_undone(self) -> list[str]:
        """Return the steps whose undo has failed. `cancel()` retries these."""
        return self.describe().get("not_undone", [])

    async def timeline(
        self,
        *,
        offset: int | None = None,
        limit: int = PAGE_ENTRIES_MAX,
        timeout: float | None = None,
    ) -> dict[str, Any]:
        check_page(offset, limit)
        fields = {"id": self.id, "limit": limit} | ({} if offset is None else {"offset": offset})
        return await self._transport.ask(WIRE_PREFIX + "runs.timeline", timeout, None, fields)

    async def _ask_again(self) -> None:
        link, before = self._transport.link, self.heard
        with suppress(QuorateError):
            heard = await link.read("run.describe", link.timeout_s, self.id)
            if self.heard is before:
                self.heard = heard
        self._asking = None

    async def _answer(self) -> R:
        value, self.heard = await wait_for(self._transport.link, "run.answer", self.id)
        if isinstance(value, QuorateError):
            raise value
        heard = cast(Heard, self.heard)
        note = heard.get("answer_note", "") if isinstance(heard, dict) else ""
        return read_result(with_note(value, note), self._made)

    async def send(self, name: str, value: Any = None, **change: Unpack[WriteKeywords]) -> None:
        value = codec.decode_marked(encoded(value, f"{name!r} for run {self.id!r}"))
        self.heard = await self._transport.order("run.send", self.id, name, value, **change)

    async def cancel(self, **change: Unpack[WriteKeywords]) -> None:
        self.heard = await self._transport.order("run.cancel", self.id, **change)

    async def retry(self, step: str = "", **change: Unpack[WriteKeywords]) -> None:
        self.heard = await self._transport.order("run.retry", self.id, step, **change)

    async def delete(self, *, timeout: float | None = None) -> bool:
        name, seconds = WIRE_PREFIX + "runs.delete", self._transport.seconds(timeout)
        answer = await self._transport.link.change(name, seconds, None, {"id": self.id})
        self.heard = NotFound(f"run {self.id!r} was deleted")
        return answer["deleted"]

    def watch(self, *, after: int = 0) -> RunWatch:
        return cast(
            RunWatch, RemoteStream(self._transport.link, "run.watch", self.id, cursor=after)
        )

    def pieces(self, *, after: int = 0, channel: str = "") -> RunPieces:
        check_channel(channel)
        stream = (self.id, channel) if channel else self.id
        return cast(
            RunPieces, RemoteStream(self._transport.link, "run.pieces", stream, cursor=after)
        )


def _schedule(row: Any) -> Schedule:
    """Join a schedule with the attributes that are not part of its tuple."""
    schedule, attributes = row
    cast("dict[str, Any]", vars(schedule)).update(attributes)
    return schedule


@refuses_the_rest("runs", "pause_schedule", "resume_schedule", "schedules", "answer_of")
class RemoteRuns(Runs):
    """Starts, finds and schedules runs through a connected host. See `Runs`."""

    def __init__(self, transport: RemoteTransport) -> None:
        self._transport = transport

    async def _order(self, name: str, call: _Call, change: WriteKeywords, *more: Any) -> Any:
        now = self._transport.clock.monotonic
        until = now() + self._transport.seconds(change.get("timeout"))
        body = encode_call(call.args, call.kwargs, call.method)
        words = None if call.known.starts is None else await call.known.starts(until)
        if change.get("timeout") is not None or not call_context.get():
            change["timeout"] = max(0.0, until - now())
        options = {name: value for name, value in call.options.items() if name == "min_version"}
        message = call.agent, call.method, body, options, words
        return await self._transport.order(name, message, *more, **change)

    async def start(
        self,
        call: Awaitable[R],
        *misplaced: Never,
        delay: float = 0,
        key: str | None = None,
        key_limit: int | None = None,
        **change: Unpack[WriteKeywords],
    ) -> Run[R]:
        taken = _taken(call, "runs.start()", misplaced)
        delay = zero_if_passed(delay)  # hosts of the previous release refuse a negative one
        named = change.get("request_id") or taken.options.get("request_id")
        change["request_id"] = named or f"{self._transport.rng.getrandbits(80):020x}"
        key, limit = check_key(key, key_limit)
        if key:
            limits = key, limit or taken.known.key_limit_runs or None
            id_, heard = await self._order("runs.start_keyed", taken, change, delay, *limits)
        else:
            check_not_limited(None, taken.known.key_limit_runs)
            id_, heard = await self._order("runs.start", taken, change, delay)
        run = self.known(id_, {KNOWN: taken.known})
        run.heard = heard
        return run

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
        taken = _taken(call, "runs.schedule()", misplaced)
        await self._order("runs.schedule", taken, change, name, (every, tz, bool(overlap)))

    async def forget(self, name: str, **change: Unpack[WriteKeywords]) -> None:
        await self._transport.order("runs.forget", name, **change)

    async def _set_paused(self, name: str, change: WriteKeywords, *, is_paused: bool) -> None:
        operation = "runs.pause_schedule" if is_paused else "runs.resume_schedule"
        await self._transport.order(WIRE_PREFIX + operation, {"name": name}, **change)

    async def _read_schedules(
        self, after: str, limit: int, timeout: float | None
    ) -> Sequence[Schedule]:
        link, seconds = self._transport.link, self._transport.seconds(timeout)
        try:
            return list(map(_schedule, await link.read("runs.schedules", seconds, after, limit)))
        except LimitExceeded:  # the answer has no cursor, so the host cannot truncate it
            if limit == 1:
                raise
        rows = await self._read_schedules(after, limit // 2, timeout)
        if isinstance(rows, Page):
            return rows
        return Page(rows, following(rows, limit // 2, lambda one: one.name))

    async def retention(self, *, timeout: float | None = None) -> float:
        return (await self._request("runs.retention", timeout))["seconds"]

    async def set_retention(self, seconds: float, **change: Unpack[WriteKeywords]) -> None:
        fields = {"seconds": check_retention(seconds)}
        await self._transport.order(WIRE_PREFIX + "runs.set_retention", fields, **change)

    def get(self, id: str) -> Run[Any]:
        return RemoteRun(self._transport, check_id(id), None)

    def known(self, id_: str, options: dict[str, Any] | None) -> RemoteRun[Any]:
        known: ProxyTypeInfo | None = (options or {}).get(KNOWN)
        signature = None if known is None else known.signature
        return RemoteRun(self._transport, id_, None if signature is None else signature.made)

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
        link, query = self._transport.link, Query(pattern, status, agent, since, until, order)

        async def read(after: str, size: int) -> Page[Run[Any]]:
            if query == Query(pattern, status):  # only this call returns a cursor
                rows, *more = await link.read(
                    "runs.list", link.timeout_s, pattern, status, after, size
                )
            else:
                check_limit(limit, PAGE_ROWS_MAX)
                fields = query.checked(after)._asdict()
                found = await self._request("runs.list", None, **fields, after=after, limit=size)
                rows, more = found["runs"], [found["after"]]
            return Page(
                (RemoteRun[Any](self._transport, row["id"], None, row) for row in rows), *more
            )

        return cast(LocalPages[Run[Any]], Pages(read, after, limit, "runs.list"))

    async def count(
        self,
        *,
        agent: str = "",
        since: float | None = None,
        until: float | None = None,
        timeout: float | None = None,
    ) -> dict[str, int]:
        Query(agent=agent, since=since, until=until).checked()
        return await self._request("runs.count", timeout, agent=agent, since=since, until=until)

    async def _request(self, operation: str, timeout: float | None, **fields: Any) -> Any:
        given = {name: value for name, value in fields.items() if value is not None}
        return await self._transport.ask(WIRE_PREFIX + operation, timeout, None, given)
