"""Shortens what the model gets, by the chat's `when_long` rule.

This code runs in the body of an answer. It decides only on the log and on recorded results and
errors, so a replay decides the same.

Invariant: what a rejected request leads to is stored only with the answer, so a question that can
never fit leaves the conversation as it was.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any, Final, cast

import pydantic_ai
from pydantic_ai import RetryModelRequest, RunContext
from pydantic_ai.capabilities import AbstractCapability
from pydantic_ai.exceptions import UnexpectedModelBehavior
from pydantic_ai.messages import (
    ModelMessage,
    ModelResponse,
    TextPart,
    ToolCallPart,
    ToolReturnPart,
    UserPromptPart,
)
from pydantic_ai.models import Model, ModelRequestContext
from pydantic_ai.usage import RunUsage

from quorate.core.errors import LimitExceeded
from quorate.hosts.ai import durable_backend, files
from quorate.hosts.ai.budget import never_fits
from quorate.hosts.ai.conversation import Conversation, Event, clip, clip_call, is_summary, omitted
from quorate.hosts.ai.partial_answer import FAILED, STOPPED, own_messages
from quorate.hosts.ai.public_errors import log
from quorate.hosts.ai.question_ids import by_question
from quorate.hosts.ai.settings import Settings
from quorate.hosts.ai.stream_errors import is_permanent, is_service_error, is_too_large

SUMMARISE: Final = (
    "Summarise this conversation for the assistant who goes on with it. Keep names, figures, "
    "decisions and open questions. Use at most {} characters."
)
ANSWER_SETTINGS: Final = ("tool_choice", "stop_sequences", "max_tokens", "_thinking")
"""Suffixes of the settings that a summary omits. A thinking budget depends on `max_tokens`."""
SUMMARY_REQUESTS_MAX: Final = 16
"""For the pieces of a text that does not fit one request. Older pieces are left out."""
CLIPPED_CHARS_MIN: Final = 100
"""Tool calls, results, summaries and pieces are not made shorter than this."""


class Shortener(AbstractCapability[Any]):
    """Shortens the context of one answer, and repeats a request that was refused.

    Attributes:
        usage: The tokens of the summaries.
        note: The event to store with the answer, if a rejected request led to one.
    """

    def __init__(self, chat: str, settings: Settings, model: Model) -> None:
        self._chat = chat
        self._settings = settings
        self._model = model
        self._conversation = Conversation()
        self._part_chars_max: int | None = None
        self._omissions: list[Callable[[Sequence[ModelMessage], RunContext[Any]], Any]] = []
        """What the remaining requests of this answer leave out, because one was refused."""
        self.usage = RunUsage()
        self.note: Event | None = None

    def follow(self, conversation: Conversation) -> None:
        """Set the conversation whose context the answer starts with."""
        self._conversation = conversation.copy()

    async def shorten(self, covers: int, limit: str, chars_max: int | None = None) -> Event:
        """Return the note that hides the first `covers` entries, because of `limit`.

        Raises:
            LimitExceeded: The rule is "refuse".
        """
        self._check_allowed(limit)
        summary = ""
        if self._settings.when_long == "summarise":
            summary = await self._summary(self._conversation.text_before(covers), chars_max)
        return self._conversation.note(covers, summary)

    def _check_allowed(self, limit: str) -> None:
        if self._settings.when_long == "refuse":
            raise LimitExceeded(
                f"chat {self._chat!r} would be longer than {limit}: cut it, or set when_long to "
                "'summarise' or 'cut'"
            )

    async def _summary(self, text: str, chars_max: int | None) -> str:
        """Summarise the text, piece by piece if it does not fit one request."""
        summary = ""
        piece_chars = len(text)
        while text:
            earlier = f"earlier: {summary}\n" if summary else ""
            try:
                summary = await self._ask(earlier + text[:piece_chars], chars_max)
                text = text[piece_chars:]
            except Exception as error:
                if not is_too_large(error):
                    is_refused = is_permanent(error) and not is_service_error(error)
                    if is_refused or isinstance(error, UnexpectedModelBehavior):
                        break  # a model that writes no summary must not block every question
                    raise
                piece_chars //= 2
                if piece_chars < CLIPPED_CHARS_MIN:
                    break
                chars_max = min(chars_max or piece_chars, piece_chars // 2)
                summary = summary[:chars_max]
                text = text[-piece_chars * SUMMARY_REQUESTS_MAX :]
        return summary

    async def _ask(self, text: str, chars_max: int | None) -> str:
        settings = self._settings
        usage = RunUsage()
        wanted = settings.context_chars_max // 20
        inherited = settings.model_settings or {}
        model_settings: Any = {
            name: value for name, value in inherited.items() if not name.endswith(ANSWER_SETTINGS)
        }
        if chars_max:  # the window or the budget is small, and the output counts towards it
            tokens_max = inherited.get("max_tokens") or 4000
            model_settings["max_tokens"] = min(chars_max // 2, tokens_max)
        writer = pydantic_ai.Agent(
            self._model,
            name="summary",
            instructions=SUMMARISE.format(min(wanted, chars_max or wanted)),
            model_settings=model_settings,
        )
        agent = durable_backend.DurableAgent(
            writer, settings.retry, stream=False, budget=settings.budget
        )
        result = await agent.run(text, usage=usage)
        self.usage.incr(usage)
        return result.output[:chars_max]

    async def on_model_request_error(
        self, ctx: RunContext[Any], *, request_context: ModelRequestContext, error: Exception
    ) -> ModelResponse:
        """Halve the earlier messages or this answer's own parts, whichever take more room."""
        if not is_too_large(error):
            if not is_service_error(error):
                self._repeat_with_less(ctx, request_context, is_refused=is_permanent(error))
            raise error
        conversation = self._conversation
        limit = f"one request can be ({error!s:.300})"
        earlier = conversation.context_chars()
        sizes = [
            min(chars, self._part_chars_max or chars)
            for message in own_messages(ctx)
            for part in message.parts
            if (chars := _part_chars(part, message is own_messages(ctx)[0])) > CLIPPED_CHARS_MIN
        ]
        longest = max(sizes, default=0)
        if longest > CLIPPED_CHARS_MIN and sum(sizes) > earlier:
            self._check_allowed(limit)
            self._part_chars_max = max(longest // 2, CLIPPED_CHARS_MIN)
        elif earlier and not never_fits(
            replace(request_context, messages=own_messages(ctx)[:1]), error
        ):
            covers = conversation.covers_for(earlier // 2)
            if covers > conversation.window()[0]:
                chars_max = max(earlier // 4, CLIPPED_CHARS_MIN)
                self.note = await self.shorten(covers, limit, chars_max)
            else:  # the summary takes most of the room
                self._check_allowed(limit)
                first, summary = conversation.window()
                half = len(summary) // 2
                self.note = conversation.note(first, summary[: half * (half >= CLIPPED_CHARS_MIN)])
            conversation.apply(self.note)
        else:
            raise LimitExceeded(
                f"chat {self._chat!r}: the question does not fit one request, even without the "
                f"earlier messages: {error!s:.500}"
            ) from error
        raise RetryModelRequest

    async def after_model_request(
        self, ctx: RunContext[Any], *, request_context: ModelRequestContext, response: ModelResponse
    ) -> ModelResponse:
        is_empty = not (response.text or response.tool_calls)
        if is_empty and response.finish_reason == "content_filter":
            self._repeat_with_less(ctx, request_context, is_refused=True)
        return response

    def _repeat_with_less(
        self, ctx: RunContext[Any], request: ModelRequestContext, *, is_refused: bool
    ) -> None:
        """Raise `RetryModelRequest` if earlier content may have failed a request.

        The model may never have accepted an exchange that ended early, so those are omitted first.
        """
        sent = list(request.messages)
        is_replay = durable_backend.is_recorded("model")
        if not (is_refused or is_replay):  # a stored run may have repeated other requests too
            # Some servers report a file that they cannot read as their own failure.
            ended = (one for _, group in by_question(sent) if _ended_early(group) for one in group)
            if all(files.described(part) is part for part in files.all_parts(ended)):
                return
        for omit, text in (
            (_without_ended, "without the exchanges that failed or were stopped"),
            (_described, "with descriptions in place of earlier files"),
        ):
            if omit not in self._omissions and omit(sent, ctx) != sent:
                if not is_replay:
                    log.warning("chat %r repeats a failed model request %s", self._chat, text)
                self._omissions.append(omit)
                raise RetryModelRequest

    async def prepare_model_request(
        self, ctx: RunContext[Any], request_context: ModelRequestContext
    ) -> ModelRequestContext:
        messages = list(request_context.messages)
        if self.note is not None:
            context = self._conversation.context()
            responses = sum(one.kind == "response" for one in (*context, *own_messages(ctx)))
            messages = _last(messages, responses)
            if self.note["summary"]:
                messages.insert(0, context[0])
        if self._part_chars_max is not None:
            messages = _with_clipped_parts(messages, ctx.run_id, self._part_chars_max)
        for omit in self._omissions:
            messages = omit(messages, ctx)
        request_context.messages = messages
        return request_context


def _ended_early(exchange: Sequence[ModelMessage]) -> bool:
    return (getattr(exchange[-1], "text", None) or "").endswith((FAILED, STOPPED))


def _without_ended(messages: Sequence[ModelMessage], _ctx: RunContext[Any]) -> list[ModelMessage]:
    """Replace the exchanges that have failed or were stopped with notes."""
    groups = (
        omitted(group) if _ended_early(group) else group for _, group in by_question(messages)
    )
    return [message for group in groups for message in group]


def _described(messages: Sequence[ModelMessage], ctx: RunContext[Any]) -> list[ModelMessage]:
    """Replace the files before the question with their descriptions."""
    own = (one.kind == "response" and one.run_id == ctx.run_id for one in messages)
    stop = next((at for at, is_own in enumerate(own) if is_own), len(messages))
    # The question may share its message with the results of an answer that failed.
    parts = list(files.all_parts(messages[:stop]))
    question = next((one for one in reversed(parts) if isinstance(one, UserPromptPart)), None)

    def changed(part: Any) -> Any:
        return part if part is question else files.described(part)

    earlier = (files.map_parts(changed, one) for one in messages[:stop])
    return [*earlier, *messages[stop:]]


def _part_chars(part: object, in_question: bool) -> int:
    """Return the size of a part that can be clipped: a text, a tool call or what it returned."""
    if isinstance(part, ToolCallPart):
        return len(part.args_as_json_str())
    if isinstance(part, ToolReturnPart | TextPart) or (
        isinstance(part, UserPromptPart) and not in_question
    ):
        return files.chars_of(part.content)
    return 0


def _with_clipped_parts(
    messages: Sequence[ModelMessage], run_id: str | None, chars_max: int
) -> list[ModelMessage]:
    def clipped(part: Any) -> Any:
        if isinstance(part, ToolCallPart):
            return clip_call(cast("ToolCallPart", part), chars_max)
        too_long = _part_chars(part, in_question=False) > chars_max
        return replace(part, content=clip(part.content, chars_max)) if too_long else part

    found: list[ModelMessage] = []
    answering = False
    for one in messages:
        answering = answering or (one.kind == "response" and one.run_id == run_id)
        found.append(files.map_parts(clipped, one) if answering else one)
    return found


def _last(messages: Sequence[ModelMessage], responses: int) -> list[ModelMessage]:
    """Return the end of the messages that has so many responses, without an earlier summary.

    They are counted, not matched, because the program's capabilities may have edited them.
    """
    places = [at for at, one in enumerate(messages) if one.kind == "response"]
    start = places[-responses - 1] + 1 if len(places) > responses else 0
    stop = next((at for at in places if at >= start), len(messages))

    def stays(part: object) -> bool:
        if isinstance(part, UserPromptPart):
            return not is_summary(part)
        return not hasattr(part, "tool_call_id")  # its call was dropped

    first = [replace(one, parts=[*filter(stays, one.parts)]) for one in messages[start:stop]]
    return [*(one for one in first if one.parts), *messages[stop:]]
