"""Connects a chat's answer with the answers of other chats that its tools start as child runs.

Invariant: the forwarded events depend only on the child's stored events. A step that is repeated
after a failover therefore emits the same events, and `StepOutput` stores each once.
"""

import asyncio
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from contextlib import suppress
from contextvars import ContextVar
from itertools import product
from typing import Annotated, Any, Final, NamedTuple

from pydantic import Field
from pydantic_ai import RunContext, RunUsage, Tool, ToolFailed

from quorate.core import errors
from quorate.core.calls.caller import unrecorded
from quorate.core.system.tasks import start_task
from quorate.core.values.typed.details import plain_value
from quorate.hosts.agents.activation.activation import Activation
from quorate.hosts.agents.messaging.proxy import without_start
from quorate.hosts.agents.model.durable import TakenBack, fitting_id
from quorate.hosts.ai.event_writer import DELTA_CHARS_MAX
from quorate.hosts.ai.events import (
    PAGE,
    ApprovalRequest,
    TextDelta,
    ToolCall,
    ToolProgress,
    ToolResult,
)
from quorate.hosts.ai.partial_answer import SPECIALIST_EFFECTS
from quorate.hosts.ai.public_errors import kind_of
from quorate.hosts.ai.stored_events import NO_RESULT, REDACTED, Stored, stored
from quorate.hosts.ai.tools import AGAIN, CALL_S
from quorate.hosts.ai.transcript import in_turn
from quorate.hosts.ai.values import Approval, Usage
from quorate.hosts.api.agent import Agent
from quorate.hosts.runs.call_scopes import StepScope, current_scope
from quorate.hosts.runs.child_links import Link, links_of
from quorate.hosts.runs.children import Children
from quorate.hosts.runs.output import EventChannel, StepOutput
from quorate.hosts.runs.replay.tasks import digest
from quorate.hosts.runs.rows import OVER, PIECES, RUNS, STEPS, RunRow, read_run, step_key
from quorate.hosts.runs.run import Run, erase
from quorate.hosts.runs.step_progress import emit
from quorate.hosts.runs.watch import answer_of, find_run

FAILURES: Final = (errors.AgentError, errors.AgentNotFound, errors.Cancelled, errors.LimitExceeded)
"""The errors of a specialist that the calling model gets as a failed tool call."""
BATCH_RUNS: Final = 100
GROWTH_RATIO: Final = 1.1
"""Text is forwarded when it has grown this much, because each event holds all of it."""
_shows_progress: ContextVar[bool] = ContextVar("quorate_ai_shows_progress", default=False)
"""Set by a `specialist`. Any other tool may be meant to hide what its child says."""


class Specialist(NamedTuple):
    """See `specialist`."""

    cls: type[Agent]
    name: str

    def proxy(self, caller: Agent) -> Any:
        """Return the caller's own instance, which its first message starts."""
        args = {key: value for key, value in caller.args.items() if not hasattr(self.cls, key)}
        args["when_unapproved"] = "wait"  # a parallel task is not a new message of the user
        name = fitting_id(f"{caller.name}/{self.name}")
        return caller.agents.get(self.cls, name, owner=caller.name, args=args)

    def bound(self, caller: Agent) -> Tool[Any]:
        """Return the tool for one chat."""

        async def ask(ctx: RunContext[Any], task: Annotated[str, Field(min_length=1)]) -> Any:
            _shows_progress.set(True)
            if isinstance(scope := current_scope(), StepScope):
                scope.release_host()
            deps = {} if ctx.deps is caller else {"deps": ctx.deps}
            try:
                return (await self.proxy(caller).say(task, **deps)).output
            except FAILURES as error:
                # The page shows this text, and the error's own may quote a provider or a secret.
                text = f"The specialist did not finish ({kind_of(error)})."
                for child in scope.started if isinstance(scope, StepScope) else [""]:
                    if not child or await _may_have_effects(self.proxy(caller), child):
                        text += SPECIALIST_EFFECTS
                raise ToolFailed(text) from error

        return Tool(ask, name=self.name, description=self.cls.__doc__)


def specialist(cls: type[Agent], name: str) -> Specialist:
    """Offer a chat as a tool, for use in `Chat.tools`.

    Each calling chat owns one instance. Its progress, approval requests and usage appear in the
    caller's answer. It stops with that answer, and is deleted with the caller.

    Args:
        cls: A subclass of `Chat`. Its docstring describes the tool to the caller's model.
        name: The name of the tool. The agent is named "CALLER/NAME".

    Returns:
        An item for `Chat.tools`.

    Raises:
        UsageError: `cls` is not a chat class, or the name is invalid.
    """
    if not hasattr(cls, "_quorate_companions"):
        raise errors.UsageError(f"specialist() takes a subclass of Chat, not {cls!r:.60}")
    if type(name) is not str or not re.fullmatch(r"[\w-]{1,64}", name, re.ASCII):
        raise errors.UsageError(
            f"invalid tool name {name!r:.80}: use 1 to 64 letters, digits, _ or -"
        )
    return Specialist(cls, name)


async def _may_have_effects(chat: Any, run: str) -> bool:
    """Return False if an ended answer of a specialist has certainly started no tool."""
    with suppress(errors.QuorateError):
        return await without_start(chat).options(retry=AGAIN, timeout=CALL_S).has_started_tools(run)
    return True


def _prefix(child: str) -> str:
    """Return what precedes a child's call IDs, because other models may use the same ones."""
    return f"{digest(child):015x}-"


class Delegation:
    """The child answers of one chat. `on_asked` runs as a turn when one asks for approval."""

    def __init__(self, activation: Activation, on_asked: Callable[[], Awaitable[None]]) -> None:
        self._activation = activation
        self._on_asked = on_asked
        self._group = activation.group
        self._runs = activation.host.services.all_runs
        self._agents = activation.host.services.agents
        self._name = activation.name
        self._children: Children | None = None
        """Those of the answer that last forwarded an approval request."""

    async def run_tool(
        self, channel: EventChannel | None, call_id: str, body: Callable[[], Awaitable[object]]
    ) -> object:
        """In a tool's step: return `await body()`, and forward its children's events meanwhile."""
        if channel is None or not isinstance(scope := current_scope(), StepScope):
            return await body()
        relays: dict[str, asyncio.Task[None]] = {}

        async def relay(child: str) -> None:
            output = StepOutput(channel, _prefix(child))
            async for event in _forwarded(self._runs.get(child), call_id):
                await output.emit(event)
                if event["kind"] == ApprovalRequest.kind:
                    self._children = scope.children
                    in_turn(self._activation, "check approval", self._on_asked)
                    await emit("")

        def follow(child: str) -> None:
            if child not in relays:
                relays[child] = start_task(asyncio.get_running_loop(), relay(child))

        scope.on_attached = follow
        try:
            result = await body()
            for child, task in relays.items():
                with suppress(errors.NotFound):
                    if self._runs.get(child).status in OVER:
                        await task
                        await channel.wait_kept()  # a recorded step forwards nothing on replay
            return result
        finally:
            for task in relays.values():
                task.cancel()

    def _answers(self, run: str) -> list[Link]:
        """Return the attached children of a run that have events, which only answers have."""
        machine = self._group.machine
        links = {link.child: link for _, link in links_of(machine, run) if not link.detached}
        return [links[id_] for id_ in links if any(machine.kv_rows(f"{id_}*!", PIECES))]

    def _answering(self, run: str) -> Iterator[tuple[str, Any]]:
        """Yield the run ID and the chat of each child answer that is in progress."""
        for link in self._answers(run):
            if self._runs.get(link.child).status not in OVER:
                yield link.child, self._agents.get(link.agent).options(retry=AGAIN, timeout=CALL_S)

    def add_usage(self, run: str, usage: RunUsage) -> None:
        """Add the usage of each complete child answer, which includes that of its children."""
        for link in self._answers(run):
            if (child := find_run(self._group, link.child)[1]).note:  # its result is a `Reply`
                reply = plain_value(answer_of(self._group, child))
                usage.incr(RunUsage(**Usage(*reply[1])._asdict()))

    async def harmless_steps(
        self, run: str, caller: Agent, tools: Iterable[Specialist]
    ) -> list[str]:
        """Stop the specialists of an answer, and return the steps of those that started no tool."""
        steps: list[str] = []
        for tool, (_, link) in product(tools, links_of(self._group.machine, run)):
            is_its_call = link.agent == tool.proxy(caller).name and f"/{tool.name}/" in link.step
            if is_its_call and self._group.machine.kv_get(step_key(run, link.step), STEPS) is None:
                child = self._runs.get(link.child)
                with suppress(errors.QuorateError):
                    await child.cancel()
                    with unrecorded():
                        await child
                if not await _may_have_effects(tool.proxy(caller), link.child):
                    steps.append(link.step)
        return steps

    async def delete_runs(self) -> None:
        """Cancel and delete all runs of the chat, and their child answers."""
        for status in ("open", ""):  # open runs together, or a waiting question would be answered
            while page := await self._runs.list(agent=self._name, status=status, limit=BATCH_RUNS):
                await asyncio.gather(*(self._delete(run, Run[Any].delete) for run in page))

    async def erase_runs(self, is_erased: Callable[[str, RunRow], bool]) -> None:
        """Delete the content of some ended runs of the chat, and of their child answers."""
        after = ""
        while page := await self._runs.list(agent=self._name, after=after, limit=BATCH_RUNS):
            rows = (self._group.machine.kv_get(run.id, RUNS) for run in page)
            after = page[-1].id
            ids = [row.key for row in rows if row and is_erased(row.key, read_run(row.value))]
            await asyncio.gather(*(self._delete(self._runs.get(id_), erase) for id_ in ids))

    async def _delete(self, run: Run[Any], remove: Callable[[Run[Any]], Awaitable[object]]) -> None:
        with suppress(errors.NotFound):
            await run.cancel()
        await asyncio.gather(run, return_exceptions=True)
        for link in self._answers(run.id):  # first, so that a repeated call still finds them
            await self._delete(self._runs.get(link.child), remove)
        await remove(run)

    async def waiting(self, run: str) -> list[Approval]:
        """Return the children's calls that wait for approval, as calls of the answer `run`."""
        return [
            Approval(_prefix(child) + call_id, tool, args, run)
            for child, chat in self._answering(run)
            for call_id, tool, args, asking_run in await chat.approvals()
            if asking_run == child
        ]

    async def decide(self, run: str, call_id: str, *decision: object) -> bool:
        """Pass a decision on, or return False if the call is not a child's. See `Chat.approve`."""
        for child, chat in self._answering(run):
            if call_id.startswith(_prefix(child)):
                await chat.approve(call_id.removeprefix(_prefix(child)), *decision)
                return True
        return False

    def deny_all(self, run: str, reason: str) -> None:
        """Deny the waiting calls in the background, so that no turn waits for a failover."""

        async def deny() -> bool:
            for ask in await self.waiting(run):
                with suppress(errors.NotFound):  # another decision has won
                    await self.decide(run, ask.call_id, False, reason)
            return True

        if self._children is not None:
            self._children.enqueue("deny approvals", deny)


async def _forwarded(child: Run[Any], call_id: str) -> AsyncIterator[Stored]:
    """Convert the events of a child into events of the answer whose call `call_id` started it."""
    is_shown = _shows_progress.get()
    text = ""
    sent_chars = 0
    lengths: list[int] = []  # of the text before each event, for retractions
    open_calls: dict[str, str] = {}
    with suppress(errors.QuorateError):  # the tool gets the child's error
        async for event in child.pieces(channel="events"):
            if isinstance(event, TakenBack):
                text = text[: lengths[-event.pieces]]
                del lengths[-event.pieces :]
                event = {"kind": ""}
            else:
                lengths.append(len(text))
            kind = event["kind"]  # what only the child's page gets is an empty text
            if kind == TextDelta.kind:
                text += event["text"]
            elif kind == ToolCall.kind and text and not text.endswith("\n"):
                text += "\n\n"
            is_due = kind != TextDelta.kind or len(text) >= sent_chars * GROWTH_RATIO
            if is_shown and is_due and len(text) != sent_chars:
                sent_chars = len(text)
                yield stored(ToolProgress(call_id, text[-DELTA_CHARS_MAX:]))
            id_ = _prefix(child.id) + event.get("call_id", "")
            if kind == ApprovalRequest.kind or (is_shown and kind == ToolCall.kind):
                open_calls[id_] = event["tool"]
            if id_ in open_calls and (is_shown or kind != ToolProgress.kind):
                if kind == ToolResult.kind:
                    del open_calls[id_]
                    if not is_shown:
                        event |= {"content": REDACTED, PAGE: {}}
                yield {**event, "call_id": id_}
    for id_, tool in open_calls.items():
        yield stored(ToolResult(id_, tool, NO_RESULT, "failed"))
