"""Classifies the errors of a model, and recognises a stream that was cut off."""

import re
from collections.abc import Awaitable, Callable, Iterator
from typing import Any, Final

from pydantic_ai import exceptions
from pydantic_ai.exceptions import ModelConnectionError, ModelContextWindowExceededError
from pydantic_ai.models import Model
from pydantic_ai.models.fallback import FallbackModel
from pydantic_ai.models.wrapper import WrapperModel

from quorate.core.calls.retry import group_members
from quorate.hosts.ai.public_errors import FAILED_TOOL, IS_TRANSIENT

ENDS_WITH_REASON: Final = frozenset(
    f"{name}Model"
    for name in ("OpenAIChat", "Groq", "HuggingFace", "BedrockConverse", "Cohere", "Xai")
)
"""Models whose streams end with a finish reason, but which Pydantic AI does not mark "incomplete"
without one. They are named, because their client libraries are optional."""
TOO_LARGE: Final = re.compile(
    r"context[ _]length[ _]exceeded|maximum context length|prompt is too long|input is too long"
    r"|exceed\w*[ _](the |this )?(available |model's )?context[ _](size|window|limit|length)"
    r"|context size has been exceeded|greater than the context length|maximum model length"
    r"|exceeds the maximum number of tokens|`inputs` tokens \+ `max_new_tokens`"
    r"|status_code: 413|request too large|can never be taken at once",
    re.IGNORECASE,
)
"""The words of providers and compatible servers, and of a budget that a request can never fit."""
SERVICE_ERRORS: Final = (
    exceptions.ModelAuthenticationError,
    exceptions.ModelNotFoundError,
    exceptions.ModelQuotaExceededError,
    exceptions.ModelRateLimitError,
    exceptions.ModelUnavailableError,
    ModelConnectionError,
)
"""The content of a request does not cause these, so they are no reason to give up any of it."""


def is_too_large(error: BaseException) -> bool:
    """Return whether a request failed because of its size, also if the error was recorded."""
    members: Any = getattr(error, "exceptions", ())  # of a FallbackModel
    return (
        isinstance(error, ModelContextWindowExceededError)
        or TOO_LARGE.search(str(error)) is not None
        or any(map(is_too_large, members))
    )


def is_permanent(error: BaseException) -> bool:
    """Return whether this is a permanent error of the model, as its request's step has recorded."""
    if FAILED_TOOL in vars(error):
        return False
    if IS_TRANSIENT in vars(error):
        return not vars(error)[IS_TRANSIENT]
    # The library raises these after the step, for example for a filtered response.
    kinds = exceptions.UnexpectedModelBehavior | exceptions.ModelRequestRejectedError
    members = group_members(error)
    return all(map(is_permanent, members)) if members else isinstance(error, kinds)


def is_service_error(error: BaseException) -> bool:
    """Return whether a request has failed for a reason other than its content."""
    members = group_members(error)
    return all(map(is_service_error, members)) if members else isinstance(error, SERVICE_ERRORS)


def models_in(model: Model | None) -> Iterator[Model]:
    """Yield a model, and every model that it wraps or falls back to."""
    if model is not None:
        yield model
    if isinstance(model, WrapperModel):
        yield from models_in(model.wrapped)
    elif isinstance(model, FallbackModel):
        for member in model.models:
            yield from models_in(member)


def _promises_reason(model: Model) -> bool:
    profile: Any = model.profile
    is_known = any(cls.__name__ in ENDS_WITH_REASON for cls in type(model).__mro__)
    return is_known and profile.get("openai_chat_streaming_requires_finish_reason", True)


def is_cut_off(response: dict[str, Any], model: Model | None) -> bool:
    """Return whether a streamed response, in its JSON form, lacks the provider's final event."""
    if response.get("state") != "complete":
        return response.get("state") == "incomplete"
    # Pydantic AI fills in the "stop" that an OpenAI-compatible server did not send.
    details: dict[str, Any] = response.get("provider_details") or {}
    if details.get("finish_reason") == "error":  # a gateway's way to report a broken stream
        return True
    if "finish_reason" in details or response.get("finish_reason") == "content_filter":
        return False
    leaves = (m for m in models_in(model) if not isinstance(m, WrapperModel | FallbackModel))
    models = [leaf for leaf in leaves if leaf.system == response.get("provider_name")]
    if response.get("finish_reason") and "xai" in (one.system for one in models):
        return False  # its reason is not among the details
    return bool(models) and all(map(_promises_reason, models))


async def whole(model: Model | None, request: Callable[[], Awaitable[Any]]) -> object:
    """Make a streamed request, and raise `ModelConnectionError` if its stream was cut off."""
    recorded = await request()
    response = recorded.get("response", recorded)
    if is_cut_off(response, model):
        raise ModelConnectionError(
            response.get("model_name") or "",
            "the stream ended without the provider's final event",
            phase="read",
        )
    return recorded
