"""The typed events of a chat's answer, and the reader that decodes them.

They are stored as JSON objects in the run's "events" channel; `event_writer.py` writes them. `End`
is not stored. It comes from the run itself, so it exists however the answer ended.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress
from dataclasses import dataclass, fields
from typing import TYPE_CHECKING, Any, ClassVar, Final, Self, cast, get_args

from pydantic_core import from_json

from quorate.core.calls.caller import unrecorded
from quorate.core.errors import QuorateError, UsageError
from quorate.core.structures.type_guards import is_int
from quorate.hosts.agents.model.durable import TakenBack
from quorate.hosts.ai.values import Reply, Usage
from quorate.hosts.runs.result_metadata import note_of, with_note
from quorate.hosts.runs.rows import OVER
from quorate.hosts.runs.run import Run

if TYPE_CHECKING:
    from quorate.hosts.runs.pieces import RunPieces

END_S: Final = 10.0
"""How long a reader that got an error waits to learn whether it is the run's own."""
PAGE: Final = "page"
"""The field of a stored event that only `ChatApp` reads: see `stored_events.py`."""


@dataclass(frozen=True)
class TextDelta:
    """More `text` of the answer. Deltas with the same `part` form one block."""

    kind: ClassVar[str] = "text"
    part: str
    text: str


@dataclass(frozen=True)
class ThinkingDelta:
    """More `text` of the model's reasoning. Deltas with the same `part` form one block."""

    kind: ClassVar[str] = "thinking"
    part: str
    text: str


@dataclass(frozen=True)
class ToolCall:
    """The model has called `tool`. If `truncated`, `args` holds only the start of their JSON."""

    kind: ClassVar[str] = "tool_call"
    call_id: str
    tool: str
    args: dict[str, Any]
    truncated: bool = False


@dataclass(frozen=True)
class ToolProgress:
    """The `text` that a `specialist` has written for a call so far, or its last 16K characters."""

    kind: ClassVar[str] = "tool_progress"
    call_id: str
    text: str


@dataclass(frozen=True)
class ToolResult:
    """The result of a call, after all hooks. If `truncated`, `content` is the start of its text.

    `outcome` is Pydantic AI's: "success", "failed", "denied", "retried" and so on.
    """

    kind: ClassVar[str] = "tool_result"
    call_id: str
    tool: str
    content: Any
    outcome: str = "success"
    truncated: bool = False


@dataclass(frozen=True)
class ApprovalRequest:
    """A call waits for `Chat.approve`. If `truncated`, get its `args` from `Chat.approvals`."""

    kind: ClassVar[str] = "approval_request"
    call_id: str
    tool: str
    args: dict[str, Any]
    truncated: bool = False


@dataclass(frozen=True)
class ApprovalDecision:
    """A call was approved or denied. `args` are the edited arguments, or None."""

    kind: ClassVar[str] = "approval_decision"
    call_id: str
    ok: bool
    reason: str = ""
    args: dict[str, Any] | None = None
    truncated: bool = False


@dataclass(frozen=True)
class PartialOutput:
    """More structured output: `delta` is the new JSON text, and `text` is all of it so far.

    A new `part` starts again, for example because the output before it was invalid.
    """

    kind: ClassVar[str] = "partial_output"
    part: str
    delta: str
    text: str

    @property
    def output(self) -> Any:
        """The JSON value so far, not yet validated; None if it cannot be parsed."""
        try:
            return from_json(self.text, allow_partial="trailing-strings")
        except ValueError:
            return None


@dataclass(frozen=True)
class Retraction:
    """A model request was repeated: discard the last `events` events that you still hold."""

    kind: ClassVar[str] = "retraction"
    events: int


@dataclass(frozen=True)
class End:
    """The answer has ended with a `reply`, or with an `error` if it failed or was cancelled."""

    kind: ClassVar[str] = "end"
    reply: Reply | None
    error: QuorateError | None = None


ChatEvent = (
    TextDelta
    | ThinkingDelta
    | ToolCall
    | ToolProgress
    | ToolResult
    | ApprovalRequest
    | ApprovalDecision
    | PartialOutput
    | Retraction
    | End
)
"""An event of an answer. See `events_of`."""
_KINDS: Final[dict[str, Any]] = {one.kind: one for one in get_args(ChatEvent)}


class ChatEvents(AsyncIterator[ChatEvent]):
    """What `events_of` returns.

    Attributes:
        cursor: The number of events read, without `End`. Pass it as `after` to resume.
    """

    def __init__(self, run: Run[Any], after: int) -> None:
        self.cursor = after
        self._run = run
        # From the start, because partial output is stored as deltas.
        self._pieces: RunPieces = run.pieces(channel="events")
        self._output = ("", "")
        """The part and the text of the last partial output."""
        self._count = 0
        self._was_read: list[bool] = []
        """For each stored event that still stands, whether it has a typed form."""
        self._ended = False

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> ChatEvent:
        while not self._ended:
            try:
                piece = await anext(self._pieces)
            except (StopAsyncIteration, QuorateError) as error:
                with unrecorded():  # a body may read the events of an answer, which has ended
                    end = await self._end(error)
                self._ended = True
                return end
            if (event := self._decoded(piece)) is not None:
                self._count += 1
                if self._count > self.cursor:
                    self.cursor = self._count
                    return event
        raise StopAsyncIteration

    def _decoded(self, piece: Any) -> ChatEvent | None:
        """Return None for a kind that a later release added, and for what only a page gets."""
        if isinstance(piece, TakenBack):
            self._output = ("", "")
            count = sum(self._was_read[-piece.pieces :])
            del self._was_read[-piece.pieces :]
            return Retraction(count) if count else None
        kind = None if "kind" in piece.get(PAGE, ()) else _KINDS.get(piece["kind"])
        self._was_read.append(kind is not None)
        if kind is PartialOutput:
            before = self._output[1] if self._output[0] == piece["part"] else ""
            self._output = piece["part"], before + piece["delta"]
            return PartialOutput(piece["part"], piece["delta"], self._output[1])
        return kind and kind(**{one.name: piece[one.name] for one in fields(kind)})

    async def _end(self, why: Exception) -> End:
        """Return how the answer ended. Raises `why` if it is the reader that failed."""
        try:
            async with asyncio.timeout(END_S if isinstance(why, QuorateError) else None):
                reply = await self._run
        except (QuorateError, TimeoutError) as error:
            with suppress(QuorateError):  # a client has a status only if the error is the run's
                if (
                    isinstance(error, QuorateError)
                    and self._run.status in OVER
                    and str(error) == str(why)
                ):
                    return End(None, error)
            raise (why if isinstance(why, QuorateError) else error) from None
        if isinstance(why, QuorateError):
            raise why
        reason = note_of(reply) or self._run.describe().get("answer_note", "")
        return End(with_note(Reply(reply[0], Usage(*reply[1])), reason))


class StoredEvents(ChatEvents):
    """Yields each event in its stored form, or as a `TakenBack`, and then `End`."""

    def _decoded(self, piece: Any) -> Any:
        return piece


def events_of(run: Run[Any], *, after: int = 0) -> ChatEvents:
    """Stream the typed events of an answer, on any host or client, during or after the answer.

    Args:
        run: The answer's run, from `runs.start(chat.say(...))` or `runs.get(id)`.
        after: The `cursor` of an earlier read, to resume it.

    Returns:
        An async iterator of events. The last is always `End`, also if the answer failed. The
        iterator raises `NotFound` if the run does not exist.

    Raises:
        UsageError: `run` is not a run, or `after` is not a non-negative integer.
    """
    if not isinstance(cast(object, run), Run):
        raise UsageError(
            f"events_of() takes a run, not {run!r:.60}: use `await host.runs.start(chat.say(...))`"
        )
    if not is_int(after):
        raise UsageError(f"after= must be a cursor (a non-negative integer), not {after!r:.60}")
    return ChatEvents(run, after)
