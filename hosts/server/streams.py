"""The HTTP handlers that stream their responses."""

import asyncio
import logging
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from aiohttp import web

from quorate.core.calls.retry import Backoff
from quorate.core.errors import Compacted, Overloaded, QuorateError, UsageError
from quorate.hosts.agents.model.durable import TakenBack
from quorate.hosts.node.backup.create import BackupJob
from quorate.hosts.operations import agents, locks
from quorate.hosts.operations.call import Call
from quorate.hosts.operations.json_values import encoded, to_json
from quorate.hosts.operations.kv import Change, WatchKeys
from quorate.hosts.operations.operation import EVENTS
from quorate.hosts.operations.problems import problem
from quorate.hosts.operations.runs import FollowPieces, FollowRun, described, find
from quorate.hosts.operations.snapshots import BackupRequest
from quorate.hosts.operations.topics import WatchTopic, shown
from quorate.hosts.server.listener import HttpConnection, visit_of
from quorate.hosts.server.middleware import CLIENT_CONNECTIONS, for_caller
from quorate.hosts.server.parsing import is_number, wants_events
from quorate.hosts.server.request import Request
from quorate.hosts.server.response_budget import RESPONSES
from quorate.hosts.server.responses import ok

if TYPE_CHECKING:
    from quorate.core.group.wait_queue import Kind
    from quorate.hosts.node.host import Host


# --------------------------------------------------------------------------------------------------
# Streams server-sent events until they end or the client disconnects.
#
# An idle stream gets keepalive comments. An error after the first byte is sent as a final `problem`
# event.

KEEPALIVE_S = 15.0
GATHER_BYTES = 16 << 10
STREAMS_MAX = 256
OF_A_CLIENT = "from a client"
"""The name of tasks in `OPEN` that use a connection but do not count towards `STREAMS_MAX`."""

OPEN: web.AppKey[set[asyncio.Task[Any]]] = web.AppKey("streams")
WATCHING = "watching"
"""The greeting of endless streams, for which a stopping host does not wait."""
WATCHES: web.AppKey[set[asyncio.Future[None]]] = web.AppKey("watches")
"""Setting the result of one of these futures ends its stream cleanly."""


async def send_events(
    request: Request, events: AsyncGenerator[bytes], greeting: str, first_id: str = ""
) -> web.StreamResponse:
    """Send `first_id`, then `events` as formatted by `encode_event`. Raises `Overloaded`."""
    async with aclosing(events):
        streams = request.app[OPEN]
        watches = sum(task.get_name() != OF_A_CLIENT for task in streams)
        if watches >= STREAMS_MAX or len(streams) >= request.app[CLIENT_CONNECTIONS].watches_max:
            raise Overloaded(f"{len(streams)} watches are open on this host already")
        response = web.StreamResponse(
            headers={
                "Content-Type": EVENTS,
                "Cache-Control": "no-store",
                "X-Accel-Buffering": "no",
            }
        )
        visit = visit_of(request)
        if request.method == "HEAD" or visit is None:
            return response
        gone = visit.gone = asyncio.get_running_loop().create_future()
        head = f": {greeting}\n" + (f"id: {first_id}\n\n" if first_id else "\n")
        task = cast("asyncio.Task[Any]", asyncio.current_task())
        streams.add(task)
        if greeting == WATCHING:
            request.app[WATCHES].add(gone)
        try:
            with suppress(ConnectionError):
                await request.add_headers(response).prepare(request)
                await response.write(head.encode())
                write = partial(request.app[RESPONSES].write, visit, response)
                try:
                    await _send(write, events, gone, visit)
                except QuorateError as error:
                    await write(encode_event("problem", problem(for_caller(request, error))))
        finally:
            streams.discard(task)
            request.app[WATCHES].discard(gone)
        return response


async def _send(
    write: Callable[[bytes], Awaitable[None]],
    events: AsyncGenerator[bytes],
    gone: asyncio.Future[Any],
    connection: HttpConnection,
) -> None:
    def next_event() -> asyncio.Task[bytes]:
        return asyncio.Task(anext(events), loop=gone.get_loop(), eager_start=True)

    waiting = next_event()
    try:
        while True:
            done, _ = await asyncio.wait(
                [waiting, gone], timeout=KEEPALIVE_S, return_when=asyncio.FIRST_COMPLETED
            )
            if gone.done():
                return
            if not done:
                await write(b": still here\n\n")
                continue
            # Events that are ready share a write. Nothing is read ahead for a slow reader.
            taken, data = waiting, bytearray(waiting.result())
            while len(data) < GATHER_BYTES and not connection.sending:
                if not (waiting := next_event()).done() or waiting.exception():
                    break
                taken = waiting
                data += waiting.result()
            await write(data.take_bytes())
            waiting = next_event() if waiting is taken else waiting
            del done, taken  # An idle stream must not keep its last event.
    except StopAsyncIteration:
        return
    finally:
        waiting.cancel()
        with suppress(asyncio.CancelledError, StopAsyncIteration, QuorateError):
            await waiting


def encode_event(kind: str, data: Any, id_: str = "") -> bytes:
    """Format one event, with `data` as tagged JSON."""
    head = f"id: {id_}\n" if id_ else ""
    return f"{head}event: {kind}\ndata: ".encode() + encoded(to_json(data)) + b"\n"


def encode_piece(piece: Any, number: int) -> bytes:
    """Format one item of an agent's or a run's stream."""
    if isinstance(piece, TakenBack):
        return encode_event("taken-back", {"pieces": piece.pieces}, str(number))
    return encode_event("piece", piece, str(number))


def last_number(request: Request) -> int:
    """Return a numeric `Last-Event-ID`, or 0 if it is absent. Raises `UsageError`."""
    last_id = request.headers.get("Last-Event-ID") or "0"
    return _number(last_id, last_id)


def _number(part: str, last_id: str) -> int:
    if not is_number(part):
        raise UsageError(
            f"Last-Event-ID {last_id!r:.60}: expected the ID of an event of this stream"
        )
    return int(part)


# --------------------------------------------------------------------------------------------------
# The HTTP handler of a call to an agent, which may respond with server-sent events.
#
# A streamed result is sent as events if the client accepts them. An event's ID is the number of
# items so far. An error before the first item is reported with its HTTP status.

END = object()
"""Marks the end of a stream."""


async def call_agent(http: Request, call: Call, request: agents.CallAgent) -> web.StreamResponse:
    if request.tell or not wants_events(http):
        answer = await agents.ask_or_tell(call, request)
        return ok({"answer": to_json(answer)}, status=202 if request.tell else 200)
    after = last_number(http)
    has_timeout = "timeout" in http.query or "Request-Timeout" in http.headers
    pieces = _pieces(call, request, after, call.timeout if has_timeout else None)
    first = await anext(pieces, END)
    return await send_events(http, _events(first, pieces, after), "reading")


async def _pieces(
    call: Call, request: agents.CallAgent, after: int, timeout: float | None
) -> AsyncGenerator[Any]:
    """Yield the result's items. `timeout` applies to each; None uses the method's own."""
    proxy = agents.proxy_for(call.host, request.name, request.method).options(
        timeout=timeout,
        consistency=request.consistency,
        request_id=call.request_id,
        after=after or None,
    )
    stream = agents.invoke(proxy, request.method, request.args, request.kwargs)
    if not hasattr(stream, "__anext__"):
        stream.close()
        raise UsageError(f"{request.method!r} returns a single result and cannot be streamed")
    async with aclosing(stream):
        async for piece in stream:
            yield piece


async def _events(piece: Any, pieces: AsyncGenerator[Any], after: int) -> AsyncGenerator[bytes]:
    async with aclosing(pieces):
        while piece is not END:
            after += 1
            yield encode_piece(piece, after)
            piece = await anext(pieces, END)
        yield encode_event("end", {"pieces": after})


# --------------------------------------------------------------------------------------------------
# The HTTP handlers that stream a run's steps and output as server-sent events.


async def watch_run(http: Request, call: Call, request: FollowRun) -> web.StreamResponse:
    after, run = last_number(http), await find(call, request)

    async def events() -> AsyncGenerator[bytes]:
        async for one in run.watch(after=after):
            error = None if one.error is None else str(one.error)
            step = {"step": one.step, "at": one.at, "value": one.value, "error": error}
            yield encode_event("step", step, str(one.cursor))
        yield encode_event("end", await described(run))

    return await send_events(http, events(), "watching")


async def run_output(http: Request, call: Call, request: FollowPieces) -> web.StreamResponse:
    after, run = last_number(http), await find(call, request)
    stream = run.pieces(after=after, channel=request.channel)

    async def events() -> AsyncGenerator[bytes]:
        async for piece in stream:
            yield encode_piece(piece, stream.cursor)
        yield encode_event("end", await described(run))

    return await send_events(http, events(), "reading")


# --------------------------------------------------------------------------------------------------
# Streams a topic's messages as server-sent events. An event's ID is its cursor.


async def watch_topic(http: Request, call: Call, request: WatchTopic) -> web.StreamResponse:
    after = request.last_event or request.after
    if after is None:  # the first event announces the cursor, so the host must know it
        await call.host.runtime.group.read_point("local", call.timeout)
    messages = call.host.topic(request.name, type=object).watch(request.pattern, after=after)

    async def events() -> AsyncGenerator[bytes]:
        yield encode_event("begin", {}, messages.cursor)
        async for message in messages:
            fields = {**shown(message, messages.cursor), "value": message.value}
            yield encode_event("message", fields, messages.cursor)

    return await send_events(http, events(), "watching")


# --------------------------------------------------------------------------------------------------
# Streams the holders of a lock or an election. A slow reader gets only the latest.


async def _observe(
    kind: Kind, http: Request, call: Call, request: locks.OneClaim
) -> web.StreamResponse:
    group, name = call.host.runtime.group, request.name
    first = await locks.current(call, kind, name)

    async def events() -> AsyncGenerator[bytes]:
        sent = b""
        while True:
            group.check_running()
            record = getattr(group.machine, kind)(name)
            event = encode_event("holder", locks.holding_of(kind, name, record))
            if event != sent:
                yield (sent := event)
            else:
                with group.subscriptions.under(kind, name) as notification:
                    await notification.wait()

    return await send_events(http, events(), WATCHING) if wants_events(http) else ok(to_json(first))


observe_lock, observe_election = partial(_observe, "lock"), partial(_observe, "election")


# --------------------------------------------------------------------------------------------------
# /v1/watch: streams the changes under a prefix in order, without duplicates or gaps.
#
# An event's ID is `revision.position`, where the position counts the events of that revision under
# the prefix. A client that reconnects with `Last-Event-ID` resumes right after that event, even in
# the middle of a revision. If the history it needs is gone, it gets one `problem` event and the
# stream ends. A stream starts with a bare ID, and an idle stream sends more of them, so a client
# that has seen no event also resumes at the right place.

CATCH_UP_S = 0.5
QUIET_S = 10.0
"""An idle watch gets its cursor this often, so that it can resume after compaction."""


def resume_point(last_id: str | None, from_revision: int | None) -> tuple[int | None, int]:
    """Return (start revision, events of it to skip). `Last-Event-ID` overrides `from_revision`."""
    if not last_id:
        return from_revision, 0
    revision, _, position = last_id.partition(".")
    return _number(revision, last_id), _number(position, last_id)


async def watch_keys(http: Request, call: Call, request: WatchKeys) -> web.StreamResponse:
    start, skip = resume_point(request.last_event_id, request.from_revision)
    if start is None:
        start = (await call.host.runtime.group.read_point("local", call.timeout)).revision + 1
    seen = (start if skip else start - 1) if request.last_event_id else 0
    events = _key_events(call.host, request.prefix, seen, start, skip)
    return await send_events(http, events, "watching", f"{start}.{skip}")


async def _catch_up(host: Host, seen: int) -> None:
    """Wait for this host to reach revision `seen`. Raises `Compacted` if the group never did."""
    while host.runtime.group.machine.revision < seen:
        async with Backoff(CATCH_UP_S):
            await host.kv.get_record("any key", level="linearizable", timeout=CATCH_UP_S)
            if (revision := host.runtime.group.machine.revision) < seen:
                raise Compacted(
                    f"Last-Event-ID names revision {seen}, but the cluster is at {revision}: "
                    "it was wiped or replaced. Read the present state and watch from there"
                )
            return


async def _key_events(
    host: Host, prefix: str, seen: int, start: int, skip: int
) -> AsyncGenerator[bytes]:
    """Yield the text of each event from revision `start`, except its first `skip` events."""
    await _catch_up(host, seen)
    changes = host.kv.watch(prefix, type=object, from_revision=start)
    revision, position, resume_at = start, 0, start
    while True:
        try:
            async with asyncio.timeout(QUIET_S):
                event = await anext(changes)
        except TimeoutError:
            if changes.cursor > resume_at:
                resume_at = changes.cursor
                yield f"id: {resume_at}.0\n\n".encode()
            continue
        position = position + 1 if event.revision == revision else 1
        revision, resume_at = event.revision, event.revision + 1
        if revision != start or position > skip:
            change = Change(event.key, revision, version=event.version)
            if event.kind != "delete":
                change.value = event.value
            elif event.meta == "expired":
                change.expired = True
            data = encode_event(event.kind, change, f"{revision}.{position}")
            del event, change  # Neither a slow nor an idle watch may keep a large value.
            yield data
            del data


# --------------------------------------------------------------------------------------------------
# /v1/backup: streams a backup of the whole cluster while it is being made.
#
# Once the response has started, its status cannot change. The reader detects a failure from the
# last part, which gives the reason, or from a missing end.

log = logging.getLogger("quorate.admin")

SIZE_HEADER = "Quorate-Backup-Bytes"


async def send_backup(http: Request, call: Call, request: BackupRequest) -> web.StreamResponse:
    call.host.check()
    task = cast("asyncio.Task[Any]", asyncio.current_task())
    streams = http.app[OPEN]  # Cancelled when the server closes.
    streams.add(task)
    try:
        async with BackupJob(call.host.runtime, call.timeout, history=request.history) as backup:
            response = web.StreamResponse(
                headers={
                    "Content-Type": "application/octet-stream",
                    "Cache-Control": "no-store",
                    SIZE_HEADER: str(backup.size_bytes),
                }
            )
            with suppress(ConnectionError):
                await http.add_headers(response).prepare(http)
                try:
                    async for data in backup.frames():
                        await response.write(data)
                    await backup.record()
                except QuorateError as error:
                    log.error("a backup was not finished: %s", error)
                await response.write_eof()
            return response
    finally:
        streams.discard(task)
