"""Forwards the calls of `client.runs` and of its run handles to a host.

Where a host reads a run's state from memory, a client returns the last state that it received.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import nullcontext, suppress
from functools import partial
from itertools import starmap
from typing import Any, cast

from quorate.core.calls.background_calls import call_context
from quorate.core.calls.caller import check_read
from quorate.core.calls.pagination import Page, Pages, following
from quorate.core.calls.retry import Retry
from quorate.core.errors import LimitExceeded, NotFound, QuorateError, UsageError
from quorate.core.group.fingerprints import first_write_wins
from quorate.core.group.idempotency import WriteKeywords
from quorate.core.values.typed.details import EncodedValue
from quorate.hosts.agents.model.envelope import encode_call
from quorate.hosts.client.operations import request
from quorate.hosts.client.subscriptions import RemoteStream, wait_for
from quorate.hosts.client.transport import RemoteTransport
from quorate.hosts.operations.table import WIRE_PREFIX
from quorate.hosts.runs.concurrency_keys import check_not_limited
from quorate.hosts.runs.listing import Query
from quorate.hosts.runs.result_metadata import with_note
from quorate.hosts.runs.run import Run
from quorate.hosts.runs.run_service import RunCall, RunStart, converter_of
from quorate.hosts.runs.schedules import Schedule, schedule_of

Heard = dict[str, Any] | NotFound | None
"""The result or error of `describe` on a host."""


class RemoteRunHandleService:
    """Provides the methods of `RunHandleService`."""

    def __init__(self, transport: RemoteTransport, id_: str, heard: Heard = None) -> None:
        self._transport = transport
        self.id = id_
        self.heard = heard
        self._asking: asyncio.Task[None] | None = None

    @property
    def transport(self) -> RemoteTransport:
        return self._transport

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
        return self.describe().get("not_undone", [])

    async def timeline(
        self, offset: int | None, limit: int, timeout: float | None
    ) -> dict[str, Any]:
        return await request(
            self._transport, "runs.timeline", timeout, id=self.id, offset=offset, limit=limit
        )

    async def _ask_again(self) -> None:
        link, before = self._transport.link, self.heard
        with suppress(QuorateError):
            heard = await link.read("run.describe", link.timeout_s, self.id)
            if self.heard is before:
                self.heard = heard
        self._asking = None

    async def answer(self) -> Any:
        value, self.heard = await wait_for(self._transport.link, "run.answer", self.id)
        if isinstance(value, QuorateError):
            raise value
        heard = cast(Heard, self.heard)
        note = heard.get("answer_note", "") if isinstance(heard, dict) else ""
        return with_note(value, note)

    async def send(self, name: str, value: bytes, change: WriteKeywords, given: object) -> None:
        sent = EncodedValue(value)
        self.heard = await self._transport.write("run.send", self.id, name, sent, **change)

    async def cancel(self, change: WriteKeywords) -> None:
        self.heard = await self._transport.write("run.cancel", self.id, **change)

    async def retry(self, step: str, change: WriteKeywords) -> None:
        self.heard = await self._transport.write("run.retry", self.id, step, **change)

    async def delete(self, timeout: float | None) -> bool:
        answer = await request(self._transport, "runs.delete", timeout, writes=True, id=self.id)
        self.heard = NotFound(f"run {self.id!r} was deleted")
        return answer["deleted"]

    def watch(self, after: int) -> RemoteStream:
        return RemoteStream(self._transport.link, "run.watch", self.id, cursor=after)

    def pieces(self, after: int, channel: str) -> RemoteStream:
        check_read("a run's stream through a client")
        stream = (self.id, channel) if channel else self.id
        return RemoteStream(self._transport.link, "run.pieces", stream, cursor=after)


class RemoteRunService:
    """Provides the methods of `RunService`."""

    def __init__(self, transport: RemoteTransport) -> None:
        self._transport = transport
        self._request = partial(request, transport)
        self.handle: Callable[..., Any] = partial(RemoteRunHandleService, transport)
        self.forget = partial(transport.write, "runs.forget")

    async def _order(self, name: str, call: RunCall, change: WriteKeywords, *more: Any) -> Any:
        now = self._transport.clock.monotonic
        until = now() + self._transport.seconds(change.get("timeout"))
        body = encode_call(call.args, call.kwargs, call.method)
        words = None if call.known.starts is None else await call.known.starts(until)
        if change.get("timeout") is not None or not call_context.get():
            change["timeout"] = max(0.0, until - now())
        options = {name: value for name, value in call.options.items() if name == "min_version"}
        message = call.agent, call.method, body, options, words
        return await self._transport.write(name, message, *more, **change)

    async def start(
        self, call: RunCall, start: RunStart, timeout: float | None, retry: Retry | int | None
    ) -> Run[Any]:
        change: WriteKeywords = {"timeout": timeout, "request_id": start.id, "retry": retry}
        check_not_limited(None, 0 if start.key else start.key_limit_runs)
        limits = (start.key, start.key_limit_runs or None) if start.key else ()
        name = "runs.start_keyed" if start.key else "runs.start"
        # Nobody can reuse a generated ID, so the host needs no fingerprint of the arguments.
        with nullcontext() if start.is_named else first_write_wins():
            id_, heard = await self._order(name, call, change, start.delay_s, *limits)
        return Run(self.handle(id_, heard), converter_of(call.known))

    async def schedule(self, call: RunCall, name: str, when: object, change: WriteKeywords) -> None:
        await self._order("runs.schedule", call, change, name, when)

    async def set_paused(self, name: str, change: WriteKeywords, *, is_paused: bool) -> None:
        operation = "runs.pause_schedule" if is_paused else "runs.resume_schedule"
        await self._transport.write(WIRE_PREFIX + operation, {"name": name}, **change)

    async def schedules(self, after: str, limit: int, timeout: float | None) -> Sequence[Schedule]:
        link, seconds = self._transport.link, self._transport.seconds(timeout)
        try:
            return list(
                starmap(schedule_of, await link.read("runs.schedules", seconds, after, limit))
            )
        except LimitExceeded:  # the answer has no cursor, so the host cannot truncate it
            if limit == 1:
                raise
        rows = await self.schedules(after, limit // 2, timeout)
        if isinstance(rows, Page):
            return rows
        return Page(rows, following(rows, limit // 2, lambda one: one.name))

    async def retention(self, timeout: float | None) -> float:
        return (await self._request("runs.retention", timeout))["seconds"]

    async def set_retention(self, seconds: float, change: WriteKeywords) -> None:
        await self._transport.write(
            WIRE_PREFIX + "runs.set_retention", {"seconds": seconds}, **change
        )

    def list(self, query: Query, after: str, limit: int | None) -> Pages[Run[Any]]:
        async def read(after: str, size: int) -> Page[Run[Any]]:
            basic = query.pattern, query.status
            if query == Query(*basic):  # only this call returns a cursor
                rows, *more = await self._transport.ask("runs.list", None, *basic, after, size)
            else:
                found = await self._request(
                    "runs.list", None, **query._asdict(), after=after, limit=size
                )
                rows, more = found["runs"], [found["after"]]
            return Page((Run(self.handle(row["id"], row)) for row in rows), *more)

        return Pages(read, after, limit, "runs.list")

    async def count(self, query: Query, timeout: float | None) -> dict[str, int]:
        return await self._request(
            "runs.count", timeout, agent=query.agent, since=query.since, until=query.until
        )
