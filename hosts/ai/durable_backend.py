"""A durable execution backend for Pydantic AI (`pydantic_ai.durable_exec`), built on runs.

Each model request and each tool call is a step. A step is named by its position (the agent run and
the tool call), not by the order in which it started, so tools can run concurrently. Outside a
durable method, the agent behaves as usual.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterable, Awaitable, Callable
from contextlib import asynccontextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import partial
from hashlib import blake2b
from traceback import walk_tb
from typing import Any, Final, Protocol

from pydantic_ai import RunContext
from pydantic_ai import durable_exec as engine
from pydantic_ai.agent import AbstractAgent, WrapperAgent
from pydantic_ai.exceptions import (
    AgentRunError,
    FallbackExceptionGroup,
    ModelEmptyResponseError,
    ModelQuotaExceededError,
    UserError,
)
from pydantic_ai.messages import (
    AgentStreamEvent,
    ModelResponse,
    PartDeltaEvent,
    PartStartEvent,
    TextPart,
    TextPartDelta,
    ToolCallPart,
)
from pydantic_ai.models import ModelRequestContext
from pydantic_ai.models.wrapper import WrapperModel
from pydantic_ai.toolsets import FunctionToolset

from quorate.core.calls.retry import Retry, group_members, retry_of
from quorate.core.coordination.guards.limit import Limit
from quorate.core.errors import StepsChanged, UsageError
from quorate.hosts.agents.model.durable import fitting_id
from quorate.hosts.ai.budget import guess, within
from quorate.hosts.ai.private_api import (
    KeyedDurability,
    unwrap_tool_call_result,
    wrap_tool_call_result,
)
from quorate.hosts.ai.public_errors import FAILED_TOOL, IS_REPEATABLE, IS_TRANSIENT
from quorate.hosts.ai.stream_errors import is_too_large, models_in, whole
from quorate.hosts.ai.stream_timeout import StreamTimeout, current_timeout
from quorate.hosts.ai.toolsets import Gate, Layers, Toolset, is_from_library, is_repeatable
from quorate.hosts.runs.call_scopes import current_step
from quorate.hosts.runs.step_gate import step_owner
from quorate.hosts.runs.step_progress import emit
from quorate.hosts.runs.steps import current_run, last_step, sleep, step

TRIES: Final = Retry(12, delay=0.5, delay_max=20)
"""Its waits add up to between 66 and 132 seconds."""
PASSING_STATUSES: Final = (408, 409, 429)
"""HTTP statuses that are retried, in addition to 500 and above."""
RETRY_AFTER_MAX_S: Final = 60.0
CLIENT_RETRIES: Final = 2
"""The default of the clients of OpenAI, Anthropic and Groq."""
_TOOL_RESULT: Final[Any] = engine.CallToolResult


class Observer(Protocol):
    """Is called inside the steps of an agent's run, and therefore not on replay."""

    def on_request(self) -> None:
        """Take note that a request to the model starts."""
        ...

    async def run_tool(
        self, call: ToolCallPart, body: Callable[[], Awaitable[object]], /
    ) -> object:
        """Return `await body()`, a value that `tool_result` can read."""
        ...


Listener = Callable[
    [RunContext[Any], AsyncIterable[AgentStreamEvent]], AsyncIterable[AgentStreamEvent]
]
"""Sees the events of each attempt of a streamed model request, and passes them on."""


@dataclass
class _Place:
    """The scope of step names: one run of an agent, or one tool call within it."""

    name: str
    counts: Counter[str] = field(default_factory=Counter)
    budget: Limit | None = None
    tokens: int = 0
    """The estimated tokens of the next request."""
    request: ModelRequestContext | None = None
    """The next request."""
    sees_events: bool = False
    limits_wait: bool = False
    observer: Observer | None = None
    call: ToolCallPart | None = None

    def peek(self, what: str) -> str:
        return fitting_id(f"{self.name}/{what}/{self.counts[what] + 1}")

    def next(self, what: str) -> str:
        name = self.peek(what)
        self.counts[what] += 1
        return name

    def observed(self, body: Callable[[], Awaitable[object]]) -> Callable[[], Awaitable[object]]:
        """Return the body of a tool's step, run through the observer."""
        if self.observer is None or self.call is None:
            return body
        return partial(self.observer.run_tool, self.call, body)


_place: ContextVar[_Place] = ContextVar("quorate_ai_place")


def is_recorded(what: str) -> bool:
    """Return whether the journal has the next step of this kind: "model" or "call"."""
    run = current_run.get()
    return run is not None and run.is_recorded(_place.get().peek(what))


def _next_step(what: str) -> str:
    """Name the step that is about to be made, and tell telemetry whether it is only replayed."""
    engine.record_durable_unit(executed=not is_recorded(what))
    name = _place.get().next(what)
    # The step name must not depend on which of the library's tasks makes the request.
    last_step.set(f"{name}?")
    return name


def tool_result(recorded: object) -> Any:
    """Return what a tool returned, or raise what it raised, given the result of its step."""
    return unwrap_tool_call_result(engine.JSON_CODEC.load(_TOOL_RESULT, recorded))


async def _tool_step(call: Callable[[], Awaitable[Any]]) -> Any:
    """Run a tool that Pydantic AI makes no step of, and record it in the same form as the rest."""
    if current_run.get() is None:  # a wrapper's tool calls it from inside its own step
        return await call()

    async def body() -> object:
        result = await wrap_tool_call_result(call())
        try:
            return engine.JSON_CODEC.dump(_TOOL_RESULT, result)
        except (ValueError, TypeError) as error:
            raise _unserializable(error) from error

    return tool_result(await step(_next_step("call"), _place.get().observed(body)))


def _unserializable(error: Exception) -> UsageError:
    return UsageError(f"a result cannot be recorded: {error}")


class TransientModelError(Exception):
    """Marks a failed attempt that should be retried."""


def _may_pass(error: BaseException) -> bool:
    if is_too_large(error) or isinstance(error, ModelQuotaExceededError):
        return False
    if members := group_members(error):  # of a FallbackModel
        return any(map(_may_pass, members))
    if isinstance(error, ModelEmptyResponseError):  # a stream that ended before its first event
        return True
    # The error has a response if the library has failed to download a file.
    status = getattr(error, "status_code", getattr(getattr(error, "response", 0), "status_code", 0))
    if status in range(400, 500):
        return status in PASSING_STATUSES
    is_misuse = engine.is_non_retryable(error) or isinstance(error, UsageError)
    return not (is_misuse or _is_refused_by_library(error))


def _is_refused_by_library(error: BaseException) -> bool:
    """Return whether Pydantic AI itself has refused a request, as it does for some types of file.

    It raises built-in errors for those. So may a program's own model, whose errors are retried.
    Only the code that raised the error tells the two apart.
    """
    modules = [frame.f_globals.get("__name__", "") for frame, _ in walk_tb(error.__traceback__)]
    is_plain = isinstance(error, RuntimeError | ValueError) and not isinstance(error, AgentRunError)
    return is_plain and not error.__cause__ and "".join(modules[-1:]).startswith("pydantic_ai.")


class _Backend(engine.JournalCallableOperationBackend[Retry]):
    async def execute(
        self,
        *,
        operation_id: engine.DurableOperationId,
        name: str,
        body: Callable[[], Awaitable[object]],
        cache_key: tuple[object, ...],
        config: Retry,
    ) -> object:
        if isinstance(operation_id, engine.EventStreamHandlerId):
            return await body()  # our handler only emits tokens
        if current_run.get() is None:  # a wrapper's tool calls it from inside its own step
            return await body()
        what = "call" if isinstance(operation_id, engine.ToolsetCallToolId) else name.strip("_")
        place = _place.get()
        asks = isinstance(operation_id, engine.ModelRequestId)
        streams = isinstance(operation_id, engine.ModelRequestId) and operation_id.streaming
        sees_events = streams and place.sees_events
        timeout = None
        if asks and (request := place.request):
            if sees_events or place.limits_wait:  # inside the budget, whose waits do not count
                timeout = StreamTimeout(request, sees_events, place.limits_wait)
                body = partial(timeout.run, body)
            if streams:
                body = partial(whole, request.model, body)
        # Charge inside the step, so that a replay takes no tokens.
        if asks and place.budget is not None:
            body = partial(within, place.budget, place.tokens, body)
        if what == "call":
            body = place.observed(body)

        async def attempt() -> object:
            if asks and place.observer is not None:
                place.observer.on_request()
            try:
                return await body()
            except Exception as error:
                if (may_pass := _may_pass(error)) or asks:  # only a model's errors are permanent
                    vars(error)[IS_TRANSIENT] = may_pass
                running = current_step.get()  # its count includes the attempts of other hosts
                is_last = running is None or running.job.failures + 1 >= config.tries
                asked_s = engine.model_error_retry_after(error, maximum=RETRY_AFTER_MAX_S) or 0
                if timeout is not None:
                    timeout.waited_s += asked_s
                    is_last |= timeout.is_used_up
                if is_last or not (may_pass and isinstance(error, config.on)):
                    raise
                await asyncio.sleep(asked_s)
                raise TransientModelError(f"{type(error).__name__}: {error}") from error

        again = Retry(
            config.tries, delay=config.delay, delay_max=config.delay_max, on=TransientModelError
        )
        try:
            return await step(_next_step("model" if asks else what), attempt, retry=again)
        except FallbackExceptionGroup as error:
            error.attempts = ()  # they were recorded as dictionaries, which the library cannot read
            raise


async def _emit_tokens(ctx: RunContext[Any], events: AsyncIterable[AgentStreamEvent]) -> None:
    """Emit the model's text, with a blank line between texts that tool calls separate."""
    apart = any(m.kind == "response" and m.run_id == ctx.run_id and m.text for m in ctx.messages)
    timeout = current_timeout.get()
    in_text = False
    async for event in events:
        match event:
            case (
                PartStartEvent(part=TextPart(content=text))
                | PartDeltaEvent(delta=TextPartDelta(content_delta=text))
            ) if text:
                await emit(f"\n\n{text}" if apart else text)
                apart = False
                in_text = True
            case _:  # the start of a part of another kind ends the text
                in_text = in_text and not isinstance(event, PartStartEvent)
        if timeout is not None:
            timeout.restart(in_text=in_text)


def _may_lose_headers(request: ModelRequestContext) -> bool:
    """Return whether a custom wrapper could copy `KeyedSettings` above a model with headers."""
    return "extra_headers" not in (request.model_settings or {}) and any(
        "extra_headers" in (inner.settings or {})
        for outer in models_in(request.model)
        if isinstance(outer, WrapperModel) and not is_from_library(outer)
        for inner in models_in(outer)
    )


def _has_default_retries(request: ModelRequestContext) -> bool:
    """Return whether a provider's client would retry, and the program has chosen no number."""
    models = list(models_in(request.model))
    layers = [request.model_settings, *(model.settings for model in models)]
    names = [*layers, *(model.unsupported_settings for model in models)]
    counts = [getattr(getattr(model, "client", None), "max_retries", 0) for model in models]
    is_default = {count for count in counts if isinstance(count, int) and count} == {CLIENT_RETRIES}
    return is_default and not any("max_retries" in (layer or ()) for layer in names)


class Durability(KeyedDurability):
    """The capability that turns the operations of one agent run into steps."""

    engine_spec = engine.DurabilityEngineSpec(
        engine_name="quorate",
        durable_unit_noun="step",
        durable_container_noun="run",
        codec=engine.JSON_CODEC,
        serialization_failure=_unserializable,
        toolset_lifecycles={
            "function": "enter-always",
            "mcp": "enter-in-durable-unit",
            "dynamic": "enter-never",
        },
        unsupported_runtime_toolset_kinds=frozenset({"function", "mcp", "dynamic"}),
        nondeterminism_error_types=(StepsChanged,),
    )

    def __init__(self, key: str, retry: Retry, *, stream: bool, listener: Listener | None) -> None:
        async def handler(ctx: RunContext[Any], events: AsyncIterable[AgentStreamEvent]) -> None:
            await _emit_tokens(ctx, events if listener is None else listener(ctx, events))

        super().__init__(name="agent", event_stream_handler=handler if stream else None)
        self._key = key
        self._tries = retry

    @property
    def in_durable_context(self) -> bool:
        return True  # this capability is added only inside durable methods

    def get_durable_operation_backend(self) -> _Backend:
        once = Retry(1)
        config = engine.RoleBasedOperationConfig(
            model=self._tries, event=once, capability=once, tool=once
        )
        return _Backend(agent_name="", default_model_id=self.default_model_id, config=config)

    def get_wrapper_toolset(self, toolset: Toolset) -> Toolset:
        """Leave function toolsets that a capability builds for each run to `Layers`."""
        wrap = super().get_wrapper_toolset

        def durable_leaf(leaf: Toolset) -> Toolset:
            try:
                return wrap(leaf) or leaf
            except UserError:  # the agent was not constructed with this object
                if isinstance(leaf, FunctionToolset):
                    return leaf
                raise

        return toolset.visit_and_replace(durable_leaf)

    def on_response(self, response: ModelResponse) -> None:
        """Add the tokens of an attempt to the host's metrics."""
        for attempt in (*(response.failed_attempts or ()), response):
            if (usage := attempt.usage) is not None and (owner := step_owner.get()) is not None:
                tokens = owner.host.services.runs.tokens
                tokens.setdefault(attempt.model_name or "", Counter[str]()).update(
                    input=usage.input_tokens,
                    output=usage.output_tokens,
                    cached=usage.cache_read_tokens,
                )

    def get_default_conversation_id(self, run_id: str) -> str:
        return engine.conversation_id_from_run_id(run_id)

    async def durable_sleep(self, seconds: float) -> None:
        await sleep(max(0.0, seconds))

    async def wrap_tool_execute(
        self, ctx: RunContext[Any], *, call: ToolCallPart, **more: Any
    ) -> Any:
        outer = _place.get()
        name = outer.next(f"{call.tool_name}/{call.tool_call_id}").removesuffix("/1")
        with _place.set(_Place(name, observer=outer.observer, call=call)):
            try:
                return await super().wrap_tool_execute(ctx, call=call, **more)
            except Exception as error:
                is_private = call.ui_visibility == "private"
                vars(error)[FAILED_TOOL] = "a tool" if is_private else f"tool {call.tool_name!r}"
                vars(error)[IS_REPEATABLE] = is_repeatable(more["tool_def"])
                raise

    async def prepare_model_request(
        self, ctx: RunContext[Any], request_context: ModelRequestContext
    ) -> ModelRequestContext:
        key = f"{self._key}-{ctx.run_step}"
        if request_context.attempt > 1:  # a hook has asked for it, so it is a different request
            key += f"-{request_context.attempt}"
        self.idempotency_key = "" if _may_lose_headers(request_context) else key
        if self._tries.tries > 1 and _has_default_retries(request_context):
            # They would multiply ours. The library applies this to a copy of the client.
            settings = request_context.model_settings or {}
            request_context.model_settings = {**settings, "max_retries": 0}
        place = _place.get()
        place.request = request_context
        if place.budget is not None:
            place.tokens = guess(request_context)
        return await super().prepare_model_request(ctx, request_context)


class DurableAgent[D, R](WrapperAgent[D, R]):
    """What `durable` returns. A chat adds a `gate` for approvals and an `observer` for drafts."""

    def __init__(
        self,
        wrapped: AbstractAgent[D, R],
        retry: Retry,
        *,
        stream: bool,
        budget: Limit | None,
        gate: Gate | None = None,
        observer: Observer | None = None,
        listener: Listener | None = None,
        limits_wait: bool = True,
    ) -> None:
        super().__init__(wrapped)
        # Fix the label now, because Pydantic AI later infers a name from the caller.
        self._label = fitting_id(wrapped.name or "agent")
        self._tries = retry
        self._stream = stream
        self._budget = budget
        self._gate = gate
        self._observer = observer
        self._listener = listener
        self._limits_wait = limits_wait and retry is TRIES  # the program's own policy wins

    @asynccontextmanager
    async def iter(self, *args: Any, **given: Any) -> AsyncGenerator[Any]:
        """Start an agent run. All of the agent's run methods call this one."""
        run = current_run.get()
        if run is None:
            async with self.wrapped.iter(*args, **given) as plain:
                yield plain
            return
        place = partial(_Place, budget=self._budget, observer=self._observer)
        with (
            run.section(self._label) as name,
            engine.replay_scope(),
            _place.set(place(name, sees_events=self._stream, limits_wait=self._limits_wait)),
        ):
            unique = f"{run.id}*{name}" + (f"*{run.generation}" if run.generation else "")
            key = blake2b(unique.encode(), digest_size=16).hexdigest()
            steps = Durability(key, self._tries, stream=self._stream, listener=self._listener)
            ours = steps, Layers(_tool_step, self._gate)
            given["capabilities"] = [*(given.get("capabilities") or ()), *ours]
            given["run_id"] = given.get("run_id") or key
            async with self.wrapped.iter(*args, **given) as kept:
                yield kept


def durable[D, R](
    agent: AbstractAgent[D, R],
    *,
    stream: bool = False,
    retry: Retry | int = TRIES,
    budget: Limit | None = None,
) -> AbstractAgent[D, R]:
    """Make a Pydantic AI agent durable.

    Inside a `@quorate.durable` method, each model request and tool call becomes a step. A recorded
    step is not repeated after a crash. Elsewhere the agent behaves as before.

    Args:
        agent: The Pydantic AI agent.
        stream: Whether to emit the model's tokens as the run's stream items (`Run.pieces`).
        retry: The attempts or the `Retry` policy for transient model errors. Defaults to 12
            attempts, which outlast an outage of a minute.
        budget: A rate limit from `host.limit`, to which each request's tokens are charged.

    Returns:
        A wrapper with the same interface as `agent`.

    Raises:
        UsageError: `budget` is not a `Limit`, or `retry` is invalid.
    """
    if budget is not None and type(budget) is not Limit:
        raise UsageError(f"budget= must be a limit from host.limit(), not {budget!r:.60}")
    # No user waits for it, and its model may work for longer than a chat's.
    policy = retry_of(retry) or Retry(1)
    return DurableAgent(agent, policy, stream=stream, budget=budget, limits_wait=False)
