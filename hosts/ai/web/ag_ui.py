"""The AG-UI protocol."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Sequence
from typing import Any, Final, cast

from ag_ui import core
from pydantic_ai import RunCancelled
from pydantic_ai.messages import ModelMessage
from pydantic_ai.ui.ag_ui import AGUIAdapter, AGUIEventStream

from quorate.core.errors import UsageError
from quorate.hosts.ai.values import Approval
from quorate.hosts.ai.web.protocol import (
    ChatPost,
    Decision,
    Json,
    Protocol,
    check_count,
    content_of,
    newest_question,
    numbered,
)

DECISION_SCHEMA: Final[Json] = {
    "type": "object",
    "properties": {
        "approved": {"type": "boolean"},
        "editedArgs": {"type": "object"},
        "reason": {"type": "string"},
    },
    "required": ["approved"],
}


class AgUi(Protocol):
    chat_id_field = "threadId"
    id_fields = ("message_id", "parent_message_id", "entity_id")

    def __init__(self, chat_id: str, answer_id: str, posted: ChatPost | None, version: int) -> None:
        self._events = self.stream = (
            AGUIEventStream[Any, Any](thread_id=chat_id, run_id=answer_id)
            if posted is None
            else AGUIEventStream[Any, Any](posted.run_input)
        )

    @staticmethod
    def parse(body: Any) -> ChatPost:
        messages, index = newest_question(body)
        ignored: Json = {"tools": [], "context": [], "state": None, "forwardedProps": None}
        text = json.dumps(body | ignored, separators=(",\n", ":"))
        check_count(text.count("\n"), "JSON values")  # strings have their line breaks escaped
        given = AGUIAdapter.build_run_input(text.encode())
        question = [one for one in given.messages if one.role == "user"][-1]
        # A new run ID alone is no request to regenerate: a client also reconnects with one.
        props = body.get("forwardedProps")
        regenerate = isinstance(props, dict) and cast(Json, props).get("regenerate") is True
        return ChatPost(
            question.id,
            content_of(AGUIAdapter.load_messages([question])),
            is_last=index == len(messages) - 1,
            decisions=[_decision(entry) for entry in given.resume or ()],
            action="regenerate" if regenerate else "ask or edit",
            request_id=given.run_id,
            shown=[
                one.model_dump(mode="json", by_alias=True, exclude_none=True)
                for one in given.messages[: given.messages.index(question) + 1]
            ],
            run_input=given,
        )

    @staticmethod
    def dump(messages: Sequence[ModelMessage], prefix: str) -> list[Json]:
        return numbered(AGUIAdapter.dump_messages(messages), prefix)

    def snapshot(self, messages: list[Json], *, drops_thinking: bool) -> list[Any]:
        if drops_thinking and all(one["role"] != "reasoning" for one in messages):
            # A client keeps its own reasoning messages unless the snapshot has one.
            messages = [*messages, {"id": "taken-back", "role": "reasoning", "content": ""}]
        return [core.MessagesSnapshotEvent.model_validate({"messages": messages})]

    def reset_step(self) -> None:
        return None

    def progress(self, call_id: str, text: str, *, live: bool) -> Any:
        return core.CustomEvent(name="progress", value={"toolCallId": call_id, "text": text})

    def output(self, value: Any) -> Any:
        return core.CustomEvent(name="output", value=value)

    def set_finish_reason(self, event: Any, reason: str) -> None:
        if isinstance(event, core.RunFinishedEvent):
            event.result = {"finishReason": reason}

    def decided(self, approval_id: str, call_id: str, ok: bool | None) -> list[Any]:
        return []

    async def paused(self, asks: dict[str, Approval]) -> AsyncIterator[Any]:
        interrupts = [
            core.Interrupt(
                id=id_,
                reason="tool_call",
                tool_call_id=ask.call_id,
                message=f"Approve {ask.tool}?",
                response_schema=DECISION_SCHEMA,
            )
            for id_, ask in asks.items()
        ]
        yield core.RunFinishedEvent(
            thread_id=self._events.thread_id,
            run_id=self._events.run_id,
            outcome=core.RunFinishedInterruptOutcome(interrupts=interrupts),
        )

    async def stopped(self) -> AsyncIterator[Any]:
        async for event in self.stream.on_cancelled(RunCancelled("The answer was stopped.")):
            yield event
        async for event in self.stream.after_stream():
            yield event


def _decision(entry: core.ResumeEntry) -> Decision:
    payload: Any = {"approved": False} if entry.status == "cancelled" else entry.payload
    match payload:
        case {"approved": bool(ok)}:
            args = payload.get("editedArgs") if ok else None
            return Decision(entry.interrupt_id, ok, payload.get("reason") or "", args)
        case _:
            raise UsageError("the payload of a resume entry needs a boolean 'approved'")
