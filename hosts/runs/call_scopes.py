"""Names the child runs, jobs and messages of a body or a step, so that each takes effect once.

A body's call is named after its task and its position in that task, and is recorded as a step. A
replay whose tasks have other IDs finds the name again from the call's recorded path or content.
An attempt of a step may take another path than the last one, so there a call is identified by its
content.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from contextvars import ContextVar
from hashlib import blake2b
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol, cast

from quorate.core.calls.background_calls import until_answered
from quorate.core.errors import QuorateError, UsageError
from quorate.core.machine.large_values import size_of
from quorate.core.values.codec import without_details
from quorate.core.values.typed.details import plain_value
from quorate.hosts.agents.model.argument_digests import CallContent, differ, digests_in
from quorate.hosts.agents.model.durable import fitting_id, is_proxy_method
from quorate.hosts.agents.model.turn import Turn, current_turn
from quorate.hosts.runs.call_matcher import CallMatcher
from quorate.hosts.runs.child_links import Link, link_of, recipient_of
from quorate.hosts.runs.children import Child, Children, Tell, WaitingStep
from quorate.hosts.runs.concurrency_keys import holder_awaits
from quorate.hosts.runs.old_runs import made_call_without_row
from quorate.hosts.runs.replay.interface import Outcome
from quorate.hosts.runs.replay.tasks import BlockedOn, digest
from quorate.hosts.runs.rows import LINK, RunRow, StepRow
from quorate.hosts.runs.step_gate import step_owner
from quorate.hosts.runs.steps import StepCall, current_run, step_variable

if TYPE_CHECKING:
    from quorate.core.group.idempotency import WriteKeywords
    from quorate.hosts.agents.activation.crashes import Guard
    from quorate.hosts.runs.output import StepOutput
    from quorate.hosts.runs.replay.history import History
    from quorate.hosts.runs.replay.sequencer import Sequencer

Put = Callable[["WriteKeywords"], Awaitable[object]]
Work = Callable[["StepScope"], Awaitable[Any]]


class RunningStep(WaitingStep, Protocol):
    """The part of `step_runner.RunningStep` that a scope uses."""

    name: str
    call: StepCall
    failures: int
    delayed_by: str
    doubt: str
    guard: Guard | None
    scope: StepScope | None
    wanted: bool
    may_finish: bool
    is_read: bool

    def interrupt(self) -> None: ...


class Body(Protocol):
    """The part of `replay.body.Body` that a scope uses."""

    id: str
    history: History
    sequencer: Sequencer

    async def step(self, name: str, call: StepCall, /) -> Any: ...
    def start_task(self, work: Coroutine[Any, Any, Any], /) -> asyncio.Task[Any]: ...
    def is_recorded(self, name: str, /) -> bool: ...
    def on_other_arguments(self, name: str, number: int | None, /) -> None: ...
    def check_call(self, name: str, function: Any, /, *args: Any, **kwargs: Any) -> None: ...


class StepContext(NamedTuple):
    """One attempt of a step."""

    children: Children
    job: RunningStep
    output: StepOutput
    turn: Turn | None
    """Its turn, if the step is a method of the agent."""


current_step: Final = cast("ContextVar[StepContext | None]", step_variable)
"""Set while an attempt of a step runs."""

_HINT: Final = "Use quorate.patched() to add, remove or reorder calls"


def content_of(
    recipient: str,
    options: list[object],
    *values: bytes,
    given: tuple[Sequence[Any], Mapping[str, Any]] | None = None,
) -> str:
    """Return the `Link.content` of a call with these options and encoded arguments.

    `given` has the arguments before they were encoded. A `CallContent` as the only option has its
    own.
    """
    hashes = [blake2b(without_details(value)).hexdigest() for value in values]
    text = f"{recipient} {digest(f'{options} {hashes}'):015x}"
    if given is not None:
        return CallContent.of(text, (*options, *given[0]), given[1])
    return options[0].renamed(text) if options and isinstance(options[0], CallContent) else text


def current_scope() -> StepScope | BodyScope | None:
    """Return the scope of the body or step that is running, if its calls can be recorded."""
    turn = current_turn.get()
    if (body := current_run.get()) is not None:
        return body.calls if turn is None and body.calls.is_running else None
    step = current_step.get()
    if step is None:
        return None
    job = step.job
    if step.output.over or turn is not step.turn:
        return None  # a task that has outlived the attempt, or that belongs to another turn
    job.scope = job.scope or StepScope(step.children, job)
    return job.scope


def release_host() -> None:
    """Call `StepScope.release_host` in the internal step of a read that waits for another run."""
    if isinstance(scope := current_scope(), StepScope):
        scope.release_host()


def note_delay(error: Exception) -> None:
    """Show why a call is being repeated, as the last error of the running step."""
    if (step := current_step.get()) is not None:
        step.job.delayed_by = f"{type(error).__name__}: {error}"


async def put_until_answered(put: Put, change: WriteKeywords, request_id: str) -> None:
    """Put jobs or a message under a request ID. See `until_answered`."""
    has_timeout = change.get("timeout") is not None
    await until_answered(
        lambda: put({**change, "request_id": request_id}),
        has_timeout=has_timeout,
        on_delay=note_delay,
    )


def _identity(request_id: str, name: str, child: Child) -> int:
    return digest(f"{request_id} {name} {child.agent} {child.asked_id}")


def _child_id(children: Children, identity: int) -> str:
    # A run that reuses the ID of a deleted run must not find that run's children.
    journal = children.journal
    return fitting_id(f"{journal.id}.{digest(f'{journal.run.at_ms} {identity}'):015x}")


class StepScope:
    """The calls of one attempt of a step."""

    def __init__(self, children: Children, job: RunningStep) -> None:
        self.children = children
        self._job = job
        self._request_id = children.journal.request_id(job.name)
        self._counts: Counter[str] = Counter()
        self.started: dict[str, tuple[str, Child]] = {}
        """The children that it has started: ID -> (the name of the link, the call)."""
        self.on_attached: Callable[[str], None] | None = None
        """Gets the ID of each child that this attempt starts or finds, unless it is detached."""

    def release_host(self) -> None:
        """Let the agent move without waiting for this step, which only awaits a child."""
        activation = self.children.activation
        activation.host.services.runs.gate.leave(activation.name, cast(Any, self._job))
        step_owner.set(None)
        if self._job.guard is not None:  # from here on, it cannot be what crashes the host
            self._job.guard.finish()

    def note_read(self) -> None:
        """See `StepRow.is_read`."""
        self._job.is_read = True

    def records(self, label: str) -> bool:
        """Return whether the next call with this label is recorded. Ask once for each call."""
        return True

    def has_child(self, method: str, agent: str) -> bool:
        """Return whether the next call of this method is known to be a child run."""
        return False

    def owns(self, id_: str) -> bool:
        """Return whether a run ID was made from the step's request ID."""
        return id_.startswith(self._request_id) or id_ == fitting_id(self._request_id)

    def name(self, label: str, content: str, asked_id: str = "") -> str:
        """Return the name of the next call."""
        self._counts[content] += 1
        call = asked_id or f"{content} {self._counts[content]}"
        return f"{label}#{digest(f'{self._request_id} {call}'):015x}"

    def _link(self, content: str) -> Link:
        return Link(self._job.name, content, self.children.journal.run.retries, self._job.failures)

    async def start(self, name: str, child: Child, *, awaited: bool = False) -> str:
        """Start a child, or retry it if it failed in an earlier attempt. Returns its ID."""
        identity = _identity(self._request_id, name, child)
        link = self._link(child.content)._replace(
            child=child.id or _child_id(self.children, identity),
            agent=child.agent,
            identity=identity,
            detached=child.detached or child.independent,
            independent=child.independent,
            awaited=awaited,
            delay_s=child.delay_s,
            generation=self.children.journal.run.generation,
        )
        await self.children.start(name, link, child)
        link = self.children.link(name) or link
        self.started[link.child] = name, child
        if self.on_attached is not None and not link.detached:
            self.on_attached(link.child)
        return link.child

    async def call(self, name: str, child: Child) -> Any:
        """Start a child, and return its plain result."""
        self._check_deadlock(child)
        if is_proxy_method(self._job.call.fn):
            self._job.doubt = ""  # every attempt reaches the same child, whose end is certain
            self.release_host()
            self._job.may_finish = self._job.call.finishes  # a child undoes its own steps
            if not self._job.wanted:
                self._job.interrupt()
                await asyncio.sleep(0)
        return await self.result(await self.start(name, child, awaited=True))

    async def result(self, id_: str) -> Any:
        """Return the plain result of a child in `started`."""
        name, child = self.started[id_]
        self._check_deadlock(child)
        await self.children.retry_independent(name, self._job.failures)
        job = self._job if self._job.call.is_internal else None
        return await self.children.result(name, child.timeout_s, job)

    def _check_deadlock(self, child: Child) -> None:
        activation = self.children.activation
        method = activation.host.services.method_of(child.agent, child.method)
        machine = activation.group.machine
        id_ = self.children.journal.id
        if method and method.policy.exclusive and holder_awaits(machine, child.agent, id_):
            raise UsageError(
                f"run {id_!r} cannot await the exclusive method {child.method!r} of agent "
                f"{child.agent!r}, because an exclusive run of that agent is waiting for it: start "
                "it without waiting, or put the shared steps into a plain async function"
            )
        if current_turn.get() is not None and child.agent == activation.name:
            raise UsageError(
                f"step {self._job.name!r} is a method of agent {child.agent!r}, so it holds the "
                f"turn that the child run {child.method!r} needs: await the child in the "
                "body, or in a step that is not a method of the agent"
            )

    def request_id(self, name: str, identity: int = 0) -> str:
        """Return the request ID that a call has in every attempt."""
        return f"{self.children.journal.run.at_ms:011x}{identity or self._identity(name):015x}"

    def _identity(self, name: str) -> int:
        return digest(f"{self._request_id} {name}")

    async def put(self, name: str, content: str, change: WriteKeywords, put: Put) -> str:
        """Put jobs or a message unless an earlier attempt has done so. Returns the request ID."""
        stored = self.children.link(name)
        # A body's call keeps its identity when `retry()` repeats its step.
        identity = stored.identity if stored and stored.step == name else self._identity(name)
        id_ = change.get("request_id") or self.request_id(name, identity)
        if stored is None or stored.identity != identity:
            await put_until_answered(put, change, id_)
            await self.children.keep_link(name, self._link(content)._replace(identity=identity))
        return id_

    async def link_ask(self, name: str, content: str) -> None:
        """Record the position and the content of a body's ask."""
        if self.children.link(name) is None:
            await self.children.keep_link(name, self._link(content))

    def tell(self, name: str, content: str, tell: Tell) -> None:
        """Send a message, unless an earlier attempt has done so."""
        self.children.tell(name, self._link(content), tell)


class BodyScope:
    """The calls of one execution of a body. Its methods are documented in `StepScope`."""

    def __init__(self, body: Body, run: RunRow, rows: Mapping[str, StepRow]) -> None:
        self._body = body
        self._sequencer = body.sequencer
        self._history = body.history
        self._run = run
        self.rows = rows
        self.check_call = body.check_call
        self.has_result = body.is_recorded
        self.start_task = body.start_task
        self.children: Children | None = None
        """Makes the calls, unless this execution writes nothing."""
        self._counts: Counter[str] = Counter()
        self.started: dict[str, tuple[str, Child]] = {}
        self._displaced: set[str] = set()
        """The contents of the links at whose positions this execution made other calls."""
        self._recorded_methods: set[str] = set()
        self._unmatched: dict[str, set[str]] = {}
        """For the content of each recorded call, the links that the body has yet to reach."""
        self._sent_before_retry: dict[str, list[str]] = {}
        """The names of the earlier jobs and messages that no call has matched yet, by content."""
        self._started_before_retry: dict[str, dict[str, None]] = {}
        """The same for children."""
        self.moved_to: dict[str, str] = {}
        """`Link.moved_to` since the last `retry()`, by the name of the link."""
        self.matcher = CallMatcher(
            body.history, body.sequencer.scheduler, rows, run.retries, self._on_other_content
        )
        self._taken: set[str] = set()
        """The positions at which this execution has made calls."""
        self._by_path: dict[int, tuple[str, Link]] = {}
        """The position and the link of each recorded call."""
        self._by_content: dict[tuple[str, int | None], list[str]] = defaultdict(list)
        """The calls without a path, by their content and by `StepRow.asked` if they have ended."""
        for name, row in body.history.rows.items():
            if name.startswith(_result_label("")):
                self._by_content[name.rpartition("#")[0], row.asked].append(name)
        for name in sorted(name.removeprefix(LINK) for name in rows if name.startswith(LINK)):
            if (link := self._link(name)) is not None and link.step == name and not link.place:
                self._index(name, link)
                unmatched = self._unmatched.setdefault(link.content, set())
                is_inherited = link.child and link.generation < run.generation
                if link.retries == run.retries and not is_inherited:
                    unmatched.add(name)
                    if link.moved_to:
                        self.moved_to[name] = link.moved_to
                elif link.child and not is_inherited:
                    self._started_before_retry.setdefault(link.content, {})[name] = None
                if link.child:
                    self._recorded_methods.add(name.partition("#")[0])
                elif link.retries < run.retries:
                    self._sent_before_retry.setdefault(link.content, []).append(name)
        self._moved_by_position = {position: name for name, position in self.moved_to.items()}

    def _index(self, name: str, link: Link) -> None:
        is_current = link.retries == self._run.retries
        if link.path is not None and (is_current or link.path[0] not in self._by_path):
            self._by_path[link.path[0]] = link.moved_to or name.rstrip("+"), link
        elif is_current and not (link.child and link.generation < self._run.generation):
            row = self.rows.get(name)  # an earlier release has written the link
            self._by_content[link.content, row and row.asked].append(name)

    @property
    def is_running(self) -> bool:
        """Whether a task of the body makes the call, or the execution has ended with no answer.

        Its tasks may swallow their cancellation then, and must not make ordinary calls.
        """
        sequencer = self._sequencer
        return self.is_stopped if sequencer.outcome.done() else bool(sequencer.scheduler.current)

    @property
    def is_stopped(self) -> bool:
        """Whether the execution has ended with no answer."""
        outcome = self._sequencer.outcome
        return outcome.done() and outcome.result().answer is None

    def _next(self, label: str) -> tuple[str, str]:
        strand = self._sequencer.scheduler.current
        place = f"{strand and strand.id} {label}"
        return place, f"{label}#{digest(f'{place} {self._counts[place]}'):015x}"

    def _position(self, label: str, content: str | None = None) -> str:
        """Return the name that the journal has, or will have, for the position of the next call."""
        strand = self._sequencer.scheduler.current
        name = self._next(label)[1]
        path = strand.lineage.path(label, peek=True)[0] if strand else 0
        if name in self._taken:  # `wait_for` on another Python shifts the calls of a task
            name = f"{label}#{path:015x}"
        is_named_alike = (link := self._link(name)) is not None and link.content == content
        row = self.rows.get(name)
        if is_named_alike and row is not None and row.asked <= self._history.position:
            return name
        position, link = self._by_path.get(path, ("", None))
        if link and link.path and self._is_free(position, link.path[1]):
            is_current = link.retries == self._run.retries
            if link.content == content or (is_current and not is_named_alike):
                return position
        if is_named_alike or content is None or (not content and self._body.is_recorded(name)):
            return name
        return self._position_by_content(content or label) or name

    def _position_by_content(self, content: str) -> str:
        """Find a call that has no recorded path, unless several finished ones could be meant."""
        history = self._history
        finished = self._by_content.get((content, history.position), ())
        if names := [name for name in finished if self._is_free(name, history.rows[name].place)]:
            return "" if names[1:] else names[0]
        unfinished = self._by_content.get((content, None), ())
        return next((name for name in unfinished if name not in self._taken), "")

    def _is_free(self, position: str, task_id: int) -> bool:
        return position not in self._taken and not self._history.is_other_task(task_id)

    def _take(self, label: str, position: str) -> list[int] | None:
        """Count a call, and return its path."""
        self._counts[self._next(label)[0]] += 1
        self._taken.add(position)
        strand = self._sequencer.scheduler.current
        return strand and strand.lineage.path(label)

    def _link(self, name: str) -> Link | None:
        return link_of(self.rows.get(LINK + name))

    def records(self, label: str) -> bool:
        name = self._position(label)
        if LINK + name in self.rows or self._body.is_recorded(name):
            return True
        if made_call_without_row(self._run, self._history):
            self._take(label, name)  # later calls keep their names
            return False
        return True

    def link_soon(self, name: str, link: Link | None, after: Awaitable[None] | None = None) -> None:
        """Store the link of a plain call, if it has one, before the run ends."""
        children = self.children
        assert children is not None

        async def keep() -> bool:
            try:
                await (after or asyncio.sleep(0))
            except QuorateError as error:
                children.report_unsent(repr(name), error)
            if link and children.link(name) is None:
                await children.keep_link(name, link)
            return True

        children.enqueue(name, keep)

    def has_child(self, method: str, agent: str) -> bool:
        link = self._link(self._position(method))
        return link is not None and link.agent == agent

    def name(self, label: str, content: str, asked_id: str = "") -> str:
        name = self._position(label, content)
        path = self._take(label, name)
        if earlier := self._sent_before_retry.get(content):
            return earlier.pop(earlier.index(name) if name in earlier else -1)
        if self._run.retries:
            name = self._moved_by_position.get(name) or self._name_after_retry(name, content)
        if self.children is not None:
            self.children.places[name] = path, digests_in(content)
        link = self._link(name)
        if link is not None and link.content in self._unmatched:
            self._unmatched[link.content].discard(name)
        if link is None or (link.content != content and link.retries == self._run.retries):
            self._check_changed(name, content, link)
        return name

    def _name_after_retry(self, position: str, content: str) -> str:
        """Match a call with the link at its position, or else with an earlier child like it."""
        name = position
        while (link := self._link(name)) is not None:
            if name not in self.moved_to:
                if link.retries == self._run.retries:
                    return name
                if link.child and link.matches(content):
                    break
            name += "+"
        earlier = self._started_before_retry.get(content)
        if earlier and name not in earlier:  # as when another worker of a pool makes the call
            name = earlier.popitem()[0]
            self.moved_to[name] = position
        elif link is not None:
            self._started_before_retry.get(link.content, {}).pop(name, None)
        return name

    def _check_changed(self, name: str, content: str, link: Link | None) -> None:
        """Suspend the run if a call without a matching link would be mistaken for another one."""
        recipient = recipient_of(content)
        if link is not None and (recorded := recipient_of(link.content)) != recipient:
            self._suspend(f"it has called {recorded} at this point, not {recipient}")
        elif content in (self._displaced if link is None else self._unmatched):
            self._suspend(f"it has made the call {name!r} to {recipient} at another position")
        elif link is not None:
            self._displaced.add(link.content)
            self._on_other_content(name, link, content)

    def _on_other_content(self, name: str, link: Link, content: str) -> None:
        if link.matches(content, is_replay=True):
            return
        present = digests_in(content)
        is_certain = link.arguments and present and differ(link.arguments, present)
        number = row.number if (row := self.rows.get(name)) else self._history.position
        self._body.on_other_arguments(name, number if is_certain else None)

    def _check_position(self, name: str, content: str, *, is_child: bool) -> None:
        """Keep a new call from starting in the place of a recorded child, or as a moved call.

        The run is not suspended yet: a recorded timeout may still cancel the call, and another task
        may still make the recorded one.
        """
        if LINK + name in self.rows:
            return
        sequencer = self._sequencer
        replaced = [
            method
            for method in sorted(self._recorded_methods if is_child else ())
            if (link := self._link(self._position(method)))
            and link.retries == self._run.retries
            and not link.moved_to
        ]

        def check() -> str:
            if replaced:
                return f"it has called {replaced[-1]!r} at this point, not {name!r}. {_HINT}"
            if self._unmatched[content] and sequencer.scheduler.blocked() is BlockedOn.INSIDE:
                return f"it has made the call {name!r} in another task. {_HINT}"
            return ""

        if replaced or self._unmatched.get(content):
            sequencer.start_checks[name] = check

    def _suspend(self, why: str) -> None:
        self._sequencer.end(Outcome(mismatch=f"{why}. {_HINT}"))

    def child_id(self, name: str, child: Child) -> str:
        """Return the ID that `start` will give a child."""
        link = self._link(name)
        if link is not None and (link.retries == self._run.retries or self._body.is_recorded(name)):
            return link.child
        if self.children is None:
            return "unstarted"  # this execution ends before new work
        request_id = self.children.journal.request_id(name)
        return _child_id(self.children, _identity(request_id, name, child))

    def request_id(self, name: str) -> str:
        place = f"{self._body.id} {self._run.generation} {name}"
        return f"{self._run.at_ms:011x}{digest(place):015x}"

    def begin_send(self, name: str) -> bool:
        """Return whether this execution sends a message now, and note that as its effect."""
        sequencer = self._sequencer
        if self.children is None or sequencer.outcome.done() or self._body.is_recorded(name):
            return False
        sequencer.final_timeout = None  # the timeout has had an effect
        return True

    async def record(
        self, name: str, work: Work, *, is_implicit: bool = False, keeps_bytes: bool = False
    ) -> Any:
        """Do work as an internal step, and return its plain result.

        With `keeps_bytes`, the result can be a `DecodedValue`, which a `Reader` needs.
        """

        async def call() -> Any:
            scope = current_scope()
            assert isinstance(scope, StepScope)
            return await work(scope)

        step = StepCall(call, is_internal=True, is_implicit=is_implicit)
        result = await self._body.step(name, step)
        if is_implicit and (row := self.rows.get(name)):
            self.matcher.result_bytes += size_of(row.value)
        return result if keeps_bytes else plain_value(result)

    async def start(self, name: str, child: Child) -> str:
        self._check_position(name, child.content, is_child=True)
        id_ = await self.record(name, lambda step: step.start(name, child))
        self.started[id_] = name, child
        link, results = self._link(name), f"{_result_label(id_)}#"
        if self.children is None or link is None or not self.children.is_resumable(link):
            return id_
        # A recorded result means that the body has dealt with the child's end.
        if not any(row.startswith(results) for row in self._history.rows):
            self.children.resume(name, link, child)
        return id_

    async def call(self, name: str, child: Child, work: Work | None = None) -> Any:
        self._check_position(name, child.content, is_child=True)
        try:
            return await self.record(
                name, work or (lambda step: step.call(name, child)), keeps_bytes=True
            )
        except asyncio.CancelledError:
            if self.children is not None and not self._sequencer.outcome.done():
                self._sequencer.final_timeout = None  # the timeout has had an effect
                self.children.cancel(name)
            raise

    async def result(self, id_: str) -> Any:
        def result(step: StepScope) -> Awaitable[Any]:
            step.started[id_] = self.started[id_]
            return step.result(id_)

        return await self.record(self.name(_result_label(id_), ""), result, keeps_bytes=True)

    async def put(self, name: str, content: str, change: WriteKeywords, put: Put) -> str:
        self._check_position(name, content, is_child=False)
        return await self.record(name, lambda step: step.put(name, content, change, put))

    async def job_result(self, id_: str, wait: Callable[[], Awaitable[Any]]) -> Any:
        """Record the result of a job, which its queue keeps only for a while."""
        name = self.name(_result_label(f"job {digest(id_):015x}"), "")
        return await self.record(name, lambda _: wait())

    def cancel_awaited(self, step: str) -> None:
        """Cancel the children that a step was awaiting when it timed out or was cancelled."""
        if self.children is not None and not self._sequencer.outcome.done():
            self.children.cancel_awaited(step)

    def tell(self, name: str, content: str, tell: Tell) -> None:
        if self.children is not None and self.begin_send(name):
            link = Link(name, content, self._run.retries, told_at=list(self.matcher.point()))
            self.children.tell(name, link, tell)


def _result_label(id_: str) -> str:
    return f"result of {id_}"
