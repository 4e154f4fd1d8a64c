"""Everything that the chat needs from Pydantic AI beyond its public API.

Before you list another release as tested, also check the module names in `stack_inspection.py`.
"""

from dataclasses import replace
from typing import Any

from quorate.hosts.adapters.versions import check_framework  # tidy-ok: it imports no adapter

_TOOLSET = "pydantic_ai.durable_exec._toolset"
_CAPABILITY = "pydantic_ai.durable_exec:BaseDurabilityCapability"
check_framework(
    *("pydantic-ai-slim", "2.82", "2.86", f"{_TOOLSET}:DurableToolsetBase"),
    *(f"{_TOOLSET}:wrap_tool_call_result", f"{_TOOLSET}:unwrap_tool_call_result"),
    *(f"{_CAPABILITY}._model_request_operation", f"{_CAPABILITY}._model_request_stream_operation"),
    f"{_CAPABILITY}._withdraw_unreturned_response",
)

import pydantic_ai.durable_exec._toolset as _toolset  # noqa: E402
from pydantic_ai.durable_exec import BaseDurabilityCapability  # noqa: E402

DurableToolsetBase = _toolset.DurableToolsetBase
wrap_tool_call_result = _toolset.wrap_tool_call_result
unwrap_tool_call_result = _toolset.unwrap_tool_call_result
HTTP_CLIENT_PATHS = ("client._client", "client._api_client._async_httpx_client")
"""Where a model has its httpx client: with OpenAI, Anthropic or Groq, and with Google."""


class KeyedDurability(BaseDurabilityCapability[Any]):
    """Adds the idempotency key inside a request's step, because hooks' settings are copied."""

    idempotency_key = ""
    """The key of the next model request, if it has one."""

    def on_response(self, response: Any) -> None:
        """Is called inside the step with the response of each attempt, also a partial one."""

    async def _model_request_operation(self, params: Any) -> Any:
        response = await super()._model_request_operation(self._with_key(params))
        self.on_response(response)
        return response

    async def _model_request_stream_operation(self, params: Any) -> Any:
        result = await super()._model_request_stream_operation(self._with_key(params))
        self.on_response(getattr(result, "response", result))
        return result

    async def _withdraw_unreturned_response(self, params: Any, response: Any) -> None:
        if response is not None:
            self.on_response(response)
        await super()._withdraw_unreturned_response(params, response)

    def _with_key(self, params: Any) -> Any:
        settings = KeyedSettings(params.model_settings or {}, self.idempotency_key)
        return replace(params, model_settings=settings) if self.idempotency_key else params


class KeyedSettings(dict[str, Any]):
    """The settings of a request, with an idempotency key that displaces no other header.

    The model that serves a request computes `own_settings | request_settings`, which would replace
    its own headers. In a `FallbackModel`, that model is not known beforehand.
    """

    def __init__(self, settings: dict[str, Any], key: str) -> None:
        headers: dict[str, str] = settings.get("extra_headers") or {}
        if "idempotency-key" not in map(str.lower, headers):
            headers = {"Idempotency-Key": key, **headers}
        super().__init__(settings, extra_headers=headers)
        self._has_headers = "extra_headers" in settings
        self._key = key

    def __ror__(self, defaults: Any) -> Any:
        settings = dict(self)
        if not self._has_headers and self.get("extra_headers") == {"Idempotency-Key": self._key}:
            del settings["extra_headers"]
        return KeyedSettings({**defaults, **settings}, self._key)
