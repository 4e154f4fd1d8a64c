"""A fake model provider for tests, which serves Anthropic's Messages API on loopback.

It implements the documented protocol, so the provider's own client works with it. Its answers come
from a script, and can be slow, truncated or errors.
"""

import asyncio
import json
import re
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final, NamedTuple, Self

from aiohttp import web

REQUESTS_KEPT: Final = 1000
BODY_BYTES_MAX: Final = 32 * 1024 * 1024
ERRORS: Final = {
    400: "invalid_request_error",
    401: "authentication_error",
    429: "rate_limit_error",
    529: "overloaded_error",
}


@dataclass(frozen=True)
class _Act:
    text: str = ""
    tool: tuple[str, dict[str, Any]] | None = None
    status: int = 200
    break_after: int | None = None
    hold_after: int | None = None


class RecordedRequest(NamedTuple):
    """A received request, with its idempotency key."""

    key: str
    body: dict[str, Any]


class StandIn:
    """A fake Anthropic API for tests, which needs no API key or network.

    Start it with `async with StandIn() as provider`, and put `provider.environment` into the
    process's environment.

    Args:
        pause_s: Seconds to wait before each streamed word.
        on_request: Called with each request before it is answered, so that `then` can depend on it.

    Attributes:
        url: The base URL, once the server has started.
        requests: The last 1000 requests.
    """

    def __init__(
        self, *, pause_s: float = 0.0, on_request: Callable[[RecordedRequest], object] | None = None
    ) -> None:
        self.pause_s = pause_s
        self._on_request = on_request
        self.url = ""
        self.requests: deque[RecordedRequest] = deque(maxlen=REQUESTS_KEPT)
        self._script: deque[_Act] = deque()
        self._released = asyncio.Event()
        self._count = 0
        app = web.Application(client_max_size=BODY_BYTES_MAX)
        app.router.add_post("/v1/messages", self._answer)
        self._runner = web.AppRunner(app, shutdown_timeout=0.1, handler_cancellation=True)

    async def __aenter__(self) -> Self:
        await self._runner.setup()
        await web.TCPSite(self._runner, "127.0.0.1", 0).start()
        self.url = f"http://127.0.0.1:{self._runner.addresses[0][1]}"
        return self

    async def __aexit__(self, *error: object) -> None:
        await self._runner.cleanup()

    @property
    def environment(self) -> dict[str, str]:
        """The environment variables that direct "anthropic:..." models to this server."""
        return {"ANTHROPIC_BASE_URL": self.url, "ANTHROPIC_API_KEY": "stand-in"}

    def then(
        self,
        text: str = "",
        *,
        tool: tuple[str, dict[str, Any]] | None = None,
        status: int = 200,
        break_after: int | None = None,
        hold_after: int | None = None,
    ) -> Self:
        """Append a response to the script.

        Each request uses the next response. When the script is empty, the answer repeats the
        question.

        Args:
            text: The text of the answer.
            tool: A tool call to include, as (name, arguments).
            status: The HTTP status. Any status but 200 returns an error.
            break_after: Close the connection after this many streamed words.
            hold_after: Wait for `release` after this many streamed words.

        Returns:
            This object, for chaining.
        """
        self._script.append(_Act(text, tool, status, break_after, hold_after))
        return self

    def release(self) -> None:
        """Let the answers to all requests so far continue past their `hold_after`."""
        self._released.set()
        self._released = asyncio.Event()

    async def _answer(self, request: web.Request) -> web.StreamResponse:
        try:
            body = await request.json()
            content: Any = body["messages"][-1]["content"]
            question = content if isinstance(content, str) else content[-1].get("text", "")
        except ValueError, LookupError, TypeError, AttributeError:
            return _refusal(400)
        self.requests.append(RecordedRequest(request.headers.get("Idempotency-Key", ""), body))
        if self._on_request is not None:
            self._on_request(self.requests[-1])
        self._count += 1
        act = self._script.popleft() if self._script else _Act(_echo(question))
        if act.status != 200:
            return _refusal(act.status)
        message = _message(act, body, self._count)
        released = self._released
        if not body.get("stream"):
            return web.json_response(message)
        response = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
        words = 0
        with suppress(ConnectionError):
            await response.prepare(request)
            for kind, data in _events(message):
                if kind == "content_block_delta":
                    if words == act.hold_after:
                        await released.wait()
                    if words == act.break_after and request.transport is not None:
                        request.transport.close()
                        break
                    await asyncio.sleep(self.pause_s)
                    words += 1
                text = json.dumps({"type": kind, **data})
                await response.write(f"event: {kind}\ndata: {text}\n\n".encode())
        return response


def _echo(question: str) -> str:
    return (
        f'You said: "{question:.200}". I am a stand-in for a model, and take my time with each '
        "word, so that you can kill my chat's host in the middle of this answer. Another "
        "host asks me again, and your page goes on where it was: no word is lost, and none comes "
        "twice."
    )


def _words(text: str) -> list[str]:
    return re.findall(r"\S+\s*|\s+", text)


def _refusal(status: int) -> web.Response:
    error = {"type": ERRORS.get(status, "api_error"), "message": "refused by the stand-in"}
    again = {"retry-after-ms": "10"}
    return web.json_response({"type": "error", "error": error}, status=status, headers=again)


def _message(act: _Act, body: dict[str, Any], number: int) -> dict[str, Any]:
    content: list[dict[str, Any]] = [{"type": "text", "text": act.text}] if act.text else []
    if act.tool is not None:
        name, args = act.tool
        content.append({"type": "tool_use", "id": f"toolu_{number}", "name": name, "input": args})
    return {
        "id": f"msg_{number}",
        "type": "message",
        "role": "assistant",
        "model": body.get("model"),
        "content": content,
        "stop_reason": "end_turn" if act.tool is None else "tool_use",
        "stop_sequence": None,
        "usage": {
            "input_tokens": len(json.dumps(body["messages"])) // 4,
            "output_tokens": len(_words(act.text)),
        },
    }


def _events(message: dict[str, Any]) -> Iterator[tuple[str, dict[str, Any]]]:
    yield "message_start", {"message": {**message, "content": [], "stop_reason": None}}
    yield "ping", {}
    for index, block in enumerate(message["content"]):
        if block["type"] == "text":
            empty: dict[str, Any] = {"text": ""}
            deltas = [{"type": "text_delta", "text": word} for word in _words(block["text"])]
        else:
            empty = {"input": dict[str, Any]()}
            parts = _words(json.dumps(block["input"]))
            deltas = [{"type": "input_json_delta", "partial_json": part} for part in parts]
        yield "content_block_start", {"index": index, "content_block": {**block, **empty}}
        for delta in deltas:
            yield "content_block_delta", {"index": index, "delta": delta}
        yield "content_block_stop", {"index": index}
    end = {"stop_reason": message["stop_reason"], "stop_sequence": None}
    yield "message_delta", {"delta": end, "usage": message["usage"]}
    yield "message_stop", {}
