"""The ASGI application that puts chats behind a browser front end.

It keeps no state. A question's run is named after the browser's message, and every other ID that
the browser gets names its run, so any web process can serve any request.
"""

from __future__ import annotations

import asyncio
import inspect
import json
import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from itertools import islice
from typing import Any, Final, Literal, cast

from pydantic import ValidationError
from pydantic.alias_generators import to_snake
from pydantic_ai.messages import (
    ModelMessage,
    ModelMessagesTypeAdapter,
    ModelRequest,
    ToolReturnPart,
    UserPromptPart,
)
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse, PlainTextResponse, Response, StreamingResponse
from starlette.routing import Route, Router
from starlette.types import Receive, Scope, Send

from quorate.core.errors import (
    AgentNotFound,
    LimitExceeded,
    NotFound,
    QuorateError,
    Refused,
    Unavailable,
    UsageError,
)
from quorate.hosts.admin.problems import status_of
from quorate.hosts.agents.messaging.proxy import without_start
from quorate.hosts.agents.runs.rows import OVER
from quorate.hosts.agents.runs.run import Run
from quorate.hosts.ai import files
from quorate.hosts.ai.chat import Chat
from quorate.hosts.ai.public_errors import log, public_result, public_text
from quorate.hosts.ai.question_ids import by_question, digest, key_of
from quorate.hosts.ai.values import Question
from quorate.hosts.ai.web.changes import changes
from quorate.hosts.ai.web.protocol import ChatPost, Content, Decision, Json, Protocol, field_of
from quorate.hosts.ai.web.sse_stream import END, AnswerResponse, SseId, hash_of
from quorate.hosts.ai.web.writer import Writer

BODY_BYTES_MAX: Final = 16 << 20
BODY_VALUES_MAX: Final = 500_000
_VALUE_START: Final = re.compile(r'[,\[{](?:\s*+"[^"]*+"(?:\s*+:\s*+"[^"]*+")?)?')
"""The mark before a JSON value. It consumes a key and a string, whose contents must not count."""
CHAT_ID_CHARS_MAX: Final = 100
ATTEMPTS_MAX: Final = 5
"""The number of attempts for a call to the cluster, which is enough to outlast a failover."""
STOP_WAIT_S: Final = 10.0
SSE_HEADERS: Final = {"Cache-Control": "no-store", "X-Accel-Buffering": "no"}
STALE: Final = "this question has been answered or removed: load the conversation again"
KEPT: Final = "kept:"
PENDING: Final = "pending:"
"""Prefixes of the message IDs that the server hands out."""


class ChatApp:
    """An ASGI application that serves chats over the Vercel AI protocol or AG-UI.

    Mount it in Starlette or FastAPI. `POST /` asks a question or decides on approvals,
    `GET /{id}/stream` resumes an answer, `DELETE /{id}/stream` stops it, `GET /{id}/messages`
    returns the conversation, and `GET /{id}/changes` reports when that has changed.

    Args:
        chat_of: Called as `chat_of(request, id)` for every request, and may be async. It returns
            the proxy of the chat for the browser's conversation ID. Check the user's access here,
            and raise Starlette's `HTTPException` to refuse.
        protocol: "vercel-ai" or "ag-ui".
        deps_of: Called as `deps_of(request)`, and may be async. It returns the question's `deps`.
        sdk_version: The major version of the AI SDK in the browser, 6 or 7.
        body_bytes_max: The maximum size of a request body.

    Raises:
        UsageError: An argument is invalid.
    """

    def __init__(
        self,
        chat_of: Callable[[Request, str], Chat | Awaitable[Chat]],
        *,
        protocol: Literal["vercel-ai", "ag-ui"],
        deps_of: Callable[[Request], Any] | None = None,
        sdk_version: Literal[6, 7] = 7,
        body_bytes_max: int = BODY_BYTES_MAX,
    ) -> None:
        if sdk_version not in (6, 7):
            raise UsageError(f"sdk_version must be 6 or 7, not {sdk_version!r:.60}")
        if type(body_bytes_max) is not int or body_bytes_max < 1:
            raise UsageError(f"body_bytes_max must be above 0, not {body_bytes_max!r:.60}")
        self._protocol = _protocol_named(protocol)
        self._chat_of, self._deps_of = chat_of, deps_of
        self._version, self._body_bytes_max = sdk_version, body_bytes_max
        self._router = Router(
            [
                Route("/", _with_errors(self._post), methods=["POST"]),
                Route("/{id}/stream", _with_errors(self._resume), methods=["GET"]),
                Route("/{id}/stream", _with_errors(self._stop), methods=["DELETE"]),
                Route("/{id}/messages", _with_errors(self._messages), methods=["GET"]),
                Route("/{id}/changes", _with_errors(self._changes), methods=["GET"]),
            ]
        )

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        await self._router(scope, receive, send)

    # --- routes -----------------------------------------------------------------------------------

    async def _post(self, request: Request) -> Response:
        body, field = await self._read(request), self._protocol.chat_id_field
        chat_id = field_of(body, to_snake(field) if to_snake(field) in body else field, str)
        chat = await self._chat(request, chat_id)
        posted = self._parse(body)  # only for a user whom `chat_of` has admitted
        posted.request_id = request.headers.get("idempotency-key", posted.request_id)
        if last := request.headers.get("last-event-id"):
            return await self._continue(chat, chat_id, last, posted)
        marks = await self._decide(chat, posted.decisions) if posted.decisions else []
        if marks and not posted.is_last:
            mark = max(marks, key=lambda one: one.start)
            run, start = await self._own_run(chat, mark.run), mark.start
        else:
            run, start = await self._ask(request, chat, posted), 0
        return self._stream(chat, chat_id, run, posted, start)

    async def _resume(self, request: Request) -> Response:
        chat_id = request.path_params["id"]
        chat = await self._chat(request, chat_id)
        if last := request.headers.get("last-event-id"):
            return await self._continue(chat, chat_id, last, None)
        if pending := await _pending(chat):
            return self._stream(chat, chat_id, _runs_of(chat).get(pending[0].run), None)
        return Response(status_code=204)

    async def _stop(self, request: Request) -> Response:
        chat = await self._chat(request, request.path_params["id"])
        if pending := await _pending(chat):
            await chat.interrupt()
            # Until a run has ended, `regenerate()` would take it for a running answer.
            runs = [_runs_of(chat).get(question.run) for question in pending]
            with suppress(TimeoutError):
                await asyncio.wait_for(asyncio.gather(*runs, return_exceptions=True), STOP_WAIT_S)
        return Response(status_code=204)

    async def _messages(self, request: Request) -> Response:
        chat = await self._chat(request, request.path_params["id"])
        return JSONResponse(await self._history(chat), headers={"Cache-Control": "no-store"})

    async def _changes(self, request: Request) -> Response:
        chat = await self._chat(request, request.path_params["id"])
        events = changes(chat, _runs_of(chat), request.headers.get("last-event-id", ""))
        return StreamingResponse(events, headers=SSE_HEADERS, media_type="text/event-stream")

    # --- requests ---------------------------------------------------------------------------------

    async def _read(self, request: Request) -> Json:
        # Another site can make a browser post a form with the user's cookies, but not JSON.
        if request.headers.get("content-type", "").partition(";")[0].strip() != "application/json":
            raise HTTPException(415, "the Content-Type must be application/json")
        body = bytearray()
        async for chunk in request.stream():
            body += chunk
            if len(body) > self._body_bytes_max:
                raise LimitExceeded(f"the request body exceeds {self._body_bytes_max} bytes")
        try:
            text = body.decode(json.detect_encoding(body), "surrogatepass")
            if not _has_too_many_values(text):
                return {**json.loads(text)}
        except (ValueError, TypeError, RecursionError) as error:
            raise UsageError(f"the request body must be a JSON object: {error}") from error
        raise LimitExceeded(f"the request body exceeds {BODY_VALUES_MAX} JSON values")

    def _parse(self, body: Json) -> ChatPost:
        try:
            return self._protocol.parse(body)
        except ValidationError as error:  # its text would quote the input for every error
            first = error.errors(include_input=False)[0]
            raise UsageError(f"invalid field {first['loc']!s:.200}: {first['msg']:.300}") from error
        except LimitExceeded:
            raise
        except (ValueError, RecursionError) as error:
            raise UsageError(f"invalid request body: {error!s:.500}") from error

    async def _chat(self, request: Request, chat_id: str) -> Chat:
        if not (0 < len(chat_id) <= CHAT_ID_CHARS_MAX and chat_id.isprintable()) or "/" in chat_id:
            raise UsageError(
                f"invalid conversation ID {chat_id!r:.60}: use 1 to {CHAT_ID_CHARS_MAX} printable "
                "characters, excluding '/'"
            )
        chat: Chat = await _called(self._chat_of, request, chat_id)
        # In "chat:{user}:{id}", the user "a" with the ID "b:7" would get chat 7 of the user "a:b".
        if ":" in chat_id and f":{chat_id}" in chat.name:
            raise UsageError(f"invalid conversation ID {chat_id!r:.60}: it must not contain ':'")
        return chat.options(retry=ATTEMPTS_MAX)

    async def _own_run(self, chat: Chat, id_: str) -> Run[Any]:
        """Return a run that the browser named, if it is an answer of this chat."""
        run: Run[Any] = _runs_of(chat).get(id_)
        with suppress(NotFound):
            if (await run.timeline(limit=1))["agent"] == chat.name:
                return run
        raise NotFound("this conversation has no such answer")

    async def _ask(self, request: Request, chat: Chat, posted: ChatPost) -> Run[Any]:
        """Return the run that answers a request. Start one unless the request is a repeat."""
        runs, content, key = _runs_of(chat), posted.content, _key_of(posted.message_id)
        texts = [one if isinstance(one, str) else one.base64 for one in content]
        name = f"web-{digest(chat.name, posted.message_id, texts)}"
        is_explicit = posted.action in ("edit", "regenerate")
        action_id = (posted.request_id or posted.answer_id) if is_explicit else ""
        prefix = f"{name}-{key}-{digest(posted.action, action_id)}"
        earlier: list[Run[Any]] = sorted(await runs.list(f"{name}-*"), key=_attempt_of)
        if earlier and not is_explicit:
            return earlier[0 if posted.is_last else -1]
        for run in earlier:
            if run.status not in OVER or (action_id and run.id.startswith(prefix)):
                return run

        run_id, has_text, is_last, is_retried = await _find_question(chat, key, posted)
        if earlier and not run_id:  # the run IDs of earlier releases contain no key
            key = key_of(earlier[-1].id)
            run_id, has_text, is_last, is_retried = await _find_question(chat, key, posted)
        is_reloaded = posted.message_id.startswith((KEPT, PENDING))
        is_same = run_id.startswith(name) or (is_reloaded and has_text)
        if is_reloaded and (not run_id or (is_same and not is_explicit)):
            return await self._reloaded_answer(chat, posted)
        if is_same and not is_explicit:  # a repeat, whose run has expired
            raise Refused(STALE)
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

        more = {} if self._deps_of is None else {"deps": await _called(self._deps_of, request)}
        text = content[0] if len(content) == 1 and isinstance(content[0], str) else content
        # After a reload, the browser may lack the question's files.
        new_text = None if is_reloaded and is_same and posted.action == "regenerate" else text
        answer = chat.replace_question(key, new_text, **more) if run_id else chat.say(text, **more)
        attempt = _attempt_of(earlier[-1]) + 1 if earlier else 0
        return await runs.start(answer, request_id=f"{prefix}-{attempt}", retry=ATTEMPTS_MAX)

    async def _reloaded_answer(self, chat: Chat, posted: ChatPost) -> Run[Any]:
        """Return the answer to a question that was open when the page was loaded."""
        if posted.message_id.startswith(KEPT) or posted.action in ("edit", "regenerate"):
            raise Refused(STALE)
        id_ = posted.message_id.removeprefix(PENDING)
        line = [one.run for one in await _pending(chat) or ()]
        # The first answer may wait for an approval, which the browser must get to see.
        return await self._own_run(chat, line[0] if id_ in line else id_)

    async def _decide(self, chat: Chat, decisions: list[Decision]) -> list[SseId]:
        """Pass on the first decision on each call that still waits."""
        marks = [SseId.parse(decision.approval_id) for decision in decisions]
        asks = await chat.approvals() if await _pending(chat) is not None else []
        waiting = {(ask.run, hash_of(ask)): ask for ask in asks}
        for mark, decision in zip(marks, decisions, strict=True):
            if ask := waiting.pop((mark.run, mark.detail), None):
                once = chat.options(request_id=f"web-{digest(*decision)}")
                with suppress(NotFound):
                    await once.approve(
                        ask.call_id, decision.ok, reason=decision.reason, args=decision.args
                    )
        return marks

    # --- responses --------------------------------------------------------------------------------

    async def _continue(
        self, chat: Chat, chat_id: str, last: str, posted: ChatPost | None
    ) -> Response:
        mark = SseId.parse(last)
        if mark.detail == END:
            return Response(status_code=204)
        if not mark.detail.isdecimal():
            raise UsageError(f"{last!r:.80} is not an event ID")
        run = await self._own_run(chat, mark.run)
        return self._stream(chat, chat_id, run, posted, mark.start, int(mark.detail))

    def _stream(
        self,
        chat: Chat,
        chat_id: str,
        run: Run[Any],
        posted: ChatPost | None,
        start: int = 0,
        skip: int = 0,
    ) -> Response:
        async def earlier() -> list[Json]:
            if posted is not None:
                return await self._before_answer(chat, run.id, posted)
            messages = await self._history(chat)
            questions = (number for number, one in enumerate(messages, 1) if one["role"] == "user")
            return messages[: max(questions, default=0)]

        answer_id = digest(run.id)
        protocol = self._protocol(chat_id, answer_id, posted, self._version)
        resync = posted is None or not posted.is_last
        body = AnswerResponse(chat, run, Writer(protocol, answer_id, earlier), start, skip, resync)
        return StreamingResponse(
            (text async for text in body.frames() if text),
            headers=SSE_HEADERS | dict(protocol.stream.response_headers or {}),
            media_type="text/event-stream",
        )

    async def _before_answer(self, chat: Chat, run: str, posted: ChatPost) -> list[Json]:
        """Return the messages above an answer, also if the request left the earlier ones out."""
        if sum(one["role"] == "user" for one in posted.shown) > 1:
            return posted.shown
        messages, own_id = await self._history(chat), PENDING + run
        if all(one["id"] != own_id for one in messages):  # the answer has ended
            messages = [one for one in messages if one["id"].startswith(KEPT)]
            last = max((at for at, one in enumerate(messages) if one["role"] == "user"), default=0)
            if messages and messages[last] == self._question(posted.content, messages[last]["id"]):
                del messages[last:]
            messages.append(self._question(posted.content, own_id))
        if len(messages) == 1:
            return posted.shown
        if posted.message_id.startswith(PENDING):
            return messages
        # A client leaves a message with a known ID in its place, so the question needs a new one.
        question = posted.shown[-1] | {"id": own_id}
        return [question if one["id"] == own_id else one for one in messages]

    def _question(self, content: Content, id_: str) -> Json:
        (message,) = self._protocol.dump([ModelRequest([UserPromptPart(content)])], "")
        return message | {"id": id_}

    async def _history(self, chat: Chat) -> list[Json]:
        """Return the conversation, followed by the open questions."""
        for _ in range(ATTEMPTS_MAX):
            if (before := await _pending(chat)) is None:
                return []
            exchanges = [entry.get("exchange", "[]") async for entry in chat.export()]
            line = await chat.pending()
            if before[:1] == line[:1]:  # no answer has ended in between
                break
        else:
            raise Unavailable("the conversation kept changing; retry the request")
        kept = [one for text in exchanges for one in ModelMessagesTypeAdapter.validate_json(text)]
        messages: list[Json] = []
        for question_id, group in by_question(kept):
            prefix = f"{KEPT}{key_of(question_id)}:{digest(question_id, len(messages))}-"
            messages += self._protocol.dump([_with_failures(one) for one in group], prefix)
        return messages + [self._question([one.text], PENDING + one.run) for one in line]


def _has_too_many_values(text: str) -> bool:
    """Check JSON in linear time, because decoding costs time and memory for each value."""
    unescaped = text.replace("\\\\", "").replace('\\"', "")  # each quote now delimits a string
    return any(islice(_VALUE_START.finditer(unescaped), BODY_VALUES_MAX, None))


async def _pending(chat: Chat) -> list[Question] | None:
    """Return the open questions, or None if the call would have to start the chat."""
    if (proxy := without_start(chat)) is None:
        return await chat.pending()
    with suppress(AgentNotFound):
        return await proxy.pending()


def _attempt_of(run: Run[Any]) -> int:
    return int(run.id.rpartition("-")[2])


def _key_of(message_id: str) -> str:
    """Return the key of the question that a browser's message stands for."""
    if message_id.startswith(KEPT):
        return message_id.split(":")[1]
    return key_of(message_id.removeprefix(PENDING))


async def _find_question(chat: Chat, key: str, posted: ChatPost) -> tuple[str, bool, bool, bool]:
    """Return `Chat.find_question`, or an empty run ID if the request replaces no question."""
    question = None
    # A page that still shows the question has only used its ID again.
    is_shown = any(_key_of(message["id"]) == key for message in posted.shown[:-1])
    is_new = posted.action == "ask" or (posted.action == "ask or edit" and is_shown)
    if not is_new and await _pending(chat) is not None:
        with suppress(UsageError):  # a host of an earlier release lacks the method
            question = await chat.find_question(key, files.shown(posted.content))
    return question or ("", False, False, False)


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
    can_continue = False
    with suppress(UsageError):  # a host of an earlier release lacks the method
        can_continue = await chat.can_continue(run.id)
    if not can_continue:
        if any("/call/" in step for step in steps):
            raise Refused("this answer can no longer be continued: send a new message")
        return False
    # If the last response itself failed the answer, replaying it would only fail again.
    is_rejected = run.status == "failed" and steps[-1].split("/")[1:-1] == ["model"]
    with suppress(Refused):  # a concurrent request has retried it
        await run.retry(steps[-1] if is_rejected else "", request_id=request_id, retry=ATTEMPTS_MAX)
    return True


def _with_failures(message: ModelMessage) -> ModelMessage:
    """Hide errors' messages, and fail unfinished calls, which Pydantic AI shows as successful."""
    if not isinstance(message, ModelRequest):
        return message
    parts = [
        replace(part, outcome="failed", content=public_result(part.content))
        if isinstance(part, ToolReturnPart) and part.outcome in ("interrupted", "skipped", "failed")
        else part
        for part in message.parts
    ]
    return replace(message, parts=parts)


def _runs_of(proxy: Any) -> Any:
    """Return `runs` of the host or client that made the proxy."""
    return proxy._calls.runs


def _protocol_named(name: str) -> type[Protocol]:
    """Import a protocol only when it is used, because its models take long to load."""
    if name == "vercel-ai":
        from quorate.hosts.ai.web.vercel import Vercel

        return Vercel
    if name == "ag-ui":
        from quorate.hosts.ai.web.ag_ui import AgUi

        return AgUi
    raise UsageError(f"protocol must be 'vercel-ai' or 'ag-ui', not {name!r:.60}")


async def _called(function: Callable[..., Any], *args: Any) -> Any:
    result = function(*args)
    # A proxy has every attribute, so only a real coroutine is awaited.
    return await cast(Any, result) if inspect.iscoroutine(result) else result


def _with_errors(route: Callable[[Request], Awaitable[Response]]) -> Any:
    async def endpoint(request: Request) -> Response:
        try:
            return await route(request)
        except HTTPException as error:
            return PlainTextResponse(error.detail, error.status_code, error.headers)
        except QuorateError as error:
            status = status_of(error)
            return PlainTextResponse(str(error) if status < 500 else public_text(error), status)

    return endpoint
