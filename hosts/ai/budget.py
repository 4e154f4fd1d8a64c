"""Charges model requests to a rate limit, in tokens.

An estimate is taken before the request, and corrected to the provider's count afterwards. A failed
request keeps its estimate unless the provider rejected it.
"""

import re
from collections.abc import Awaitable, Callable
from typing import Any, Final

from pydantic_ai.exceptions import ModelHTTPError
from pydantic_ai.models import ModelRequestContext

from quorate.core.coordination.guards.limit import Limit
from quorate.hosts.ai.files import all_parts, chars_of

CHARS_PER_TOKEN: Final = 3
"""Lower than the figure for English, because an overestimate is refunded."""
OUTPUT_TOKENS: Final = 1000
"""The estimated output if `max_tokens` is not set."""


def guess(request: ModelRequestContext) -> int:
    """Estimate the input and output tokens of a request."""
    asked = request.model_request_parameters
    messages = request.messages
    chars = chars_of(getattr(messages[-1], "instructions", "")) if messages else 0
    for tool in (*asked.function_tools, *asked.output_tools):
        chars += chars_of([tool.name, tool.description, tool.parameters_json_schema])
    for part in all_parts(messages):
        chars += chars_of([getattr(part, "content", ""), getattr(part, "args", "")])
    settings: dict[str, Any] = {**(request.model.settings or {}), **(request.model_settings or {})}
    return chars // CHARS_PER_TOKEN + (settings.get("max_tokens") or OUTPUT_TOKENS)


def never_fits(request: ModelRequestContext, error: Exception) -> bool:
    """Return whether the error is from a limit whose whole amount is too little for the request."""
    allowed = re.search(r"allows ([\d.]+) in .* can never be taken", str(error))
    return allowed is not None and guess(request) > float(allowed[1])


async def within(limit: Limit, tokens: int, request: Callable[[], Awaitable[Any]]) -> object:
    """Make a request within the limit. `request` returns the response as its step records it."""
    async with limit.take(tokens) as budget:
        try:
            kept = await request()
        except ModelHTTPError as error:
            if error.status_code < 500:
                budget.used = 0
            raise
        usage = kept.get("response", kept).get("usage", {})
        budget.used = usage.get("input_tokens", 0) + usage.get("output_tokens", 0) or tokens
        return kept
