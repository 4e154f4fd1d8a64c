"""Serves a client's agent calls; the server side of `hosts/client/agents.py` and `calls.py`.

Invariants: A message is sent before the first await, so a client's messages keep their order. Only
classes that are registered on the hosts can be started, as in the rest of the admin API.
"""

import asyncio
from contextlib import suppress
from typing import Any, Final, TypedDict

from quorate.core.calls.pagination import ALL_ROWS, PageBudget
from quorate.core.calls.retry import Retry
from quorate.core.errors import UnknownClass, Unsupported, UsageError
from quorate.core.group import fingerprints
from quorate.core.machine.commands import Policy
from quorate.core.system.tasks import retrieve_error
from quorate.core.telemetry import tracing
from quorate.hosts.agents.activation.failed_turns import GUARANTEED, RESENT
from quorate.hosts.agents.messaging.dead_letters import find_letter
from quorate.hosts.agents.messaging.options import CHECKS
from quorate.hosts.agents.messaging.proxy_types import KNOWN, ProxyTypeInfo
from quorate.hosts.agents.model.durable_message import WHY_CHARS_MAX, DurableMessage
from quorate.hosts.agents.model.envelope import DISCONNECTED, IDS_MAX, READER_LEFT, decode_call
from quorate.hosts.agents.model.former_names import is_script_alias
from quorate.hosts.agents.model.generators import STREAM
from quorate.hosts.agents.model.message import (
    FOLLOWS,
    IMPLICIT,
    MIN_VERSION,
    OWNER,
    PATIENT,
    POOL_SIZE,
    RECEIPT,
    RETRY_ID,
    WAIT_S,
)
from quorate.hosts.agents.model.names import check_name
from quorate.hosts.agents.model.signatures import PASS_THROUGH
from quorate.hosts.api.agents import Agents
from quorate.hosts.api.stored_starts import encode_start
from quorate.hosts.client.frames import PATIENT_OPTION, keeps_tells
from quorate.hosts.server.rpc.call import Call

PAGE_LETTERS = 10_000
METHOD_CHARS_MAX: Final = 256
SECONDS_MAX: Final = 365 * 86_400
OPTIONS: Final = {
    **{
        name: CHECKS[name]
        for name in ("consistency", "priority", "request_id", "on_cancel", "min_version")
    },
    **dict.fromkeys(("timeout", "kept_s", "method_s"), CHECKS["timeout"]),
    **dict.fromkeys(("after", STREAM, GUARANTEED, FOLLOWS, IMPLICIT), CHECKS["after"]),
    POOL_SIZE: CHECKS["after"],
    **dict.fromkeys((RESENT, RECEIPT, RETRY_ID), CHECKS["request_id"]),
    OWNER: str,
}
"""Validators for the options of one attempt. `method_s` is the method's declared duration."""


class Start(TypedDict, total=False):
    """The options of `Agents.start` in their wire format."""

    owner: list[int | str] | int
    on_orphan: str
    resources: dict[str, int | float] | None
    hints: dict[str, Any] | None
    needs: dict[str, str] | None
    partition: str | None
    meta: Any
    args: dict[str, Any] | None
    place_within: float | None


Words = tuple[str, Start]
Message = tuple[str, str, bytes, dict[str, str | int | float], Words | None]
"""(agent, method, arguments, options, how to start the agent if it does not exist)"""


async def _kind(agents: Agents, text: str, timeout_s: float) -> str:
    """Resolve a kind. A script's module is `__main__` in its own process and named elsewhere."""
    try:
        return await agents.given_now(text, timeout=timeout_s)
    except UnknownClass:
        # An old kind is the same class.
        same = {agents.given(kind) for kind in agents.classes() if is_script_alias(kind, text)}
        if len(same) != 1:
            raise
        return same.pop()


def opened(
    call: Call, message: Message
) -> tuple[str, str, tuple[Any, ...], dict[str, Any], dict[str, Any]]:
    """Validate a message and convert it to the arguments of `Calls`. Raises `UsageError`."""
    name, method, body, given, words = message
    if not method.isidentifier() or method[0] == "_" or len(method) > METHOD_CHARS_MAX:
        raise UsageError(f"{method!r:.60} cannot be a method of an agent")
    try:
        options: dict[str, Any] = {key: OPTIONS[key](value) for key, value in given.items()}
    except (KeyError, TypeError, OverflowError) as error:
        kind = Unsupported if isinstance(error, KeyError) else UsageError
        raise kind(f"a message cannot have these options: {given!r:.200}") from error
    for key in options.keys() & ("timeout", "kept_s", "method_s"):
        options[key] = min(options[key], SECONDS_MAX)
    if "request_id" in options and IMPLICIT not in options:
        options[fingerprints.CALLER] = fingerprints.caller()
    known = options[KNOWN] = ProxyTypeInfo(PASS_THROUGH, None, options.pop("method_s", None))
    if words is not None:
        agents, now = call.host.agents, call.host.runtime.group.clock.monotonic

        async def starts(until: float) -> None:
            kind = await _kind(agents, words[0], max(0.0, until - now()))
            left_s = max(0.0, until - now())
            await agents.start(kind, name, on_conflict="use_existing", timeout=left_s, **words[1])

        options[KNOWN] = known._replace(starts=starts, kind=words[0])
    return check_name(name), method, *decode_call(body), options


async def ask(call: Call, message: Message) -> tuple[Any, int]:
    name, method, args, kwargs, options = opened(call, message)
    if (wait_ms := options.pop(PATIENT_OPTION, None)) is not None:
        options[PATIENT] = True
        options[WAIT_S] = min(wait_ms, 1000 * SECONDS_MAX) / 1000
    if "timeout" in options:
        options["timeout"] = call.left_s
    sent = call.host.runtime.agents.parts.calls.ask(name, method, args, kwargs, options)
    answer = sent.future
    assert answer is not None
    answer.add_done_callback(retrieve_error)
    try:
        await asyncio.wait([answer])
    except asyncio.CancelledError:
        sent.cancel()  # The client still receives the cancelled turn's outcome.
    return await answer, sent.flags


async def tell(call: Call, message: Message) -> bool:
    """Return whether a stored tell is new, or whether a notice will report the end of another."""
    name, method, args, kwargs, options = opened(call, message)
    options.pop(STREAM, None)
    parts = call.host.runtime.agents.parts
    if OWNER in options and RECEIPT in options:
        return await parts.calls.store_tell(name, method, args, kwargs, options)
    sent = parts.calls.tell(name, method, args, kwargs, options, is_relayed=True)
    if sent is None or not keeps_tells(call.client.release):
        return False
    return call.connection.tells.follow(call.request.id, sent)


async def tell_status(call: Call, origin: str, ids: list[int]) -> tuple[list[int], list[int]]:
    """Return which tells of a stopped host have ended, and which another host still has."""
    return await call.host.runtime.agents.parts.inbox.orphans.status(origin, ids[:IDS_MAX])


async def keep_dead(
    call: Call,
    id_: str,
    name: str,
    message: tuple[str, bytes, str | None, tuple[int, int, int, str]],
    why: str,
    request_id: str,
) -> None:
    """Like `keep_dead_tell`, in the form of the previous release."""
    method, body, level, retry = message
    given = {"consistency": level, "request_id": request_id}
    tell: Message = name, method, body, {key: one for key, one in given.items() if one}, None
    await keep_dead_tell(call, id_, tell, retry, why)


async def keep_dead_tell(
    call: Call, id_: str, message: Message, retry: tuple[int, int, int, str], why: str
) -> None:
    """Keep a tell that the client has given up on, with all that its retry needs."""
    name, method, body, _, words = message
    *_, options = opened(call, message)
    tries, delay_ms, max_ms, on = retry
    Retry(tries, delay=delay_ms, delay_max=max_ms)  # Validates the retry settings.
    group, why = call.host.runtime.group, why[:WHY_CHARS_MAX] or "unknown"
    dead = DurableMessage(
        *(group.time.now_ms(), group.host_id, "client", 0, method, body),
        *(options.get("consistency"), tries, delay_ms, max_ms, why, tracing.capture()),
        on=on[:METHOD_CHARS_MAX],
        min_version=options.get(MIN_VERSION, 0),
        options={"priority": options["priority"]} if "priority" in options else None,
    )
    if words is not None:
        kind, start = words
        with suppress(UnknownClass):  # a deploy may bring the class before the retry
            kind = await _kind(call.host.agents, kind, call.left_s)
        dead = dead._replace(start=encode_start(kind, start))
    guaranteed = call.host.runtime.agents.parts.calls.guaranteed
    await guaranteed.keep_for_client(name, dead, id_, options)


async def dead_letters(call: Call, name: str | None) -> list[tuple[Any, ...]]:
    return await older_dead_letters(call, name, 0)


async def older_dead_letters(call: Call, name: str | None, skip: int) -> list[tuple[Any, ...]]:
    """Return the dead letters before the newest `skip` that fit into a response, oldest first."""
    await call.host.runtime.group.read_point("linearizable", call.left_s)
    parts = call.host.runtime.agents.parts
    letters = await parts.read_dead_letters(name)
    budget, found = PageBudget(PAGE_LETTERS), list[tuple[Any, ...]]()
    for letter in letters[::-1][skip:]:
        # The previous release ignores the last field of a letter without an ID.
        row = (*letter, letter.id, letter.handle.encode() if letter.body is None else letter.body)
        if not budget.take(row):
            break
        found.append(row)
    return found[::-1]


async def retry_dead(call: Call, id_: str) -> None:
    await find_letter(await call.host.runtime.agents.parts.dead_letter_candidates(id_), id_).retry()


async def discard_dead(call: Call, id_: str) -> None:
    letters = await call.host.runtime.agents.parts.dead_letter_candidates(id_)
    await find_letter(letters, id_).discard()


async def stream(call: Call, message: Message) -> None:
    name, method, args, kwargs, options = opened(call, message)
    options.setdefault(STREAM, 0)
    sent = call.host.runtime.agents.parts.calls.ask_pieces(name, method, args, kwargs, options)
    try:
        while True:
            await call.put(await sent.next())
    except StopAsyncIteration:
        return
    finally:
        sent.leave(READER_LEFT if call.is_cancelled else DISCONNECTED)
        assert sent.future is not None
        await asyncio.wait([sent.future])


async def start(call: Call, id_: str | None, name: str, words: Words, policy: Policy) -> None:
    kind = await _kind(call.host.agents, words[0], call.left_s)
    await call.host.agents.start(kind, name, on_conflict=policy, **words[1], **call.change(id_))


async def stop(call: Call, id_: str | None, name: str, reason: str) -> bool:
    return await call.host.agents.stop(name, reason, **call.change(id_))


async def stop_matching(call: Call, id_: str | None, text: str, reason: str) -> int:
    return await call.host.agents.stop_matching(text, reason, **call.change(id_))


async def restart(call: Call, id_: str | None, name: str) -> bool:
    return await call.host.agents.restart(name, **call.change(id_))


async def move(call: Call, id_: str | None, name: str, to: str, strategy: str | None) -> Any:
    return await call.host.agents.move(name, to, strategy, **call.change(id_))


async def update_meta(call: Call, id_: str | None, name: str, meta: Any) -> None:
    await call.host.agents.update_meta(name, meta, **call.change(id_))


async def whereis(call: Call, name: str) -> Any:
    return await call.host.agents.whereis(name, timeout=call.left_s)


async def describe(call: Call, name: str) -> Any:
    return await call.host.agents.describe(name, timeout=call.left_s)


async def inspect(call: Call, name: str, limit: int) -> Any:
    return await call.host.agents.inspect(name, limit=limit, timeout=call.left_s)


async def page(call: Call, pattern: str | None, prefix: str, limit: int, after: str) -> Any:
    size = None if limit == ALL_ROWS else limit
    found = await call.host.agents.list(pattern, prefix=prefix, limit=size, after=after)
    return list(found), found.after, call.host.runtime.group.machine.revision + 1


async def scan(
    call: Call,
    names: tuple[str | None, str, int, str],
    wanted: tuple[tuple[str, ...] | None, str | None, str | None, Any],
) -> Any:
    """Filter a bounded number of agents. The client asks again until its page is full."""
    pattern, prefix, limit, after = names
    kinds, host, status, meta = wanted
    agents = call.host.agents
    await agents.list(limit=1)  # catches up with the cluster
    for kind in set(kinds or ()) - agents.classes().keys():
        if len(same := [own for own in agents.classes() if is_script_alias(own, kind)]) == 1:
            kinds = (*(kinds or ()), *same)
    where: Any = {"kind": kinds, "host": host, "status": status, "meta": meta}
    found = agents.list(pattern, prefix=prefix, limit=limit, after=after, **where)
    return list(found), found.after, found.cursor
