"""The ASGI application that puts chats behind a browser front end.

It stores nothing. A question's run is named after the browser's message, and every other ID that
the browser gets names its run, so any web process can serve any request.
"""

import inspect
import json
import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import Any, Final, Literal, cast

from pydantic import ValidationError
from pydantic.alias_generators import to_snake
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse, PlainTextResponse, Response, StreamingResponse
from starlette.routing import Route, Router
from starlette.types import Receive, Scope, Send

from quorate.core.errors import LimitExceeded, NotFound, QuorateError, UsageError
from quorate.core.structures.type_guards import is_int
from quorate.hosts.ai.chat import Chat
from quorate.hosts.ai.public_errors import public_text
from quorate.hosts.ai.question_ids import digest
from quorate.hosts.ai.web import answer_runs, history, history_messages
from quorate.hosts.ai.web.answer_runs import own_run, runs_of
from quorate.hosts.ai.web.changes import changes
from quorate.hosts.ai.web.history import ATTEMPTS_MAX
from quorate.hosts.ai.web.protocol import ChatPost, Decision, Json, Protocol, SseId, field_of
from quorate.hosts.ai.web.sse_stream import END, AnswerResponse, hash_of
from quorate.hosts.ai.web.writer import Writer
from quorate.hosts.operations.problems import status_of
from quorate.hosts.runs.run import Run

BODY_BYTES_MAX: Final = 16 << 20
BODY_VALUES_MAX: Final = 500_000
_VALUE_START: Final = re.compile(r'[,\[{](?:\s*+"[^"]*+"(?:\s*+:\s*+"[^"]*+")?)?')
"""The mark before a JSON value. It consumes a key and a string, whose contents must not count."""
CHAT_ID_CHARS_MAX: Final = 100
SSE_HEADERS: Final = {"Cache-Control": "no-store", "X-Accel-Buffering": "no"}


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
        if not is_int(body_bytes_max, 1):
            raise UsageError(f"body_bytes_max must be above 0, not {body_bytes_max!r:.60}")
        self._protocol = _protocol_named(protocol)
        self._chat_of = chat_of
        self._deps_of = deps_of
        self._version = sdk_version
        self._body_bytes_max = body_bytes_max
        self._arriving: dict[int, set[str]] = {}
        """For each POST that has not yet started its run, the chats that were stopped since."""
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
        stopped = self._arriving[id(request)] = set[str]()
        try:
            return await self._answer(request, stopped)
        finally:
            del self._arriving[id(request)]

    async def _answer(self, request: Request, stopped: set[str]) -> Response:
        body = await self._read(request)
        field = self._protocol.chat_id_field
        chat_id = field_of(body, to_snake(field) if to_snake(field) in body else field, str)
        chat = await self._chat(request, chat_id)
        posted = self._parse(body)  # only for a user whom `chat_of` has admitted
        posted.request_id = request.headers.get("idempotency-key", posted.request_id)
        if last := request.headers.get("last-event-id"):
            return await self._continue(chat, chat_id, last, posted)
        marks = await self._decide(chat, posted.decisions) if posted.decisions else []
        if marks and not posted.is_last:
            mark = max(marks, key=lambda one: one.start)
            run = await own_run(chat, mark.run)
            start = mark.start
        else:
            options = partial(self._question_options, request)
            run = await answer_runs.answer_run(chat, posted, self._protocol, options)
            start = 0
        if chat.name in stopped:
            await answer_runs.stop(chat)
        return self._stream(chat, chat_id, run, posted, start)

    async def _resume(self, request: Request) -> Response:
        chat_id = request.path_params["id"]
        chat = await self._chat(request, chat_id)
        if last := request.headers.get("last-event-id"):
            return await self._continue(chat, chat_id, last, None)
        if pending := await history.pending(chat):
            return self._stream(chat, chat_id, runs_of(chat).get(pending[0].run), None)
        return Response(status_code=204)

    async def _stop(self, request: Request) -> Response:
        earlier = list(self._arriving.values())
        chat = await self._chat(request, request.path_params["id"])
        for stopped in earlier:
            stopped.add(chat.name)
        await answer_runs.stop(chat)
        return Response(status_code=204)

    async def _messages(self, request: Request) -> Response:
        chat = await self._chat(request, request.path_params["id"])
        messages = await history_messages.render(await history.read(chat), self._protocol)
        return JSONResponse(messages, headers={"Cache-Control": "no-store"})

    async def _changes(self, request: Request) -> Response:
        chat = await self._chat(request, request.path_params["id"])
        events = changes(chat, runs_of(chat), request.headers.get("last-event-id", ""))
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
            text = body.decode("utf-8-sig")
            if not _has_too_many_values(text):
                return {**json.loads(text)}
        except (ValueError, TypeError, RecursionError) as error:
            raise UsageError(f"the request body must be a JSON object in UTF-8: {error}") from error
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

    async def _question_options(self, request: Request) -> Json:
        return {} if self._deps_of is None else {"deps": await _called(self._deps_of, request)}

    async def _decide(self, chat: Chat, decisions: list[Decision]) -> list[SseId]:
        """Pass on the first decision on each call that still waits."""
        marks = [SseId.parse(decision.approval_id) for decision in decisions]
        asks = await chat.approvals() if await history.pending(chat) is not None else []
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
        run = await own_run(chat, mark.run)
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
        async def earlier() -> tuple[list[Json], bool]:
            if posted is not None and sum(one["role"] == "user" for one in posted.shown) > 1:
                return posted.shown, True
            exchanges = await history.read(chat)
            messages = await history_messages.render(exchanges, self._protocol, until=run.id)
            if posted is not None and all(exchange.run != run.id for exchange in exchanges):
                messages.append(posted.message)
            return messages, len(messages) == 1

        new_protocol = partial(self._protocol, chat_id, digest(run.id), posted, self._version)
        writer = Writer(new_protocol, run.id, earlier)
        resync = posted is None or not posted.is_last
        body = AnswerResponse(chat, run, writer, start, skip, resync)
        return StreamingResponse(
            (text async for text in body.frames() if text),
            headers=SSE_HEADERS | dict(writer.renderer.protocol.stream.response_headers or {}),
            media_type="text/event-stream",
        )


def _has_too_many_values(text: str) -> bool:
    """Check JSON in linear time, because decoding costs time and memory for each value."""
    unescaped = text.replace("\\\\", "").replace('\\"', "")  # each quote now delimits a string
    return any(islice(_VALUE_START.finditer(unescaped), BODY_VALUES_MAX, None))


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
