"""The UI message stream of Vercel's AI SDK."""

from collections.abc import AsyncIterator, Iterator, Sequence
from typing import Any, Final, Literal, cast

from pydantic_ai.messages import ModelMessage
from pydantic_ai.ui.vercel_ai import VercelAIAdapter, VercelAIEventStream
from pydantic_ai.ui.vercel_ai import response_types as chunks
from pydantic_ai.ui.vercel_ai.request_types import FileUIPart, TextUIPart, UIMessage

from quorate.core.errors import UsageError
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
    field_of,
    newest_question,
    text_fields,
)

TOOL_STATES: Final = {
    "tool-input-available": "input-available",
    "tool-approval-request": "approval-requested",
    "tool-approval-response": "approval-responded",
    "tool-output-available": "output-available",
    "tool-output-error": "output-error",
    "tool-output-denied": "output-denied",
}
"""The state in which each chunk leaves a tool's part."""
TOOL_FIELDS: Final = ("input", "output", "errorText", "providerExecuted")


class ResetStepChunk(chunks.BaseChunk):
    """Discards the parts of the current step. AI SDK 7 has it, and Pydantic AI does not."""

    type: Literal["reset-step"] = "reset-step"


class ApprovalResponseChunk(chunks.BaseChunk):
    """Marks an approval request as answered. AI SDK 7 has it, and Pydantic AI does not."""

    type: Literal["tool-approval-response"] = "tool-approval-response"
    approval_id: str
    approved: bool
    reason: str | None = None


class Vercel(Protocol):
    chat_id_field = "id"
    id_fields = ("id",)

    def __init__(self, chat_id: str, answer_id: str, posted: ChatPost | None, version: int) -> None:
        self._version = version
        self.answer_id = answer_id
        self.stream = VercelAIEventStream[Any, Any](
            sdk_version=cast(Any, version), server_message_id=answer_id
        )

    @staticmethod
    def parse(body: Any) -> ChatPost:
        messages, index = newest_question(body)
        parts = field_of(messages[index], "parts", list)
        check_count(len(parts), "parts in its question")
        id_ = field_of(messages[index], "id", str)
        question = UIMessage(id=id_, role="user", parts=list(_question_parts(parts)))
        trigger = body.get("trigger", "submit-message")
        if trigger not in ("submit-message", "regenerate-message"):
            raise UsageError("the 'trigger' must be 'submit-message' or 'regenerate-message'")
        target = str(body.get("messageId") or "")
        submit = "edit" if target == id_ else "ask"
        return ChatPost(
            messages[index],
            content_of(
                VercelAIAdapter.load_messages([question]), Vercel.content_fields(messages[index])
            ),
            is_last=index == len(messages) - 1,
            decisions=[one for message in messages[index + 1 :] for one in _decisions(message)],
            action="regenerate" if trigger == "regenerate-message" else submit,
            answer_id="" if target == id_ else target,
            names_target=bool(target),
            last_seen_id=str(body.get("lastSeenId") or ""),
        )

    @staticmethod
    def content_fields(message: Json) -> Iterator[ContentField]:
        for part in message.get("parts", ()):
            if part["type"] == "file":
                yield ContentField(part, "url", is_file=True, name=part.get("filename"))
            elif part["type"] == "text":
                yield from text_fields(part, "text")

    @staticmethod
    def dump(messages: Sequence[ModelMessage]) -> list[Json]:
        dumped = as_json(VercelAIAdapter.dump_messages(messages, sdk_version=6))
        for part in dumped[-1]["parts"]:
            if name := part.get("providerMetadata", {}).get("pydantic_ai", {}).get("identifier"):
                part["filename"] = name
        return dumped

    @staticmethod
    def messages(frames: Sequence[str]) -> list[Json]:
        parts: list[Json] = []
        message: Json = {"role": "assistant", "parts": parts}
        known: dict[tuple[str, str], Json] = {}  # the parts that later chunks change
        for chunk in events_in(frames):
            kind = chunk["type"]
            family, _, stage = kind.partition("-")
            if kind == "start":
                message["id"] = chunk["messageId"]
            elif kind == "message-metadata":
                message["metadata"] = chunk["messageMetadata"]
            elif kind == "start-step":
                parts.append({"type": "step-start"})
                known = {key: part for key, part in known.items() if key[0] != "tool"}
            elif family in ("text", "reasoning"):
                if stage == "start":
                    parts.append({"type": family, "text": "", "state": "done"})
                    parts[-1].update({"id": chunk["id"]} if family == "reasoning" else {})
                    known[family, chunk["id"]] = parts[-1]
                part = known[family, chunk["id"]]
                part["text"] += chunk.get("delta", "")
                part.update({key: chunk[key] for key in ("providerMetadata",) if key in chunk})
            elif family == "tool":
                _apply_to_tool(chunk, parts, known)
            elif family == "data" and (kind, chunk.get("id")) in known:
                known[kind, chunk["id"]]["data"] = chunk["data"]
            elif family in ("data", "source", "file") and not chunk.get("transient"):
                parts.append(chunk)
                known.update({(kind, chunk["id"]): chunk} if "id" in chunk else {})
        return [message]

    def frame(self, event: Any) -> str:
        frame = self.stream.encode_event(event)
        for name in ("output", "data"):  # the adapter omits a null, which the SDK then refuses
            if getattr(event, name, "") is None:
                frame = frame.replace("{", f'{{"{name}":null,', 1)
        return frame

    def metadata(self, value: Json) -> list[Any]:
        return [chunks.MessageMetadataChunk(message_metadata=value)]

    def reset_step(self) -> list[Any]:
        if self._version >= 7:
            return [ResetStepChunk()]
        marker = chunks.DataChunk(type="data-taken-back", data=True)
        return [marker, chunks.FinishStepChunk(), chunks.StartStepChunk()]

    def progress(self, call_id: str, text: str, *, live: bool) -> Any:
        # The SDK sends no decision while an output of the step is missing or preliminary.
        return chunks.ToolOutputAvailableChunk(tool_call_id=call_id, output=text, preliminary=live)

    def output(self, value: Any) -> Any:
        return chunks.DataChunk(type="data-output", id="output", data=value)

    def set_finish_reason(self, event: Any, reason: str) -> None:
        if isinstance(event, chunks.FinishChunk):
            event.finish_reason = cast(Any, reason.replace("_", "-"))

    def decided(
        self, approval_id: str, call_id: str, ok: bool | None, reason: str = ""
    ) -> list[Any]:
        # The SDK sends no decision while a call of the step seems to be running.
        request = chunks.ToolApprovalRequestChunk(approval_id=approval_id, tool_call_id=call_id)
        if ok is None:
            return [request]
        reply = ApprovalResponseChunk(approval_id=approval_id, approved=ok, reason=reason or None)
        return [request, reply] if self._version >= 7 else []

    async def paused(self, asks: dict[str, Approval]) -> AsyncIterator[Any]:
        for id_, ask in asks.items():
            yield chunks.ToolApprovalRequestChunk(approval_id=id_, tool_call_id=ask.call_id)
        async for chunk in self.stream.after_stream():
            yield chunk

    async def stopped(self) -> AsyncIterator[Any]:
        yield chunks.AbortChunk(reason="The answer was stopped.")
        yield chunks.DoneChunk()


def _apply_to_tool(chunk: Json, parts: list[Json], known: dict[tuple[str, str], Json]) -> None:
    kind = chunk["type"]
    key = ("tool", chunk.get("toolCallId") or chunk["approvalId"])
    if key not in known:
        parts.append({"type": f"tool-{chunk['toolName']}", "toolCallId": key[1]})
        known[key] = parts[-1]
    part = known[key]
    if kind == "tool-approval-request":
        known["tool", chunk["approvalId"]] = part
    elif kind == "tool-approval-response":
        decision = {name: chunk[name] for name in ("approved", "reason") if name in chunk}
        part["approval"] = {"id": key[1], **decision}
    elif kind == "tool-input-available":
        for name in TOOL_FIELDS:
            part.pop(name, None)
    part["state"] = TOOL_STATES.get(kind, "input-streaming")
    part.update({name: chunk[name] for name in TOOL_FIELDS if name in chunk})


def _question_parts(parts: list[Any]) -> Iterator[TextUIPart | FileUIPart]:
    """Read parts by their type. Pydantic would try every type, and copy a part for each error."""
    for part in parts:
        if (kind := field_of(part, "type", str)) == "text":
            yield TextUIPart(text=field_of(part, "text", str))
        elif kind == "file":
            url = field_of(part, "url", str)
            if "%" in url:  # decoding an escape takes 200 bytes of memory
                raise UsageError("an attachment must be sent inline, as base64 without escapes")
            yield FileUIPart(url=url, media_type=part.get("mediaType", part.get("media_type")))
        elif not kind.startswith("data-"):
            raise UsageError(f"a question takes text and files, not a part of type {kind!r:.60}")


def _decisions(message: Any) -> Iterator[Decision]:
    for part in field_of(message, "parts", list):
        match part:
            case {
                "state": "approval-responded",
                "approval": {"id": str(id_), "approved": bool(ok)},
            }:
                yield Decision(id_, ok, part["approval"].get("reason") or "")
            case {"state": "approval-responded"}:
                raise UsageError("an approval needs a string 'id' and a boolean 'approved'")
            case _:
                pass
