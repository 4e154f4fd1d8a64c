"""The AG-UI protocol."""

import json
from collections.abc import AsyncIterator, Iterator, Sequence
from typing import Any, Final, cast

from ag_ui import core
from pydantic_ai import RunCancelled
from pydantic_ai.messages import ModelMessage
from pydantic_ai.ui.ag_ui import AGUIAdapter, AGUIEventStream

from quorate.core.errors import UsageError
from quorate.core.structures.type_guards import as_dict, as_list, is_list
from quorate.hosts.ai.values import Approval
from quorate.hosts.ai.web.protocol import (
    ChatPost,
    ContentField,
    Decision,
    Json,
    Protocol,
    as_json,
    check_count,
    content_of,
    events_in,
    newest_question,
    text_fields,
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
    needs_unique_calls = True

    def __init__(self, chat_id: str, answer_id: str, posted: ChatPost | None, version: int) -> None:
        self.answer_id = answer_id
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
        props = as_dict(body.get("forwardedProps"))
        shown = as_json(given.messages[: given.messages.index(question) + 1])
        return ChatPost(
            shown[-1],
            content_of(AGUIAdapter.load_messages([question]), AgUi.content_fields(shown[-1])),
            is_last=index == len(messages) - 1,
            decisions=[_decision(entry) for entry in given.resume or ()],
            action="regenerate" if props.get("regenerate") is True else "ask or edit",
            request_id=given.run_id,
            shown=shown,
            last_seen_id=str(props.get("lastSeenId") or ""),
            run_input=given,
        )

    @staticmethod
    def content_fields(message: Json) -> Iterator[ContentField]:
        parts = message.get("content", [])
        if not is_list(parts):
            yield from text_fields(message, "content")
        for part in as_list(parts):
            details = cast(Json, part["metadata"]) if type(part.get("metadata")) is dict else part
            if part["type"] == "text":
                yield from text_fields(part, "text")
            else:
                source = part.get("source", part)
                key = next((key for key in ("data", "url") if key in source), "value")
                yield ContentField(source, key, is_file=True, name=details.get("filename"))

    @staticmethod
    def dump(messages: Sequence[ModelMessage]) -> list[Json]:
        return as_json(AGUIAdapter.dump_messages(messages))

    @staticmethod
    def messages(frames: Sequence[str]) -> list[Json]:
        messages: dict[str, Json] = {}
        calls: dict[str, tuple[Json, list[Json]]] = {}  # with the results after their message
        results: dict[str, list[Json]] = {}
        for event in events_in(frames):
            id_ = event.get("messageId", "")
            call_id = event.get("toolCallId", "")
            match event["type"]:
                case "TEXT_MESSAGE_START" | "REASONING_MESSAGE_START":
                    messages.setdefault(id_, {"id": id_, "role": event["role"], "content": ""})
                case "TEXT_MESSAGE_CONTENT" | "REASONING_MESSAGE_CONTENT" if id_ in messages:
                    messages[id_]["content"] += event["delta"]
                case "ACTIVITY_SNAPSHOT":
                    activity = {key: event[key] for key in ("activityType", "content")}
                    messages[id_] = {"id": id_, "role": "activity", **activity}
                case "TOOL_CALL_START" if call_id in calls:
                    calls[call_id][0]["arguments"] = ""
                case "TOOL_CALL_START" if parent := messages.get(event.get("parentMessageId", "")):
                    function = {"name": event["toolCallName"], "arguments": ""}
                    call = {"id": call_id, "type": "function", "function": function}
                    parent.setdefault("toolCalls", []).append(call)
                    calls[call_id] = function, results.setdefault(parent["id"], [])
                case "TOOL_CALL_ARGS" if call_id in calls:
                    calls[call_id][0]["arguments"] += event["delta"]
                case "TOOL_CALL_RESULT" if call_id in calls:
                    result = {"toolCallId": call_id, "content": event["content"]}
                    messages[id_] = {"id": id_, "role": "tool", **result}
                    calls.pop(call_id)[1].append(messages[id_])
                case "REASONING_ENCRYPTED_VALUE" if message := messages.get(event["entityId"]):
                    message["encryptedValue"] = event["encryptedValue"]
                    if message["role"] == "tool":  # the value is the outcome of a failed call
                        message["error"] = message["content"]
                case _:
                    pass
        others = (message for message in messages.values() if message["role"] != "tool")
        return [message for other in others for message in (other, *results.get(other["id"], ()))]

    def snapshot(self, messages: list[Json], *, drops_thinking: bool) -> str:
        if drops_thinking and all(one["role"] != "reasoning" for one in messages):
            # A client keeps its own reasoning messages unless the snapshot has one.
            messages = [*messages, {"id": "taken-back", "role": "reasoning", "content": ""}]
        snapshot = core.MessagesSnapshotEvent.model_validate({"messages": messages})
        return self._events.encode_event(snapshot)

    def reset_step(self) -> None:
        return None

    def progress(self, call_id: str, text: str, *, live: bool) -> Any:
        return core.CustomEvent(name="progress", value={"toolCallId": call_id, "text": text})

    def output(self, value: Any) -> Any:
        return core.CustomEvent(name="output", value=value)

    def set_finish_reason(self, event: Any, reason: str) -> None:
        if isinstance(event, core.RunFinishedEvent):
            event.result = {"finishReason": reason}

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
