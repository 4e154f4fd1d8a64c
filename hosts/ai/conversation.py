"""Rebuilds a conversation from its append-only event log, without I/O.

There are three kinds of event. An exchange is a question with its answer, as Pydantic AI messages.
A note hides a number of the first entries from the model. A cut removes the last messages. A change
of settings is stored as a cut that removes nothing.

Invariant: the model never gets a tool call without its result, whatever is cut or hidden.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from copy import copy
from dataclasses import replace
from datetime import datetime
from itertools import accumulate, zip_longest
from operator import attrgetter
from typing import Any, Final, NamedTuple

from pydantic_ai.messages import (
    BaseToolCallPart,
    BaseToolReturnPart,
    ModelMessage,
    ModelMessagesTypeAdapter,
    ModelRequest,
    ModelResponse,
    TextPart,
    ToolCallPart,
    ToolReturnPart,
    UserPromptPart,
)

from quorate.core.errors import UsageError
from quorate.hosts.ai import files
from quorate.hosts.ai.files import File
from quorate.hosts.ai.question_ids import by_question, digest, key_of, set_view
from quorate.hosts.ai.values import ChatMessage, Role

Event = dict[str, Any]
"""{"exchange": JSON} | {"note": text, "covers": entries, "summary": text} | {"cut": number}

An exchange with `"unfinished": True` is replaced by a later one that `contains` it."""
REJECTED: Final = "quorate.rejected"
"""Marks the ending of an exchange after a permanent error of the model. Its value is the error's
class, or True if an earlier release has written it."""
OMITTED: Final = "[An earlier question was not answered, and is omitted with its tools' results.]"
NOT_STARTED: Final = "This tool was not run: the answer ended first."
OUTCOMES: Final = {"success": "succeeded", "interrupted": "may have taken effect"}
SUMMARY_PREFIX: Final = "Our conversation so far, in short: "
CLIPPED_CHARS: Final = (100_000, 10_000, 1000, 100, 10)
NO_CUT: Final = 1 << 60
WHOLE: Final = -1
Line = tuple[Role, str]
Calls = frozenset[tuple[str | None, datetime, str]]
"""Identifies tool calls across replays. A call's ID alone does not: some models reuse IDs."""


class Entry(NamedTuple):
    """An exchange or a note."""

    event: Event
    lines: list[Line]
    chars: int
    """The number of characters that the entry adds to the model's context."""
    calls: Calls = frozenset()
    files: tuple[File, ...] = ()
    size_bytes: int = 0
    questions: tuple[tuple[int, str], ...] = ()
    """The index in `lines` and the ID of each question."""
    is_rejected: bool = False
    source: int = 0
    """The number of its event in the log, or 0 if it needs none."""
    kept_count: int = WHOLE
    """How many user and assistant messages of that event a cut has left."""

    def for_model(self) -> list[ModelMessage]:
        """Return the messages that the entry adds to the model's context."""
        messages = messages_of(self.event)
        if not self.is_rejected:
            return messages
        return omitted(messages) if started_results(messages) else []

    def contains(self, draft: Entry) -> bool:
        """Return whether this has all tool calls of a draft, or its question if it has no call."""
        return self.calls >= draft.calls if draft.calls else draft.questions[0] in self.questions


def count_lines(entries: Sequence[Entry]) -> int:
    return sum(len(entry.lines) for entry in entries)


def exchange(messages: Sequence[ModelMessage]) -> Event:
    """Return the event for a question and its answer.

    Instructions are settings and are not stored.
    """
    bare = [replace(m, instructions=None) if isinstance(m, ModelRequest) else m for m in messages]
    return {"exchange": ModelMessagesTypeAdapter.dump_json(bare).decode()}


def fitting(messages: Sequence[ModelMessage], bytes_max: int) -> Event:
    """Return the exchange, with its longest texts clipped if it is too large."""
    with suppress(ValueError):  # a result that cannot be serialized
        if len((event := exchange(messages))["exchange"].encode()) <= bytes_max:
            return event
    event = {}
    for chars in CLIPPED_CHARS:
        event = exchange(list(_clipped(messages, chars)))
        if len(event["exchange"].encode()) <= bytes_max:
            break
    return event


def clip(content: object, chars: int) -> str:
    """Return content as a text of about this length at most."""
    text = files.shown(content)
    return text if len(text) <= chars else f"{text[:chars]}... (clipped)"


def clip_call(call: ToolCallPart, chars: int) -> ToolCallPart:
    """Return a tool call whose arguments have about this length at most."""
    args = call.args_as_json_str()
    return replace(call, args={"args": clip(args, chars)}) if args[chars:] else call


def _clipped(messages: Sequence[ModelMessage], chars: int) -> Iterator[ModelMessage]:
    """Yield only the texts, the tool calls and their results, each of bounded length."""
    for message in messages:
        parts: list[Any] = []
        for part in message.parts:
            if files.has_items(part):
                items = [one if files.reference(one) else clip(one, chars) for one in part.content]
                parts.append(replace(part, content=[one for one in items if one]))
            elif isinstance(part, UserPromptPart | ToolReturnPart | TextPart):
                parts.append(replace(part, content=clip(part.content, chars)))
            elif isinstance(part, ToolCallPart):
                parts.append(clip_call(part, chars))
        if parts:
            yield replace(message, parts=parts)


def settings_event(settings: Mapping[str, Any]) -> Event:
    """Return the event that replaces the settings which `Chat.configure` has changed."""
    return {"cut": NO_CUT, "settings": settings}


def messages_of(event: Event) -> list[ModelMessage]:
    """Return the messages of an exchange, or none for another event."""
    return ModelMessagesTypeAdapter.validate_json(event.get("exchange", "[]"))


def started_results(messages: Sequence[ModelMessage]) -> list[BaseToolReturnPart[Any, Any]]:
    """Return the results of the calls that have started."""
    parts = files.all_parts(messages)
    return [p for p in parts if isinstance(p, BaseToolReturnPart) and p.content != NOT_STARTED]


def omitted(messages: Sequence[ModelMessage]) -> list[ModelMessage]:
    """Return the note that replaces an exchange. Any argument or result may have been refused."""
    calls = (
        f"{result.tool_name} ({OUTCOMES.get(result.outcome, result.outcome)})"
        for result in started_results(messages)
    )
    # The library may have merged a summary or a system prompt into the question's message.
    parts: list[Any] = [
        part
        for part in messages[0].parts
        if not isinstance(part, UserPromptPart) or is_summary(part)
    ]
    note = f"[Tools that were called for it: {', '.join(calls) or 'none'}.]"
    return [ModelRequest([*parts, UserPromptPart(OMITTED)]), _plain("assistant", note)]


def is_summary(part: UserPromptPart) -> bool:
    """Return whether a prompt is the summary that opens a context."""
    return isinstance(part.content, str) and part.content.startswith(SUMMARY_PREFIX)


def _calls(messages: Sequence[ModelMessage]) -> Calls:
    return frozenset(
        (message.run_id, message.timestamp, part.tool_call_id)
        for message in messages
        if isinstance(message, ModelResponse)
        for part in message.parts
        if isinstance(part, BaseToolCallPart)
    )


def replaces(event: Event, unfinished: Event) -> bool:
    """Return whether an exchange contains an unfinished one."""
    return entry_of(event, 0).contains(entry_of(unfinished, 0))


def _lines(messages: Sequence[ModelMessage]) -> Iterator[Line]:
    asked: dict[str, str] = {}
    for message in messages:
        if isinstance(message, ModelResponse) and message.text:
            yield "assistant", message.text
        for part in message.parts:
            if isinstance(part, UserPromptPart):
                yield "user", files.shown(part.content)
            elif isinstance(part, ToolCallPart):
                asked[part.tool_call_id] = part.args_as_json_str()
            elif isinstance(part, ToolReturnPart):
                args = asked.get(part.tool_call_id, "")
                # Structured output arrives as a tool call.
                if part.tool_name.startswith("final_result") and part.outcome != "interrupted":
                    yield "assistant", args
                else:
                    result = files.shown([part.model_response_str(), *part.files])
                    yield "tool", f"{part.tool_name}({args}) -> {result}"


def _questions(messages: Sequence[ModelMessage]) -> Iterator[tuple[int, str]]:
    index = 0
    for question_id, group in by_question(messages):
        yield index, question_id
        index += len(list(_lines(group)))


def entry_of(event: Any, place: int) -> Entry:
    """Convert an event into the entry at position `place`. Raises `UsageError`."""
    match event:
        case {"exchange": str(text)}:
            try:
                messages = messages_of(event)
                lines = list(_lines(messages))
            except ValueError as error:
                raise UsageError(f"an exchange cannot be read: {error!s:.300}") from error
            chars = sum(len(line) for _, line in lines)
            for part in files.all_parts(messages):
                if isinstance(part, UserPromptPart):
                    chars += files.chars_of(part.content) - len(files.shown(part.content))
            stored = files.references(messages)
            size_bytes = len(text.encode())
            calls = _calls(messages)
            questions = tuple(_questions(messages))
            entry = Entry({"exchange": text}, lines, chars, calls, stored, size_bytes, questions)
            mark = messages and (messages[-1].metadata or {}).get(REJECTED)
            entry = entry._replace(is_rejected=bool(mark))
            if isinstance(mark, str):  # open runs of earlier releases have counted the whole entry
                return entry._replace(chars=sum(len(line) for _, line in _lines(entry.for_model())))
            return entry
        case {"note": str(note), "covers": int(covers), "summary": str(summary)} if (
            0 <= covers <= place
        ):
            event = {"note": note, "covers": covers, "summary": summary}
            return Entry(event, [("note", note)], 0, size_bytes=len(f"{note}{summary}".encode()))
        case _:
            raise UsageError(
                f"{event!r:.100} is not a valid entry at this position: load what export() of a "
                "chat returned"
            )


class Conversation:
    """The entries of a conversation. `version` is the number of events that were applied."""

    def __init__(self) -> None:
        self.version = 0
        self.entries: list[Entry] = []
        self._unfinished: dict[int, Entry] = {}
        """The exchanges that `run.retry()` may still complete, by their position."""
        self.settings: Mapping[str, Any] = {}
        """What `Chat.configure` has changed."""
        self.forgotten = 0
        """The number of messages before the first entry, which were deleted."""
        self.stored: set[int] = set()
        """The numbers of the events that the log still has."""
        self.last_run = ""
        """The run of the last complete answer."""

    def restore(self, base: Mapping[str, Any], events: Mapping[int, Event]) -> Iterator[int]:
        """Fill an empty conversation from `base` and its events, yielding each entry's position."""
        self.version = base["version"]
        self.stored = set(events)
        self.settings = base["settings"]
        self.forgotten = base["forgotten"]
        for first, last, detail in base["kept"]:
            for number in range(first, last + 1):
                event = events[number] if number else exchange([])
                place = len(self.entries)
                if "note" in event:
                    event = {**event, "covers": detail}
                    detail = WHOLE
                entry = entry_of(event, place)._replace(source=number)
                if detail != WHOLE:
                    entry = _partial(entry, detail)
                elif "unfinished" in event:
                    self._unfinished[place] = entry
                self.entries.append(entry)
                yield place

    def base(self, forget: int) -> dict[str, Any]:
        """Describe this conversation, without its first `forget` entries, by event numbers.

        Each item of "kept" is [first, last, detail]. The detail is `covers` for a note, and
        `Entry.kept_count` for an exchange.
        """
        kept: list[list[int]] = []
        for entry in self.entries[forget:]:
            is_note = "note" in entry.event
            detail = max(0, entry.event["covers"] - forget) if is_note else entry.kept_count
            if kept and detail == WHOLE and kept[-1][1:] == [entry.source - 1, WHOLE]:
                kept[-1][1] = entry.source
            else:
                kept.append([entry.source, entry.source, detail])
        return {
            "version": self.version,
            "kept": kept,
            "forgotten": self.forgotten + count_lines(self.entries[:forget]),
            "settings": self.settings,
        }

    def has_garbage(self) -> bool:
        """Return whether the log has events that no entry needs."""
        return bool(self.stored - {entry.source for entry in self.entries})

    def copy(self) -> Conversation:
        other = copy(self)
        other.entries = list(self.entries)
        other.stored = set(self.stored)
        other._unfinished = dict(self._unfinished)
        return other

    def apply(self, event: Event) -> None:
        """Apply the next event. All changes go through this method."""
        if "settings" in event:
            self.settings = event["settings"]
        elif "cut" in event:
            self.forgotten = min(self.forgotten, event["cut"])
            self._cut(event["cut"] - self.forgotten)
        else:
            entry = entry_of(event, len(self.entries))._replace(source=self.version + 1)
            self._add(entry, unfinished="unfinished" in event)
        self.last_run = event.get("run", self.last_run)
        self.version += 1
        self.stored.add(self.version)

    def _add(self, entry: Entry, *, unfinished: bool) -> None:
        for place, earlier in list(self._unfinished.items()):
            if entry.contains(earlier):
                del self._unfinished[place]
                self.entries[place] = entry_of(exchange([]), place)  # notes count positions
        if unfinished:
            self._unfinished[len(self.entries)] = entry
        self.entries.append(entry)

    def has(self, draft: Event) -> bool:
        """Return whether a draft or its completed answer is already here."""
        new = entry_of(draft, 0)
        return any(
            one.event == new.event or (place not in self._unfinished and one.contains(new))
            for place, one in enumerate(self.entries)
        )

    def _cut(self, left: int) -> None:
        """Keep the first `left` messages.

        A partly cut exchange keeps only user and assistant text.
        """
        for place, entry in enumerate(self.entries):
            if left < len(entry.lines):
                del self.entries[place:]
                self._unfinished = {at: one for at, one in self._unfinished.items() if at < place}
                if kept_count := sum(role != "tool" for role, _ in entry.lines[:left]):
                    self.entries.append(_partial(entry, kept_count))
                return
            left -= len(entry.lines)

    def count_oldest(self, up_to: int | None) -> int:
        """Return how many entries start by message `up_to`, or in the first half of the bytes."""
        sizes = [sum(part.size_bytes for part in (one, *one.files)) for one in self.entries]
        most = sum(sizes) / 2
        if up_to is not None:
            sizes = [len(one.lines) for one in self.entries]
            most = up_to - self.forgotten
        return bisect_left([0, *accumulate(sizes)][:-1], most)

    def history(self) -> Iterator[ChatMessage]:
        lines = (line for entry in self.entries for line in entry.lines)
        return (ChatMessage(number, *line) for number, line in enumerate(lines, self.forgotten + 1))

    def find(self, question: int | str | None) -> tuple[int, str, int] | None:
        """Find a question by its number or key, or the last one.

        Returns:
            Its number, its ID and the position of its entry.
        """
        number = self.forgotten + 1 + count_lines(self.entries)
        for place, entry in reversed(list(enumerate(self.entries))):
            number -= len(entry.lines)
            for index, question_id in reversed(entry.questions):
                names = None, number + index, key_of(question_id), digest(question_id)
                if question_id and question in names:
                    return number + index, question_id, place
        return None

    def messages_for(self, question_id: str, place: int) -> Sequence[ModelMessage]:
        """Return a question that `find` has found, and its answer."""
        return dict(by_question(messages_of(self.entries[place].event)))[question_id]

    # --- the model's context ----------------------------------------------------------------------

    def window(self) -> tuple[int, str]:
        """Return the index of the context's first entry, and the summary of earlier ones."""
        note = next((one.event for one in reversed(self.entries) if "note" in one.event), None)
        return (0, "") if note is None else (note["covers"], note["summary"])

    def context(self) -> list[ModelMessage]:
        first, summary = self.window()
        opening = [_plain("user", SUMMARY_PREFIX + summary)] if summary else []
        kept = [message for entry in self.entries[first:] for message in entry.for_model()]
        return [*opening, *_with_results(kept)]

    def context_chars(self) -> int:
        first, summary = self.window()
        return len(summary) + sum(entry.chars for entry in self.entries[first:])

    def covers_for(self, size_max: int, size: Callable[[Entry], int] = attrgetter("chars")) -> int:
        """Return how many of the first entries to hide, so that the rest is at most this large."""
        first = self.window()[0]
        total = sum(map(size, self.entries[first:]))
        while first < len(self.entries) and total > size_max:
            total -= size(self.entries[first])
            first += 1
        return first

    def too_many(self, more_chars: int, chars_max: int) -> int:
        """Return how many of the first entries to drop from the context, or 0 if all fit.

        The context is reduced to half of `chars_max`, so that this is rarely needed.
        """
        fits = more_chars + self.context_chars() <= chars_max
        return 0 if fits else self.covers_for(chars_max // 2 - more_chars)

    def too_large(self, bytes_max: int) -> int:
        """Like `too_many`, for the stored size of the context."""
        size = attrgetter("size_bytes")
        fits = self.covers_for(bytes_max, size) == self.window()[0]
        return 0 if fits else self.covers_for(bytes_max // 2, size)

    def text_before(self, covers: int) -> str:
        """Return the text to summarise for the first `covers` entries."""
        first, summary = self.window()
        lines = (line for entry in self.entries[first:covers] for line in _lines(entry.for_model()))
        spoken = [f"{role}: {text}" for role, text in lines]
        return "\n".join([f"earlier: {summary}", *spoken] if summary else spoken)

    def note(self, covers: int, summary: str) -> Event:
        count = self.forgotten + count_lines(self.entries[:covers])
        how = f"as this summary: {summary}" if summary else "no more."
        text = f"The model gets messages 1 to {count} {how}"
        return {"note": text, "covers": covers, "summary": summary}


def _with_results(messages: Sequence[ModelMessage]) -> Iterator[ModelMessage]:
    """Add results where a loaded exchange ends in tool calls."""
    for message, following in zip_longest(messages, messages[1:]):
        yield message
        is_answered = following and any(hasattr(one, "tool_call_id") for one in following.parts)
        if isinstance(message, ModelResponse) and message.tool_calls and not is_answered:
            yield ModelRequest([_no_result(call, message.timestamp) for call in message.tool_calls])


def _no_result(call: ToolCallPart, timestamp: datetime) -> ToolReturnPart:
    text = "The conversation has no result of this call. It may or may not have run."
    return ToolReturnPart(
        call.tool_name, text, call.tool_call_id, timestamp=timestamp, outcome="interrupted"
    )


def _partial(entry: Entry, kept_count: int) -> Entry:
    """Return the first user and assistant messages of an entry, with their files."""
    prompts = (
        set_view(ModelRequest([part], metadata=message.metadata), None)
        for message in messages_of(entry.event)
        for part in message.parts
        if isinstance(part, UserPromptPart)
    )
    lines = [line for line in entry.lines if line[0] != "tool"][:kept_count]
    kept = [next(prompts) if role == "user" else _plain(role, text) for role, text in lines]
    partial = entry_of(exchange(kept), 0)
    return partial._replace(
        source=entry.source, kept_count=kept_count, is_rejected=entry.is_rejected
    )


def _plain(role: Role, text: str) -> ModelMessage:
    if role == "user":
        return ModelRequest([UserPromptPart(text)])
    return ModelResponse([TextPart(text)])
