"""Finds or starts the run that answers a browser's request.

A question's run is named after the browser's message, so a repeated request finds it again.
Invariant: a request replaces an exchange only if it asks for that, and is not known to be stale.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from copy import deepcopy
from itertools import pairwise
from typing import Any, Final

from pydantic_core import from_json, to_json

from quorate.core.errors import LimitExceeded, NotFound, Refused
from quorate.core.group.fingerprints import first_write_wins
from quorate.hosts.ai import files
from quorate.hosts.ai.chat import Chat
from quorate.hosts.ai.public_errors import log
from quorate.hosts.ai.question_ids import digest, key_of
from quorate.hosts.ai.web import history, history_messages
from quorate.hosts.ai.web.history import ATTEMPTS_MAX, pending
from quorate.hosts.ai.web.message_ids import KEPT, PENDING, key_of_message
from quorate.hosts.ai.web.protocol import ChatPost, Json, Protocol
from quorate.hosts.runs.rows import OVER
from quorate.hosts.runs.run import Run

STALE: Final = "this question has been answered or removed: load the conversation again"
BEHIND: Final = "the conversation has newer messages: load it again"
MESSAGE_BYTES_MAX: Final = 64 * 1024
"""For what a page's message has besides its text and files, such as its metadata."""
SPARE_LEVELS: Final = 100
"""A message is stored inside an exchange, and Pydantic parses JSON only to a depth of 200."""
STOP_WAIT_S: Final = 10.0
QUEUE_POLL_S: Final = 0.05
QUEUE_POLLS_MAX: Final = 40
NO_QUESTION: Final = ("", False, False, False)


def runs_of(proxy: Any) -> Any:
    """Return `runs` of the host or client that made the proxy."""
    return proxy._calls.runs


async def own_run(chat: Chat, id_: str) -> Run[Any]:
    """Return a run that the browser named, if it is an answer of this chat."""
    run: Run[Any] = runs_of(chat).get(id_)
    with suppress(NotFound):
        if (await run.timeline(limit=1))["agent"] == chat.name:
            return run
    raise NotFound("this conversation has no such answer")


async def stop(chat: Chat) -> None:
    """Stop the answers to all open questions, and wait until they have ended."""
    if (line := await pending(chat)) is None:
        return
    runs = runs_of(chat)
    unqueued: set[str] = set()
    # A run that is cancelled before it has queued its question would lose the question.
    for _ in range(QUEUE_POLLS_MAX):
        started = _without_children(await runs.list("web-*", agent=chat.name, status="open"))
        if not (unqueued := {run.id for run in started} - {question.run for question in line}):
            break
        await asyncio.sleep(QUEUE_POLL_S)
        line = await chat.pending()
    for id_ in unqueued:  # for example, the `say` of a subclass is still checking it
        await runs.get(id_).cancel(retry=ATTEMPTS_MAX)
    if line:
        await chat.interrupt()
        # Until a run has ended, `regenerate()` would take it for a running answer.
        ended = asyncio.gather(*(runs.get(run) for run, _ in line), return_exceptions=True)
        with suppress(TimeoutError):
            await asyncio.wait_for(ended, STOP_WAIT_S)


async def answer_run(
    chat: Chat, posted: ChatPost, protocol: type[Protocol], options: Callable[[], Awaitable[Json]]
) -> Run[Any]:
    """Return the run that answers a request. Start one unless the request is a repeat.

    Args:
        options: Returns the keyword arguments of a new question.
    """
    runs = runs_of(chat)
    content = posted.content
    key = key_of_message(posted.message_id)
    strings = [item if isinstance(item, str) else item.base64 for item in content]
    name = f"web-{digest(chat.name, posted.message_id, strings)}"
    is_explicit = posted.action in ("edit", "regenerate")
    action_id = (posted.request_id or posted.answer_id) if is_explicit else ""
    prefix = f"{name}-{key}-{digest(posted.action, action_id)}"
    earlier = sorted(_without_children(await runs.list(f"{name}-*")), key=_attempt_of)
    if earlier and not is_explicit:
        return earlier[-1]
    for run in earlier:
        if run.status not in OVER or (action_id and run.id.startswith(prefix)):
            return run

    run_id, has_text, is_last, is_retried = await _find_question(chat, key, posted)
    if earlier and not run_id:  # the run IDs of earlier releases contain no key
        key = key_of(earlier[-1].id)
        run_id, has_text, is_last, is_retried = await _find_question(chat, key, posted)
    is_reloaded = posted.message_id.startswith((KEPT, PENDING))
    # A reloaded page has the stored text, which a subclass may have changed.
    is_same = run_id.startswith(name) or (
        has_text and (is_reloaded or posted.action == "regenerate")
    )
    if is_reloaded and (not run_id or (is_same and not is_explicit)):
        return await _reloaded_answer(chat, posted, key)
    if is_same and not is_explicit:  # a repeat, whose run has expired
        raise Refused(STALE)
    if run_id and not (is_explicit or is_reloaded or await _shows_edit(chat, posted, protocol)):
        run_id = ""  # the page has only used the ID again
    current = earlier[-1] if earlier and not run_id else None
    if is_same:
        current = next(iter(await runs.list(run_id, agent=chat.name)), None)
    if current and posted.action == "regenerate":
        if await _try_resume(chat, current, posted, is_retried, run_id.startswith(prefix)):
            return current
        if not run_id and current.status == "done":
            raise Refused(STALE)
    elif current and (is_last or not run_id or run_id.startswith(prefix)):
        return current
    if run_id and await _is_behind(chat, posted, is_last=is_last and is_same):
        raise Refused(BEHIND)

    more = await options()
    text = content[0] if len(content) == 1 and isinstance(content[0], str) else content
    # After a reload, the browser may lack the question's files.
    new_text = None if is_reloaded and is_same and posted.action == "regenerate" else text
    id_ = f"{prefix}-{_attempt_of(earlier[-1]) + 1 if earlier else 0}"
    await _keep_message(chat, id_, posted.message, protocol)
    answer = chat.replace_question(key, new_text, **more) if run_id else chat.say(text, **more)
    with first_write_wins():  # concurrent posts of one question may have different options
        return await runs.start(answer, request_id=id_, retry=ATTEMPTS_MAX)


async def _keep_message(chat: Chat, run: str, message: Json, protocol: type[Protocol]) -> None:
    """Give the chat all of the page's message that the question itself does not carry."""
    try:
        outline = deepcopy(message)
        for field in protocol.content_fields(outline):
            field.owner[field.key] = None
        data = to_json(outline, inf_nan_mode="null")
        from_json(b"[" * SPARE_LEVELS + data + b"]" * SPARE_LEVELS)
    except ValueError, RecursionError:
        data = b""
    if not 0 < len(data) <= MESSAGE_BYTES_MAX:
        log.warning("chat %r cannot keep the metadata of a message: it is too large", chat.name)
        id_ = message["id"][: MESSAGE_BYTES_MAX // 8]
        data = to_json({"id": id_ if id_.isprintable() else ""})
    with suppress(LimitExceeded):  # a full chat makes room only for an answer
        await chat.keep_page_message(run, data.decode())


async def _shows_edit(chat: Chat, posted: ChatPost, protocol: type[Protocol]) -> bool:
    """Return whether a request has the same question before its own as the conversation has."""
    *before, own = _questions(posted.shown)
    if not before or own[0] in (key for key, _ in before):
        return False
    stored = _questions(await history_messages.render(await history.read(chat), protocol))
    return any(earlier == before[-1] and key == own[0] for earlier, (key, _) in pairwise(stored))


def _questions(messages: list[Json]) -> list[tuple[str, object]]:
    questions = (message for message in messages if message["role"] == "user")
    return [(key_of_message(message["id"]), message["content"]) for message in questions]


async def _is_behind(chat: Chat, posted: ChatPost, *, is_last: bool) -> bool:
    """Return whether a replacement would remove an exchange that its page has not shown."""
    if not (seen := posted.last_seen_id):
        return posted.action == "regenerate" and not (posted.names_target or is_last)
    line = await chat.pending()
    last = line[-1].run if line else (await chat.find_question(None, "") or NO_QUESTION)[0]
    return not seen.startswith(digest(last)) and key_of_message(seen) != key_of(last)


async def _reloaded_answer(chat: Chat, posted: ChatPost, key: str) -> Run[Any]:
    """Return the answer to a question that was open when the page was loaded."""
    line = [question.run for question in await pending(chat) or ()]
    is_explicit = posted.action in ("edit", "regenerate")
    if key in map(key_of, line) and not is_explicit:
        # The first answer may wait for an approval, which the browser must get to see.
        return await own_run(chat, line[0])
    if is_explicit or posted.message_id.startswith(KEPT):
        raise Refused(STALE)
    return await own_run(chat, posted.message_id.removeprefix(PENDING))


def _without_children(runs: Iterable[Run[Any]]) -> list[Run[Any]]:
    return [run for run in runs if "." not in run.id]  # a child's ID begins with its parent's


def _attempt_of(run: Run[Any]) -> int:
    return int(run.id.rpartition("-")[2])


async def _find_question(chat: Chat, key: str, posted: ChatPost) -> tuple[str, bool, bool, bool]:
    """Return `Chat.find_question`, or an empty run ID if the request replaces no question."""
    if posted.action != "ask" and await pending(chat) is not None:
        return await chat.find_question(key, files.shown(posted.content)) or NO_QUESTION
    return NO_QUESTION


async def _try_resume(
    chat: Chat, run: Run[Any], posted: ChatPost, is_retried: bool, has_same_body: bool
) -> bool:
    """Return whether a request to regenerate gets this run, which is continued if necessary."""
    request_id = digest(run.id, posted.request_id) if posted.request_id else None
    if run.status != "done":
        return run.status not in OVER or await _continue_if_tools_ran(chat, run, request_id)
    if request_id:
        with suppress(Refused):  # only a repeat of the request that continued it is accepted
            await run.retry("keep", request_id=request_id, retry=ATTEMPTS_MAX)
            return True
    elif (is_retried or has_same_body) and any(["/call/" in one.step async for one in run.watch()]):
        log.warning("run %r was not regenerated again: send an Idempotency-Key header", run.id)
        return True
    return False


async def _continue_if_tools_ran(chat: Chat, run: Run[Any], request_id: str | None) -> bool:
    """Continue an ended answer if it has called a tool, and return whether it has."""
    steps = [progress.step async for progress in run.watch()]
    if not await chat.can_continue(run.id):
        if any("/call/" in step for step in steps):
            raise Refused("this answer can no longer be continued: send a new message")
        return False
    # If the last response itself failed the answer, replaying it would only fail again.
    is_rejected = run.status == "failed" and steps[-1].split("/")[1:-1] == ["model"]
    with suppress(Refused):  # a concurrent request has retried it
        await run.retry(steps[-1] if is_rejected else "", request_id=request_id, retry=ATTEMPTS_MAX)
    return True
