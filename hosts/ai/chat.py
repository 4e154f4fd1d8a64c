"""A conversation with a model, as an agent.

Each answer is a run. It joins the queue, waits for the answers before it, sends the conversation to
the model, and appends one event to the log. An answer that ends early leaves only its draft. The
next operation that extends the log moves the draft there first.
"""

import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import replace
from functools import cached_property, partial
from itertools import count
from typing import TYPE_CHECKING, Any, ClassVar, Final, Self

import pydantic_ai
from pydantic_ai import DeferredToolRequests, DeferredToolResults
from pydantic_ai.messages import ModelMessage, ModelRequest, UserContent, UserPromptPart
from pydantic_ai.models import Model
from pydantic_ai.usage import RunUsage, UsageLimits

from quorate.consistency.guarantees.levels import PlainLevel
from quorate.core.calls.retry import OutcomeTracker, Retry
from quorate.core.errors import (
    LimitExceeded,
    NotFound,
    Overloaded,
    QuorateError,
    Refused,
    StartFailed,
    UsageError,
)
from quorate.core.structures.type_guards import is_int
from quorate.core.values import typed
from quorate.core.values.typed.serialize import with_lists
from quorate.hosts.agents.model.durable import DurableOptions, durable, fitting_id, request_id
from quorate.hosts.agents.model.hooks import options, shared
from quorate.hosts.agents.model.turn import current_turn
from quorate.hosts.agents.state.internal_api import size_after_turn
from quorate.hosts.ai import durable_backend, files, partial_answer
from quorate.hosts.ai.answer_view import ending_event, output_events, view_of, with_view
from quorate.hosts.ai.approval_gate import AskFirst
from quorate.hosts.ai.approvals import OVERTAKEN, Approvals
from quorate.hosts.ai.context_trimming import Shortener
from quorate.hosts.ai.conversation import (
    NO_CUT,
    WHOLE,
    Conversation,
    Entry,
    Event,
    count_lines,
    exchange,
    fitting,
    messages_of,
    settings_event,
)
from quorate.hosts.ai.delegation import Delegation, Specialist
from quorate.hosts.ai.event_writer import Reporter, has_redacting_hooks
from quorate.hosts.ai.export import exported, imported, pages
from quorate.hosts.ai.page_messages import PageMessages
from quorate.hosts.ai.partial_answer import (
    FAILED,
    STOPPED,
    Draft,
    has_failed_specialist,
    has_unknown_outcome,
)
from quorate.hosts.ai.question_ids import RETRIED, digest, key_of, prompt_in, with_run
from quorate.hosts.ai.reply_decoding import reply_reader
from quorate.hosts.ai.settings import NAMES, Settings, agent_of, model_of, settings_of
from quorate.hosts.ai.state_quota import Room
from quorate.hosts.ai.stored_events import Stored, for_page
from quorate.hosts.ai.tools import AGAIN, CALL_S
from quorate.hosts.ai.transcript import DRAFT, LOG, PATIENT, Transcript, in_turn
from quorate.hosts.ai.values import Answer, Approval, ChatMessage, Question, Reply, Usage
from quorate.hosts.api.agent import Agent, AgentServices
from quorate.hosts.runs.output import EventChannel
from quorate.hosts.runs.result_metadata import with_note
from quorate.hosts.runs.rows import OVER, RUNS, RunRow
from quorate.hosts.runs.run_purger import purge_runs_on_death
from quorate.hosts.runs.steps import StepCall, Steps, current_run, own_step, patched, step
from quorate.hosts.user_code.value_validation import encoded

LINE: Final = "chat.questions"
QUESTIONS_MAX: Final = 100
STOP_WAIT_S: Final = 2.0
LONG_CONTEXT_MESSAGES: Final = 200
"""Pydantic AI walks a context many times, which above this size would hold up the event loop."""
SHOWN_CHARS: Final = 1000
NO_RUN: Final = "chat.room"
"""Stands among the runs that an answer waits for, if room must be made first."""
log = logging.getLogger("quorate.ai")
_replaced_key: ContextVar[str | None] = ContextVar("quorate_ai_replaced_key", default=None)
"""Passes the question to replace through a subclass's `say`, which may lack `replaces`."""


def _this_run() -> Steps:
    run = current_run.get()
    if run is None:
        raise UsageError(
            "call say() through the chat's proxy, or from one of the chat's durable methods"
        )
    return run


def _number(name: str, value: object) -> int:
    if not is_int(value, 0, NO_CUT - 1):
        raise UsageError(f"{name} must be a non-negative integer, not {value!r:.60}")
    return value


class Chat(Agent):
    """An agent that holds a durable conversation with a language model.

    Each answer is a run, so it resumes on another host after a crash. Questions are answered in
    order. Set the options as attributes of a subclass, or in `args` when you start the chat; `args`
    take precedence. Call the methods through a proxy.

    Attributes:
        model: A Pydantic AI model, or a name such as "anthropic:claude-sonnet-5-5" or "test".
        instructions: The system prompt.
        model_settings: Pydantic AI model settings, such as `max_tokens`.
        approve_within_s: Seconds after which a tool call that was not approved is denied.
        when_unapproved: What a new question does while a tool call waits for approval: "wait" for
            the decision, or "deny" the call.
        context_chars_max: The maximum number of characters of the conversation that the model gets.
        when_long: What happens beyond that length: "summarise" or "cut" the oldest messages, or
            "refuse" the question.

    Example:
        ```python
        import asyncio

        import quorate
        from quorate.ai import Chat


        class Support(Chat):
            model = "test"
            instructions = "Answer briefly."


        async def main() -> None:
            async with quorate.Cluster.local(1) as cluster:
                chat = await cluster.hosts["a"].agents.start(Support, "chat:1")
                async for token in chat.say("Hello"):
                    print(token, end="")


        asyncio.run(main())
        ```
    """

    model: ClassVar[str | Model] = ""
    instructions: ClassVar[str] = ""
    tools: ClassVar[Sequence[Any]] = ()
    """Functions, Pydantic AI tools, toolsets and capabilities, results of `tools_of` and
    `specialist`, or "agent.method".
    """
    output: ClassVar[Any] = str
    """The type or JSON schema of a reply's output."""
    model_settings: ClassVar[Mapping[str, Any] | None] = None
    ask_first: ClassVar[Sequence[str]] = ()
    """The names of tools that wait for `approve`."""
    approve_within_s: ClassVar[float] = 86_400.0
    when_unapproved: ClassVar[str] = "wait"
    context_chars_max: ClassVar[int] = 300_000
    when_long: ClassVar[str] = "summarise"
    requests_max: ClassVar[int] = 50
    """The maximum number of model requests for one answer."""
    budget: ClassVar[str | Mapping[str, Any] | None] = None
    """A rate limit on tokens: its name, or a dictionary of the arguments of `host.limit`."""
    retry: ClassVar[Retry | int | Mapping[str, Any]] = durable_backend.TRIES
    """The policy for model requests: a `Retry`, a dictionary of its arguments, or the attempts."""
    deps_type: ClassVar[Any] = None
    """The type as which tools get the `deps` of a question. By default they get plain values."""

    _quorate_answers: ClassVar[tuple[str, ...]] = ("say", "regenerate", "replace_question")
    """Any exception fails these runs, because a suspended one would hold up later questions."""
    _quorate_companions: ClassVar[Sequence[Specialist]] = ()
    """A host that registers this class also registers the `cls` of each."""
    _args_advice = "change the settings of a chat with configure()"
    kind = "quorate.ai:Chat"
    consistency: ClassVar[PlainLevel | None] = "strong"
    """The default level of writes to `self.state`."""

    def __init_subclass__(cls) -> None:
        super().__init_subclass__()
        cls.kind = vars(cls).get("kind", "")
        tools = cls.tools if isinstance(cls.tools, list | tuple) else ()
        cls._quorate_companions = [tool for tool in tools if isinstance(tool, Specialist)]

    async def on_start(self) -> None:
        """Validate the chat's options, so that a mistake is reported when the chat starts."""
        settings_of(self)

    @property
    def _services(self) -> AgentServices:
        return self._activation.host.services

    @cached_property
    def _transcript(self) -> Transcript:
        return Transcript(self._activation, self._pending_runs)

    @cached_property
    def _room(self) -> Room:
        return Room(self._activation, self._transcript)

    @cached_property
    def _page_messages(self) -> PageMessages:
        return PageMessages(self._activation)

    # --- settings ---------------------------------------------------------------------------------

    @options(timeout=CALL_S)
    async def configure(self, *, reset: Sequence[str] = (), **settings: Any) -> dict[str, Any]:
        """Change settings, and keep the conversation. An answer that has begun keeps the old ones.

        Args:
            reset: The names of settings that return to their values from `args` or the class.
            **settings: The new values, in the form that `args` takes.

        Returns:
            All settings that this method has changed so far.

        Raises:
            UsageError: A setting is unknown or invalid, or the model or a tool cannot be used.
            LimitExceeded: The settings and `args` together exceed 64 KiB.
        """
        if isinstance(reset, str) or not all(name in NAMES for name in reset):
            raise UsageError(f"reset= must be a list of names of settings, not {reset!r:.60}")
        before = (await self._transcript.read()).settings
        changed = {name: one for name, one in before.items() if name not in reset} | settings
        if changed != before:
            replace(self._activation.spec, args={**self.args, **changed}).encoded()  # for `fork`
            new = settings_of(self, changed)
            agent = await agent_of(self, self._services, new, ())
            gate = AskFirst(self.name, new.ask_first, self._approved)
            gate.check_early(new.tools, agent.toolsets)
            await self._append(settings_event(changed))
        return changed

    async def _latest_settings(self) -> Settings:
        return settings_of(self, (await self._transcript.read()).settings)

    @shared
    async def unused_args(self, args: dict[str, Any]) -> list[str]:
        """Compare `args` with what this chat uses.

        Args:
            args: The values that a caller would start the chat with.

        Returns:
            The keys whose values the chat was neither started nor configured with.

        Raises:
            Unavailable: The chat cannot be reached.
        """
        args = with_lists(args)
        started = with_lists({name: getattr(self, name) for name in NAMES} | dict(self.args))
        unused = [key for key in args if key not in started or started[key] != args[key]]
        changed = with_lists((await self._transcript.read()).settings)
        return [key for key in unused if key not in changed or changed[key] != args[key]]

    # --- an answer --------------------------------------------------------------------------------

    if TYPE_CHECKING:  # the signatures that callers of the proxy see

        def say(
            self,
            text: str | Sequence[UserContent],
            *,
            deps: Any = None,
            replaces: int | str | None = None,
        ) -> Answer: ...
        def regenerate(self, question: int | str | None = None, *, deps: Any = None) -> Answer: ...
        async def fork(self, name: str) -> Self: ...

    else:

        @DurableOptions(own_ids=True, reader_of=reply_reader)
        @options(timeout=CALL_S)
        @durable
        async def say(self, text: Any, *, deps: Any = None, replaces: Any = None) -> Reply:
            """Ask a question.

            Args:
                text: The user's message: a string, or a list of strings and Pydantic AI's content
                    types, such as `BinaryContent` and `ImageUrl`.
                deps: A serializable value that tools get as `ctx.deps`, in place of the chat.
                replaces: To edit a question, its number in `history`. It is removed with all that
                    follows, and open answers are stopped.

            Returns:
                The answer. Iterate over it with `async for` to stream its tokens, or await it for
                the `Reply`.

            Raises:
                UsageError: The text is empty, or the model or a tool cannot be used.
                LimitExceeded: The question alone exceeds a limit, the chat's state is full, or the
                    context is full and `when_long` is "refuse".
                WrongType: `deps` does not fit `deps_type`.
                Overloaded: 100 questions are already pending.
                NotFound: `replaces` is not a question of the conversation.
            """
            prompt = files.prompt_of(text)
            key = _replaced_key.get() if replaces is None else await self._stop_from(replaces)
            _replaced_key.set(None)
            return await self._answer(prompt, deps, key)

        @DurableOptions(own_ids=True, reader_of=reply_reader)
        @options(timeout=CALL_S)
        @durable
        async def regenerate(self, question: Any = None, *, deps: Any = None) -> Reply:
            """Ask a question again, and replace its answer and all that follows.

            Args:
                question: The question's number in `history`. Defaults to the last question.
                deps: As for `say`. The earlier answer's value is not reused.

            Returns:
                The new answer, as from `say`. The model may call its tools again.

            Raises:
                NotFound: The conversation has no such question.
            """
            return await self.replace_question(question, None, deps=deps)

        @DurableOptions(own_ids=True, gives_agent=True)
        @durable
        async def fork(self, name: str) -> str:
            """Start a new chat with the same options, owners and conversation.

            Args:
                name: The agent name of the new chat.

            Returns:
                A proxy for the new chat.

            Raises:
                NameTaken: An agent with that name exists.
            """
            return await self._fork(name)

    async def _answer(self, prompt: files.Prompt, deps: object, replaces: str | None) -> Reply:
        """Answer a question in its turn, and keep it in the conversation however that ends."""
        run = _this_run()
        question = ModelRequest([UserPromptPart(prompt)])
        if deps is not None and self.deps_type is not None:
            deps = typed.read(deps, self.deps_type, "deps=")
        parts = files.parts_of([question])
        chars = files.chars_of(prompt)
        files_bytes = sum(map(len, parts.values()))

        page_message = await self._page_messages.get(run.id) if run.events() else None

        def event_of(messages: list[ModelMessage]) -> Event:
            messages = files.detached(messages, parts)
            messages = with_run(messages, run.id, bool(run.retries), page_message)
            return fitting(messages, self._room.exchange_bytes_max)

        async def run_tool(call_id: str, body: Callable[[], Awaitable[object]]) -> object:
            return await self._delegation.run_tool(run.events(), call_id, body)

        draft = Draft(partial(self._transcript.save_draft, run.id), event_of, run_tool)
        try:
            conversation = await self._wait_in_line(files.shown(prompt), chars, files_bytes)
            if replaces:
                version = await own_step(
                    "replace", self._remove_from, replaces, run.id, retry=PATIENT
                )
                replaces = None
                conversation = await self._transcript.read(version)
            if parts:
                await own_step("files", self._store_parts, parts, retry=PATIENT)
            return await self._ask_model(prompt, deps, conversation, draft)
        except BaseException as error:
            # A question that is too large would make the later ones fail too.
            has_failed = isinstance(error, Exception) and not isinstance(error, LimitExceeded)
            is_kept = (has_failed and not replaces) or run.is_cancelled()
            if is_kept and (channel := run.events()):  # not a dry run
                deltas = (event["text"] for event in channel.items() if event["kind"] == "text")
                text = "".join(deltas)
                mark = STOPPED if run.is_cancelled() else FAILED
                # A stop can still arrive, so the run's status does not tell a page the mark.
                ending = for_page("mark", description=mark)
                channel.add_once(f"mark/{run.retries}/{mark}", encoded(ending, "an event"))

                def closed(stored: Event | None, cause: BaseException = error) -> Event:
                    event = draft.closed(question, text, mark, cause, stored)
                    return self._with_view(event, channel, ending_event(mark))

                async def close() -> None:
                    if parts and not await self._room.missing_bytes(files_bytes):
                        await self._store_parts(parts)  # it may have been stopped in the queue
                    await self._transcript.close_draft(run.id, closed, replaces)

                if problem := await in_turn(self._activation, "close draft", close):
                    log.warning("chat %r did not store an ended answer: %r", self.name, problem)
                if run.is_cancelled():
                    await self._note_harmless_specialists(run.id)
            raise

    async def _note_harmless_specialists(self, run: str) -> None:
        """Correct the draft for specialists that were stopped before they had started a tool."""

        async def correct() -> None:
            if (draft := await self.state.get(DRAFT)) and draft[0] == run:
                event = partial_answer.with_calls_not_run(steps, draft[1])
                await self.state.put(DRAFT, [run, event], consistency="strong")

        if steps := await self._delegation.harmless_steps(run, self, self._quorate_companions):
            await in_turn(self._activation, "correct draft", correct)

    async def _ask_model(
        self, prompt: files.Prompt, deps: object, conversation: Conversation, draft: Draft
    ) -> Reply:
        chars = files.chars_of(prompt)
        event_of = draft.event_of
        usage = RunUsage()
        settings = settings_of(self, conversation.settings)
        if (body := _this_run()).retries:
            # The model may be why it failed. Other settings would change the recorded steps.
            latest = await self._latest_settings()
            settings = replace(settings, model=latest.model, model_settings=latest.model_settings)
        shortener = Shortener(self.name, settings, await model_of(settings, self.agents))
        exchanges = [entry.event.get("exchange", "") for entry in conversation.entries]
        reporter = Reporter(settings.tools, exchanges)
        gate = AskFirst(self.name, settings.ask_first, partial(self._approved, settings, reporter))
        agent = await agent_of(
            self, self._services, settings, (reporter, draft, gate, shortener, files.FileNames())
        )
        context = await self._context(conversation, chars, settings, shortener)
        if len(context) > LONG_CONTEXT_MESSAGES:
            body.yield_often()
        result = await durable_backend.DurableAgent(
            agent,
            settings.retry,
            stream=True,
            budget=settings.budget,
            gate=gate,
            observer=draft,
            listener=reporter.listen,
        ).run(
            prompt,
            message_history=context,
            deps=self if deps is None else deps,
            usage=usage,
            usage_limits=UsageLimits(request_limit=settings.requests_max),
        )
        if shortener.note is not None:
            await own_step("shortened", self._append, shortener.note, retry=PATIENT)
        reporter.on_answered(result.response)
        event = event_of(result.new_messages())
        if channel := body.events():
            event = self._with_view(event, channel, *output_events(result.output))
        await own_step("keep", self._keep, body.id, event, retry=PATIENT)
        usage.incr(shortener.usage)
        if body.events():  # a dry run has no host
            self._delegation.add_usage(body.id, usage)
        reply = Reply(result.output, Usage(usage.input_tokens, usage.output_tokens))
        reason = result.response.finish_reason
        # A call of the output tool is the normal end of structured output.
        return with_note(reply, "stop" if reason in (None, "tool_call") else reason)

    def _with_view(self, event: Event, channel: EventChannel, *last: Stored) -> Event:
        """Add what a page has been shown to an exchange."""
        view = [*view_of(channel.items()), *last]
        has_hooks = has_redacting_hooks(self.tools)  # settings and `args` hold only plain values
        return with_view(event, view, self._room.exchange_bytes_max, has_hooks=has_hooks)

    async def _wait_in_line(self, text: str, chars: int, files_bytes: int) -> Conversation:
        """Wait for the earlier answers and for room, and return the conversation at that time."""
        ahead, version = await own_step(
            "line up", self._line_up, _this_run().id, text[:SHOWN_CHARS], chars, files_bytes
        )
        if ahead:
            # It only waits for other runs, so it must not keep the chat on a host that stops.
            wait = StepCall(
                lambda: self._version_behind(ahead, files_bytes), retry=AGAIN, is_internal=True
            )
            version = await _this_run().step("wait", wait)
        return await self._transcript.read(version)

    async def _context(
        self, conversation: Conversation, chars: int, settings: Settings, shortener: Shortener
    ) -> list[ModelMessage]:
        """Return the earlier messages for the model, shortened if they exceed the chat's limits."""
        covers = conversation.too_many(chars, settings.context_chars_max)
        if settings.when_long != "refuse":
            # The context must stay in the state, whatever is deleted to make room.
            by_size = conversation.too_large(self._room.context_bytes_max)
            covers = by_size if by_size > covers and patched("context size") else covers
        shortener.follow(conversation)
        if covers:
            limit = f"{settings.context_chars_max} characters (context_chars_max)"
            note = await shortener.shorten(covers, limit)
            conversation = await self._transcript.read(
                await own_step("shorten", self._append, note, retry=PATIENT)
            )
            shortener.follow(conversation)
        context = conversation.context()
        return files.attached(context, await self._transcript.parts(context))

    async def _store_parts(self, parts: Mapping[str, bytes]) -> None:
        await self._transcript.store_parts(parts)

    async def _check_fits(self, chars: int, files_bytes: int) -> None:
        settings = await self._latest_settings()
        if chars > settings.context_chars_max:
            raise LimitExceeded(
                f"the question has {chars} characters, but the limit is "
                f"{settings.context_chars_max} (context_chars_max)"
            )
        if files_bytes > (bytes_max := self._room.usable_bytes):
            raise LimitExceeded(
                f"the files of the question have {files_bytes} bytes, but chat {self.name!r} can "
                f"store {bytes_max} (state_bytes_max)"
            )

    async def _line_up(
        self, run: str, text: str, chars: int, files_bytes: int
    ) -> tuple[list[str], int]:
        if not self.keep_state:
            group = self._activation.group
            await PATIENT.call(purge_runs_on_death, group, self._activation.record)
        await self._check_fits(chars, files_bytes)
        line = await self._line()
        if len(line) >= QUESTIONS_MAX:
            raise Overloaded(f"chat {self.name!r}: {QUESTIONS_MAX} questions are already pending")
        await self.state.put(LINE, [*line, Question(run, text)], consistency="strong")
        await self._deny_if_overtaken()
        ahead = [one.run for one in line if one.run != run]
        if await self._room.missing_bytes(files_bytes):
            # An answer that was stored may still be replayed, until its run has ended.
            last = (await self._transcript.read()).last_run
            is_alone = not ahead and not (last and self._is_open(last))
            if is_alone and not await self._room.free():  # a full state has no room for this turn
                await self._room.refuse_if_full(files_bytes)
            return [*ahead, NO_RUN], 0
        return ahead, await self._transcript.settle()

    async def _wait_ended(self, run: str) -> None:
        try:
            await self._services.all_runs.get(run)
        except QuorateError:
            if self._is_open(run):
                raise

    async def _version_behind(self, runs: list[str], files_bytes: int) -> int:
        for run in filter(None, [(await self._transcript.read()).last_run, *runs]):
            await self._wait_ended(run)
        await self._transcript.settle_from_step()
        more = True

        async def free() -> None:
            nonlocal more
            more = bool(await self._room.missing_bytes(files_bytes)) and await self._room.free()
            if not more:
                await self._room.refuse_if_full(files_bytes)

        while more:  # each turn deletes something
            if error := await in_turn(self._activation, "make room", free):
                raise error
        return (await self._transcript.read()).version

    async def _keep(self, run: str, event: Event) -> None:
        line = [one for one in await self._line() if one.run != run]
        await self.state.put(LINE, line, consistency="strong")
        await self._transcript.clear_draft(event)
        await self._append({**event, "run": run})

    def _is_open(self, run: str) -> bool:
        with suppress(NotFound):
            return self._services.all_runs.get(run).status not in OVER
        return False

    @shared
    async def pending(self) -> list[Question]:
        """List the unanswered questions.

        Returns:
            The question that is being answered, followed by those that are waiting.

        Raises:
            Unavailable: The chat cannot be reached.
        """
        if await self._line():  # the caller may have seen a run end before this host did
            await PATIENT.call(self._activation.group.read_point, "linearizable", None)
        return await self._line()

    @shared
    async def read_page_version(self) -> str:
        """Summarise what a page shows, for `ChatApp`, without reading the conversation.

        Returns:
            A value that changes with the messages, the open questions and the waiting approvals.

        Raises:
            Unavailable: The chat cannot be reached.
        """
        events = await self.state.events(LOG, consistency="strong").version(level="linearizable")
        machine = self._activation.group.machine
        # An answer that ended early stays in the stored queue, and a retry changes its run's row.
        rows = [machine.kv_get(run, RUNS) for run, *_ in await self.state.get(LINE, default=[])]
        runs = [row.key if self._is_open(row.key) else row.mod_revision for row in rows if row]
        return digest(self._activation.life, events, runs, await self.approvals())

    async def _line(self) -> list[Question]:
        line = [Question(*one) for one in await self.state.get(LINE, default=[])]
        return [one for one in line if self._is_open(one.run)]

    async def _pending_runs(self) -> list[str]:
        return [one.run for one in await self.pending()]

    @shared
    async def interrupt(self) -> None:
        """Cancel the answers to all pending questions.

        Raises:
            Unavailable: The chat cannot be reached, or a cancellation was not confirmed.
        """
        for at, one in enumerate(reversed(await self._line())):
            with OutcomeTracker(may_be_applied=at > 0):
                await self._services.all_runs.get(one.run).cancel()

    async def can_continue(self, run: str) -> bool:
        """Check an answer before `run.retry()`, which uses the answer's original context.

        Args:
            run: The ID of the answer's run.

        Returns:
            Whether its tool calls still end the conversation, or it has been continued already.

        Raises:
            Refused: The outcome of a tool call is unknown, so a retry could repeat its effect.
        """
        pending = await self._pending_runs()
        draft = await self.state.get(DRAFT)
        if run in pending or run == (await self._transcript.read()).last_run:
            return True
        if draft is None or draft[0] != run:  # a question, cut, load or fork moves it to the log
            return False
        if has_unknown_outcome(draft[1]):
            raise Refused("an unfinished tool call may have taken effect: send a new message")
        return not pending and bool(partial_answer.started_calls(draft[1]))

    @shared
    async def has_started_tools(self, run: str) -> bool:
        """Check an answer for the chat whose specialist this is.

        Args:
            run: The ID of the answer's run.

        Returns:
            False if the answer has ended, and the conversation shows that it started no tool.

        Raises:
            Unavailable: The chat cannot be reached.
        """
        conversation = await self._transcript.visible()
        if (position := conversation.find(key_of(run))) is None:
            return True
        return bool(partial_answer.started_calls(conversation.entries[position[2]].event))

    # --- replacing a question ---------------------------------------------------------------------

    def _find(self, conversation: Conversation, question: int | str | None) -> tuple[int, str, int]:
        if position := conversation.find(question):
            return position
        raise NotFound(f"chat {self.name!r} has no question {question!r:.60}: see history()")

    @durable
    async def replace_question(
        self, question: int | str | None, text: Any, deps: Any = None
    ) -> Any:
        """Edit or regenerate through `say`, which a subclass may have overridden, for `ChatApp`.

        Args:
            question: The question's number or key, or None for the last one.
            text: Its new text, or None to ask it again.
            deps: As for `say`.

        Returns:
            The result of `say`.

        Raises:
            NotFound: The conversation has no such question.
        """
        key = await self._stop_from(question)
        if text is None:
            messages = messages_of(await own_step("question", self._question, key, retry=PATIENT))
            (message,) = files.attached(messages, await self._transcript.parts(messages))
            text = (prompt := prompt_in(message)) and prompt.content
        _replaced_key.set(key)
        return await (self.say(text) if deps is None else self.say(text, deps=deps))

    async def _stop_from(self, question: int | str | None) -> str:
        """Stop the answers to a question and to the later ones, and return the question's key."""

        async def stop() -> tuple[str, list[str]]:
            runs = pending = await self._pending_runs()
            if matches := [at for at, run in enumerate(runs) if question in (None, key_of(run))]:
                question_id = runs[matches[-1]]
                runs = runs[matches[-1] :]
            else:
                _, question_id, _ = self._find(await self._transcript.visible(), question)
            for run in reversed(runs):
                await self._services.all_runs.get(run).cancel()
                await self._wait_ended(run)
            key = question if isinstance(question, str) else key_of(question_id)
            return key, pending[: len(pending) - len(runs)]

        key, ahead = await own_step("stop", stop, retry=PATIENT)
        # A question that was stopped in the queue appears only after the answers ahead of it.
        for number, run in enumerate(ahead):
            wait = StepCall(partial(Chat._wait_ended, self, run), retry=AGAIN, is_internal=True)
            await _this_run().step(f"ahead/{number}", wait)
        return key

    async def _question(self, key: str) -> Event:
        conversation = await self._transcript.visible()
        return exchange(conversation.messages_for(*self._find(conversation, key)[1:])[:1])

    async def _remove_from(self, key: str, run: str) -> int:
        """Remove a question and all that follows, except calls whose effect nobody knows."""
        conversation = await self._transcript.read()
        number, _, place = self._find(conversation, key)
        version = await self._append({"cut": number - 1})
        machine = self._activation.group.machine

        def started(id_: str) -> int:
            return record.create_revision if (record := machine.kv_get(id_, RUNS)) else 0

        for offset, entry in enumerate(conversation.entries[place:]):
            if offset and any(started(id_) > started(run) for _, id_ in entry.questions):
                version = await self._append(entry.event)  # it has overtaken the replacement
            elif has_unknown_outcome(entry.event) or has_failed_specialist(entry.event):
                version = await self._append(partial_answer.only_calls(entry.event))
        return version

    @shared
    async def find_question(
        self, key: str | None, text: str
    ) -> tuple[str, bool, bool, bool] | None:
        """Look up a browser's message, for `ChatApp`.

        Args:
            key: The key of the question, which `say` and `regenerate` take in place of a number.
                None means the last question that has been answered.
            text: The text that the browser shows.

        Returns:
            The ID of the answer's run, whether the question has this text, whether it is the last
            question, and whether the run was retried. None if there is no such question.

        Raises:
            Unavailable: The chat cannot be reached.
        """
        line = await self.pending()
        conversation = await self._transcript.visible()
        for run, start in reversed(line):
            if key_of(run) == key:
                return run, start == text[:SHOWN_CHARS], run == line[-1].run, False
        if (position := conversation.find(key)) is None:
            return None
        message = conversation.messages_for(*position[1:])[0]
        stored = files.shown((prompt := prompt_in(message)) and prompt.content)
        is_last = not line and position == conversation.find(None)
        is_retried = (message.metadata or {}).get(RETRIED, False)
        return position[1], text in (stored, stored[:SHOWN_CHARS]), is_last, is_retried

    async def keep_page_message(self, run: str, message: str) -> None:
        """Store the ID and the metadata of a browser's message before it is asked, for `ChatApp`.

        Args:
            run: The ID that the answer's run will have.
            message: The message as JSON, without its text and files.

        Raises:
            LimitExceeded: The chat's state is full.
        """
        await self._page_messages.put(run, message)

    @shared
    async def read_page_question(self, run: str) -> tuple[Any, Any]:
        """Read all of an unanswered question, for `ChatApp`.

        Args:
            run: The ID of the answer's run.

        Returns:
            The question as `say` got it, and the browser's message. Each is None if unknown.

        Raises:
            Unavailable: The chat cannot be reached.
        """
        return self._page_messages.question_of(run), await self._page_messages.get(run)

    # --- tool approvals ---------------------------------------------------------------------------

    @cached_property
    def _approvals(self) -> Approvals:
        return Approvals(self._activation)

    @cached_property
    def _delegation(self) -> Delegation:
        return Delegation(self._activation, self._deny_if_overtaken)

    async def _approved(
        self,
        settings: Settings,
        reporter: Reporter,
        ctx: pydantic_ai.RunContext[Any],
        requests: DeferredToolRequests,
    ) -> DeferredToolResults:
        within_s = settings.approve_within_s
        return await self._approvals.wait(ctx, requests, within_s, self._set_asking, reporter)

    async def _set_asking(self, asks: Sequence[Approval]) -> None:
        await self._approvals.store(asks)
        await self._deny_if_overtaken()

    async def _deny_if_overtaken(self) -> None:
        if len(line := await self._line()) > 1:
            settings = await self._latest_settings()
            if settings.when_unapproved == "deny":
                await self._approvals.overtake()
                self._delegation.deny_all(line[0].run, OVERTAKEN["reason"])

    @shared
    async def approvals(self) -> list[Approval]:
        """List the tool calls that wait for approval, including those of specialists.

        When an answer starts to wait, it streams an empty token and `ApprovalRequest` events.

        Returns:
            The calls, each with the `call_id` to pass to `approve`.

        Raises:
            Unavailable: The chat cannot be reached.
        """
        line = await self._line()
        delegated = await self._delegation.waiting(line[0].run) if line else []
        return await self._approvals.waiting() + delegated

    async def approve(
        self, call_id: str, ok: bool = True, reason: str = "", args: dict[str, Any] | None = None
    ) -> None:
        """Approve or deny a waiting tool call. The first decision on a call wins.

        Args:
            call_id: The ID of the call, from `approvals`.
            ok: True runs the tool. False tells the model that the call was denied.
            reason: Why, in at most 10,000 characters. The model sees the reason for a denial.
            args: Arguments that replace all of the model's, in the call and in the conversation.

        Raises:
            NotFound: No call with this ID is waiting, for example because another decision won.
            UsageError: An argument is invalid, or `args` do not fit the tool. The call still waits.
        """
        line = await self._line()
        if not (line and await self._delegation.decide(line[0].run, call_id, ok, reason, args)):
            await self._approvals.decide(call_id, ok, reason, args)

    # --- the conversation -------------------------------------------------------------------------

    async def _append(self, event: Event) -> int:
        return await self._transcript.append(event)

    @shared
    async def history(
        self, *, after: int = 0, limit: int | None = None, newest: bool = False
    ) -> list[ChatMessage]:
        """Return the messages of the conversation.

        Args:
            after: Start after this message number. Messages are numbered from 1.
            limit: The maximum number of messages. By default there is no limit.
            newest: Whether to return the last `limit` messages instead of the first.

        Returns:
            The messages, oldest first.

        Raises:
            UsageError: `after` or `limit` is not a non-negative integer.
            LimitExceeded: The messages exceed the 32 MiB of a result. Read them in pages.
        """
        after = _number("after", after)
        history = (await self._transcript.visible()).history()
        messages = [message for message in history if message.number > after]
        size = len(messages) if limit is None else min(len(messages), _number("limit", limit))
        return messages[len(messages) - size :] if newest else messages[:size]

    async def cut(self, after: int) -> None:
        """Delete the end of the conversation, also from the runs of its answers.

        Args:
            after: The number of the last message to keep. 0 removes all messages.

        Raises:
            Refused: The chat is answering a question.
            UsageError: `after` is not a non-negative integer.
        """
        await self._delete_messages({"cut": _number("after", after)}, lambda _: 0)

    async def delete_oldest(self, up_to: int | None = None) -> int:
        """Delete the start of the conversation with its files, also from the runs of its answers.

        The other messages keep their numbers.

        Args:
            up_to: The number of the last message to delete, together with the rest of its exchange.
                Defaults to the middle of the conversation, by size.

        Returns:
            The number of messages that were deleted.

        Raises:
            Refused: The chat is answering a question.
            UsageError: `up_to` is not a non-negative integer.
        """
        up_to = up_to if up_to is None else _number("up_to", up_to)
        return await self._delete_messages({"cut": NO_CUT}, lambda kept: kept.count_oldest(up_to))

    async def _delete_messages(self, cut: Event, oldest: Callable[[Conversation], int]) -> int:
        """Apply a cut, and delete the `oldest` entries. Return how many messages those had."""
        await self._check_quiet()
        before = await self._transcript.visible()
        (after := before.copy()).apply(cut)
        count = oldest(after)
        may_replay = bool(before.last_run) and self._is_open(before.last_run)
        if count and may_replay:
            raise Refused(f"chat {self.name!r} is answering: wait for run {before.last_run!r}")
        await self._erase_runs(before.entries, after.entries[count:])
        await self._transcript.settle()
        if await self._append(cut) != after.version or may_replay:
            return 0
        await self._room.compact(after, count)
        return count_lines(after.entries[:count])

    async def _erase_runs(self, before: list[Entry], after: list[Entry]) -> None:
        """Empty the runs of all answers but those that the conversation still has in full."""
        kept = {run for one in after if one.kept_count == WHOLE for _, run in one.questions}
        asked = {run for one in before for _, run in one.questions}

        def is_erased(run: str, row: RunRow) -> bool:
            is_answer = run in asked or row.method in self._quorate_answers
            return is_answer and run not in kept and row.is_over

        await self._delegation.erase_runs(is_erased)

    @shared
    async def export(self) -> AsyncIterator[dict[str, Any]]:
        """Export the conversation.

        Yields:
            Each entry as a JSON-compatible value that `load` accepts.

        Raises:
            Unavailable: The chat cannot be reached.
        """
        async for event in exported(self._transcript, await self._transcript.visible()):
            yield event

    async def load(self, entries: list[dict[str, Any]]) -> None:
        """Append exported entries to the conversation.

        Args:
            entries: Entries from `export`.

        Raises:
            Refused: The chat is answering a question.
            UsageError: An entry is invalid.
            LimitExceeded: The chat's state is full.
        """
        await self._check_quiet()
        place = len((await self._transcript.visible()).entries)
        await self._transcript.settle()
        for one in entries:
            event, parts = imported(one, place)
            await self._store_parts(parts)
            if event is not None:
                await self._append(event)
                place += 1
        if await size_after_turn(self.state) >= self._room.bytes_max:
            raise self._room.full_error()

    @shared  # a cancelled answer needs turns to end
    @options(timeout=CALL_S, on_cancel="finish")
    async def delete(self) -> None:
        """Delete the chat with its conversation, files, state, runs and specialists.

        Open answers are cancelled first. If a subclass has its own `delete`, call `delete_chat`.

        Raises:
            Unavailable: The deletion was interrupted. Repeat the call to finish it.
            UsageError: A turn or a run of the chat calls the method directly.
        """
        if (turn := current_turn.get()) is None or not turn.shared:
            raise UsageError("call delete() through a proxy, or as self.me.tell.delete_chat()")
        group = self._activation.group
        runs = self._services.all_runs
        is_erased = False

        async def erase() -> None:  # unless a new question has come
            nonlocal is_erased
            is_erased = not (await runs.list(agent=self.name, limit=1) or await self._room.erase())

        record = self._activation.record._replace(host=self.caller.host if self.caller else "")
        try:
            with OutcomeTracker(may_be_applied=True):
                while not is_erased:  # each round deletes something
                    await self._delegation.delete_runs()
                    if error := await in_turn(self._activation, "delete", erase):
                        raise error
                for tool in self._quorate_companions:
                    with suppress(StartFailed):  # its options are invalid
                        await tool.proxy(self).delete_chat()
                await self.agents.stop(self.name, "deleted")
        finally:  # the stop cancels this turn, which would fail the call
            if group.machine.agent(self.name) is None:
                # The caller's host must know, or its next question would not start a new chat.
                remote = self.agents._service.remote  # pyright: ignore[reportPrivateUsage]
                await remote.wait_gone(record, group.clock.monotonic() + STOP_WAIT_S)
                turn.message.end(True, None)

    delete_chat = delete

    async def _check_quiet(self) -> None:
        if await self._pending_runs():
            raise Refused(f"chat {self.name!r} is answering: wait for it, or interrupt() it")

    async def _fork(self, name: str) -> str:
        def once() -> dict[str, Any]:
            return {"request_id": fitting_id(request_id.get()), "retry": AGAIN, "timeout": CALL_S}

        async def start() -> int:
            record = self._activation.group.machine.agent(self.name)
            kin = [one.partition(":") for one in (record.owners if record else ())]
            owners = [int(who) if kind == "lease" else who for kind, _, who in kin]
            args = {**self.args, **(await self._transcript.read()).settings}
            await self.agents.start(type(self), name, args=args, owner=owners or None, **once())
            return await self._transcript.settle_from_step()

        async def copy(page: list[Event]) -> None:
            await self.agents.get(name).options(**once()).load(page)

        version = await step("start", start, undo=lambda _: self.agents.stop(name))
        numbers = count()
        async for page in pages(exported(self._transcript, await self._transcript.read(version))):
            await own_step(f"copy/{next(numbers)}", copy, page)
        return name
