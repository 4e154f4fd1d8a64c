"""Serves a client's run calls; the server side of `hosts/client/runs.py`.

A run's own exception is sent as a value. If it were raised, the client would treat it as a failure
of this member and retry.
"""

from typing import Any

from quorate.core.errors import NotFound, QuorateError
from quorate.hosts.agents.messaging.invocation import Invocation, To
from quorate.hosts.agents.model.envelope import error_of
from quorate.hosts.agents.model.signatures import PASS_THROUGH
from quorate.hosts.runs.listing import describe_all
from quorate.hosts.runs.pieces import is_failure_of_run
from quorate.hosts.runs.result_metadata import read_result
from quorate.hosts.runs.run_handle_service import RunHandleService
from quorate.hosts.runs.runs import read_page
from quorate.hosts.runs.watch import answer_of
from quorate.hosts.server.rpc.agents import Message, opened
from quorate.hosts.server.rpc.call import Call
from quorate.hosts.user_code.value_validation import check_id


def _invocation(call: Call, message: Message) -> Invocation:
    name, method, args, kwargs, options = opened(call, message)
    return Invocation(To(call.host.runtime.agents.parts.calls, name, method, options), args, kwargs)


async def start(call: Call, id_: str, message: Message, delay: float) -> Any:
    return await start_keyed(call, id_, message, delay, None, None)


async def start_keyed(
    call: Call, id_: str, message: Message, delay: float, key: str | None, key_limit: int | None
) -> Any:
    run = await call.host.runs.start(
        _invocation(call, message), delay=delay, key=key, key_limit=key_limit, **call.change(id_)
    )
    return run.id, await describe(call, run.id)


async def schedule(
    call: Call, id_: str | None, message: Message, name: str, when: tuple[Any, str, bool]
) -> None:
    every, tz, overlap = when
    await call.host.runs.schedule(
        name, _invocation(call, message), every=every, tz=tz, overlap=overlap, **call.change(id_)
    )


async def forget(call: Call, id_: str | None, name: str) -> None:
    await call.host.runs.forget(name, **call.change(id_))


async def schedules(call: Call, after: str, limit: int) -> Any:
    found = await call.host.runs.schedules(after=after, limit=limit, timeout=call.left_s)
    return [(one, vars(one)) for one in found]


async def page(call: Call, pattern: str, status: str, after: str, limit: int) -> Any:
    found = await read_page(
        call.host.runs, pattern=pattern, status=status, after=after, limit=limit
    )
    rows, _ = await describe_all(found)
    return rows, found.after, call.host.runtime.group.machine.revision + 1


async def describe(call: Call, run: str) -> Any:
    try:
        return call.host.runs.get(run).describe()
    except NotFound as error:
        return error


async def answer(call: Call, run: str) -> Any:
    group = call.host.runtime.group
    ended = await RunHandleService(group, check_id(run)).wait_ended()
    if ended.error is None:
        value = read_result(answer_of(group, ended), PASS_THROUGH.made)
    else:
        value = error_of(ended.error)
    return value, await describe(call, run)


async def send(call: Call, id_: str | None, run: str, name: str, value: Any) -> Any:
    await call.host.runs.get(run).send(name, value, **call.change(id_))
    return await describe(call, run)


async def cancel(call: Call, id_: str | None, run: str) -> Any:
    await call.host.runs.get(run).cancel(**call.change(id_))
    return await describe(call, run)


async def retry(call: Call, id_: str | None, run: str, step: str) -> Any:
    await call.host.runs.get(run).retry(step, **call.change(id_))
    return await describe(call, run)


async def watch(call: Call, run: str, after: int) -> None:
    async for progress in call.host.runs.get(run).watch(after=after):
        await call.put((progress, progress.cursor))


async def pieces(call: Call, stream: str | tuple[str, str], after: int) -> None:
    """`stream` is a run's ID, or its ID and a channel."""
    run, channel = (stream, "") if isinstance(stream, str) else stream
    items = call.host.runs.get(run).pieces(after=after, channel=channel)
    try:
        async for piece in items:
            after += 1
            await call.put((piece, after))
    except QuorateError as error:
        if not is_failure_of_run(items, error):
            raise
        await call.put((error, after))
