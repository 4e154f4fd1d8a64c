"""Abandons a model's stream that has fallen silent, and a request that never produces output.

A reasoning model can be silent for many minutes, but not in the middle of its text, so only text
has a short limit. Providers' clients drop keepalives, so the bytes of the response are watched too.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import ContextVar
from operator import attrgetter
from typing import Any, Final

from pydantic_ai.exceptions import ModelTimeoutError
from pydantic_ai.models import ModelRequestContext

from quorate.hosts.ai.private_api import HTTP_CLIENT_PATHS
from quorate.hosts.ai.stream_errors import models_in

TEXT_SILENCE_MAX_S: Final = 240.0
SILENCE_MAX_S: Final = 600.0
"""The limit outside a text, for a model without a client. Providers' clients default to it."""
FIRST_OUTPUT_MAX_S: Final = 1500.0
"""For all attempts together. With the backoff between them, the wait stays below 30 minutes."""
TIMEOUT_SETTINGS: Final = ("timeout", "request_timeout", "first_event_timeout")
CHECK_S: Final = 1.0
current_timeout: ContextVar[StreamTimeout | None] = ContextVar("quorate_ai_timeout", default=None)


async def _on_response(response: object) -> None:
    if (timeout := current_timeout.get()) is not None:
        timeout.response = response


def _read_s(timeout: Any) -> Any:
    return getattr(timeout, "read", timeout)  # a number or an `httpx.Timeout`


class StreamTimeout:
    """The limits on silence for the attempts of one request.

    Args:
        sees_events: Whether `restart` is called for each event of the response.
        limits_wait: Whether `FIRST_OUTPUT_MAX_S` applies, unless the program has set a timeout.
    """

    def __init__(self, request: ModelRequestContext, sees_events: bool, limits_wait: bool) -> None:
        self._models = list(models_in(request.model))
        layers = [request.model_settings, *(model.settings for model in self._models)]
        timeouts: list[Any] = [layer["timeout"] for layer in layers if layer and "timeout" in layer]
        chosen_s = max((_read_s(value) or 0 for value in timeouts), default=0)
        self._text_limit_s: float = chosen_s or TEXT_SILENCE_MAX_S
        # A client's own timeout lets it retry, and lets a `FallbackModel` try its next model.
        clients = [*filter(None, (getattr(model, "client", None) for model in self._models))]
        self._other_limit_s = chosen_s or SILENCE_MAX_S if sees_events and not clients else None
        is_chosen = any(layer.get(name) for layer in layers if layer for name in TIMEOUT_SETTINGS)
        for client in clients:
            client_s = _read_s(getattr(client, "timeout", 0))
            is_chosen |= isinstance(client_s, int | float) and client_s > SILENCE_MAX_S
        self._wait_max_s = FIRST_OUTPUT_MAX_S if limits_wait and not is_chosen else math.inf
        self.waited_s = 0.0
        """The time that attempts have waited in vain for their first event."""
        self.response: Any = None
        """The latest HTTP response."""

    @property
    def is_used_up(self) -> bool:
        """Whether the wait for the first output has reached its limit."""
        return self.waited_s >= self._wait_max_s

    def restart(self, *, in_text: bool) -> None:
        """Begin to wait for the next event."""
        self._has_output = True
        self._silent_s = 0.0
        self.waited_s = 0.0
        self._limit_s = self._text_limit_s if in_text else self._other_limit_s

    async def run(self, request: Callable[[], Awaitable[object]]) -> object:
        """Make one attempt. Raises `ModelTimeoutError` if its stream falls silent."""
        for model in self._models:
            for path in HTTP_CLIENT_PATHS:
                with suppress(AttributeError):
                    if _on_response not in (
                        hooks := attrgetter(path)(model).event_hooks["response"]
                    ):
                        hooks.append(_on_response)
        deadline = asyncio.timeout(None)
        token = current_timeout.set(self)
        self._has_output = False
        self._limit_s = self._other_limit_s
        self._check(deadline, -1)
        try:
            async with deadline:
                return await request()
        except (TimeoutError, asyncio.CancelledError) as error:
            if not deadline.expired():
                raise
            silent_s = self._wait_max_s if self.is_used_up else self._limit_s
            raise ModelTimeoutError(
                self._models[0].model_name,
                f"the stream was silent for {silent_s} s; see model_settings['timeout']",
                phase="read",
            ) from error
        finally:
            self._timer.cancel()
            current_timeout.reset(token)

    def _check(self, deadline: asyncio.Timeout, earlier_bytes: int) -> None:
        """Count checks instead of reading the clock, so that an event loop stall is no silence."""
        loop = asyncio.get_running_loop()
        received_bytes = getattr(self.response, "num_bytes_downloaded", 0)
        self._silent_s = self._silent_s + CHECK_S if received_bytes == earlier_bytes else 0.0
        self.waited_s += 0.0 if self._has_output else CHECK_S  # keepalives are no output
        is_silent = self._limit_s is not None and self._silent_s >= self._limit_s + CHECK_S
        if is_silent or self.is_used_up:
            deadline.reschedule(loop.time())
        else:
            self._timer = loop.call_later(CHECK_S, self._check, deadline, received_bytes)
