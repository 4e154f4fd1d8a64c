"""Serves a client's topic calls; the server side of `hosts/client/topics.py`."""

import asyncio
from typing import Any, Literal

from quorate.consistency.store.options import check_names
from quorate.core.errors import Compacted
from quorate.core.telemetry import tracing
from quorate.core.values.typed.details import EncodedValue
from quorate.hosts.server.rpc.call import Call
from quorate.hosts.server.rpc.group import CURSOR_S
from quorate.hosts.server.rpc.stores import fields_of, session_of
from quorate.hosts.settings.roles import demand
from quorate.hosts.topics.remote_groups import ConsumerGroupId, State
from quorate.hosts.topics.topic import Topic, check_options

Options = dict[Literal["ttl", "messages_max", "bytes_max"], Any]
Where = tuple[str, Options]
Sent = tuple[str, bytes, tracing.Carried]


def _topic(call: Call, where: Where) -> Topic[Any]:
    name, options = where
    if any(value is not None for value in options.values()):
        demand("application", call.role, f"setting the retention of topic {name!r:.60}")
    return call.host.topic(name, **options)


async def publish(
    call: Call, id_: str | None, where: Where, sent: Sent, how: dict[str, Any], token: bytes | None
) -> Any:
    check_names(how, ("consistency", "wait_for", "durable"), f"topic {where[0]!r:.60}")
    subject, data, carried = sent
    past = None if token is None else await session_of(call, token)
    options: Any = {**how, **call.change(id_), "session": past}
    with tracing.resumed(carried, ""):
        receipt = await _topic(call, where).publish(subject, EncodedValue(data), **options)
    return fields_of(receipt), b"" if past is None else past.token


async def watch(call: Call, where: Where, pattern: str, after: int | str) -> None:
    reader = _topic(call, where).watch(pattern, after=after).reader
    if reader.cursor != str(after):  # a client that reconnects must not start at "the oldest" again
        await call.put((None, reader.cursor))
    while True:
        try:
            async with asyncio.timeout(CURSOR_S):
                piece = (await reader.next()).encode()
        except TimeoutError:
            piece = None
        except Compacted as error:
            piece = error
        await call.put((piece, reader.cursor))


async def wait(call: Call, group: ConsumerGroupId, state: State, seconds: float) -> bool:
    with call.host.runtime.topics.delegated(group, state) as share:
        return await share.wait(min(seconds, call.left_s))


async def run_round(call: Call, group: ConsumerGroupId, options: Options, state: State) -> Any:
    topics = call.host.runtime.topics
    with topics.delegated(group, state) as share:
        if given := check_options(group.topic, {**options}):
            topics.declared.options(group.topic, given)
        return await share.run(call.left_s)


async def info(call: Call, where: Where) -> Any:
    return await _topic(call, where).info(timeout=call.left_s)


async def dead_letters(call: Call, where: Where, group: str, after: str) -> Any:
    topic = _topic(call, where)
    return await topic._dead_page(group, after, call.left_s)  # pyright: ignore[reportPrivateUsage]


async def retry(call: Call, where: Where, id_: str) -> bool:
    return await _topic(call, where).retry(id_, timeout=call.left_s)


async def forget(call: Call, where: Where, listener: str) -> bool:
    return await _topic(call, where).forget(listener, timeout=call.left_s)
