"""Starts, retries, awaits and cancels the child runs of one run, and sends its messages once.

Each operation compares the stored link with what is wanted, so any execution of the run may repeat
it. A failed child is retried only if its link is from an earlier attempt of the parent or the step.
"""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from contextvars import Context
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol

from quorate.core.calls.retry import Backoff
from quorate.core.errors import Fenced, NotFound, RunStarted, Unavailable, UsageError
from quorate.core.group.fingerprints import UNKNOWN_CALLER
from quorate.core.machine import commands
from quorate.core.system.tasks import retrieve_error, shield, start_task
from quorate.core.telemetry import tracing
from quorate.core.values import codec
from quorate.hosts.agents.messaging.guaranteed_tells import start_recipient
from quorate.hosts.agents.model.envelope import decode_call
from quorate.hosts.agents.model.transactions import same_revision, transact
from quorate.hosts.agents.model.turn import current_turn
from quorate.hosts.runs import child_links
from quorate.hosts.runs.child_links import Link
from quorate.hosts.runs.old_runs import parent_matches
from quorate.hosts.runs.retention import is_being_deleted
from quorate.hosts.runs.retry_plan import retry_refusal, retry_writes, steps_of
from quorate.hosts.runs.reused_ids import has_other_arguments, refuse_reuse
from quorate.hosts.runs.rows import (
    FOREVER_MS,
    LINK,
    RUNS,
    STEPS,
    WARNING,
    RunRow,
    batches,
    open_run,
    opening,
    read_run,
    step_key,
    stored_run,
)
from quorate.hosts.runs.step_gate import waiting_for
from quorate.hosts.runs.watch import answer_of, find_run, wait_until

if TYPE_CHECKING:
    from quorate.core.machine.commands import Command
    from quorate.core.machine.records import KvRecord
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.messaging.calls import Calls
    from quorate.hosts.agents.messaging.proxy_types import Starts
    from quorate.hosts.runs.journal import Journal

CALL_S: Final = 5.0
AGAIN_S: Final = 0.1
MESSAGES: Final = "messages"
"""Stands for the name of a link in the queue of all messages, which keep their order."""


class WaitingStep(Protocol):
    """A step that can wait for a child: see `step_runner.RunningStep`."""

    waits_until_ms: Callable[[], int | None] | None


class Child(NamedTuple):
    """A call of a durable method. An empty one stands for the call that has started a child."""

    agent: str = ""
    method: str = ""
    body: bytes = b""
    """Its arguments. A retried child keeps the ones that it has."""
    content: str = ""
    """See `Link.content`."""
    starts: Starts | None = None
    asked_id: str = ""
    """The `request_id` that the program gave."""
    id: str = ""
    """The child's ID, unless it is derived from the call."""
    detached: bool = False
    timeout_s: float | None = None
    delay_s: float = 0.0
    key: str = ""
    key_limit_runs: int = 0
    independent: bool = False
    kind: str = ""
    """See `ProxyTypeInfo.kind`."""
    min_version: int = 0  # tidy-ok: a version has no unit


class Tell(NamedTuple):
    """A message that a run sends once."""

    agent: str
    starts: Starts | None
    send: Callable[[], object]


class Children:
    """The children of one execution of a run."""

    def __init__(self, activation: Activation, journal: Journal) -> None:
        self.activation = activation
        self.journal = journal
        self._context = activation.host.context
        self._group = self._context.group
        self._machine = self._group.machine
        self.own_loop = self._group.own_loop
        self._runs = activation.host.services.runs
        self.pending: dict[str, asyncio.Task[None]] = {}
        """The last unfinished operation on each link."""
        self.moved_to: Mapping[str, str] = {}
        """`BodyScope.moved_to`, which grows as the body makes its calls."""
        self.places: dict[str, tuple[list[int] | None, dict[int, int] | None]] = {}
        """`Link.path` and `Link.arguments` of the calls that the body has made, by name."""

    def is_own(self, calls: Calls) -> bool:
        """Return whether a proxy belongs to this host. Any other may lead to another cluster."""
        return calls.method_of == self.activation.host.services.method_of

    def link(self, name: str) -> Link | None:
        """Return the stored link with this name."""
        return child_links.link_of(self.journal.reload_step(LINK + name))

    def precedes_retry(self, name: str) -> bool:
        """Return whether the call with this name was made before the run's last `retry()`."""
        retries = self.journal.run.retries
        return bool(retries and (link := self.link(name)) and link.retries < retries)

    async def keep_link(self, name: str, link: Link) -> None:
        """Store the link of a job or a message. Raises `Fenced`."""
        await self.journal.keep_step(LINK + name, self._placed(name, link).row())

    def _placed(self, name: str, link: Link) -> Link:
        path, arguments = self.places.get(name, (link.path, link.arguments))
        return link._replace(path=path, arguments=arguments)

    @cached_property
    def _names(self) -> dict[tuple[str, str], set[str]]:
        """The names of the links by their child and by the step that awaits them."""
        names: dict[tuple[str, str], set[str]] = defaultdict(set)
        for name, link in child_links.links_of(self._machine, self.journal.id):
            names["child", link.child].add(name)
            if link.awaited and link.generation == self.journal.run.generation:
                names["step", link.step].add(name)
        return names

    # --- operations that outlast their caller -----------------------------------------------------

    def enqueue(self, name: str, attempt: Callable[[], Awaitable[bool]]) -> asyncio.Task[None]:
        """Repeat `attempt` until it returns True, after the earlier operations on this link."""
        earlier = self.pending.get(name)
        carried = tracing.capture()

        async def work() -> None:
            if earlier is not None:
                with suppress(Exception):  # its own caller gets the error
                    await earlier
            with tracing.resumed(carried, ""):
                await self._repeat(attempt)

        def forget(task: asyncio.Task[None]) -> None:
            retrieve_error(task)
            if self.pending.get(name) is task:
                del self.pending[name]

        task = self.pending[name] = start_task(self._context.loop, work(), context=Context())
        task.add_done_callback(forget, context=Context())
        return task

    async def _repeat(self, attempt: Callable[[], Awaitable[bool]]) -> None:
        what = f"the calls of the runs of agent {self.activation.name!r}"
        with self._context.error_log.retries(what) as failed:
            while self.activation.alive:
                try:
                    await self.activation.wait_holds()
                except Fenced:
                    break  # an earlier attempt may have been applied
                async with Backoff(AGAIN_S, on_error=[failed]):
                    if await attempt():
                        return
        raise Fenced(f"agent {self.activation.name!r} left this host", outcome="unknown")

    def _propose(self, command: Command, size_bytes: int) -> Awaitable[bool]:
        what = f"a child of run {self.journal.id!r}"
        return transact(self._group, command, size_bytes, CALL_S, what)

    async def wait_kept(self) -> None:
        """Wait until all operations are committed. Raises `Fenced`."""
        while self.pending:
            await asyncio.wait(self.pending.values())
        if not self.activation.alive:
            raise Fenced(f"agent {self.activation.name!r} left this host")

    async def wait_sent(self) -> None:
        """Wait until the messages so far are committed. Raises `Fenced`."""
        if MESSAGES in self.pending:
            await shield(self.pending[MESSAGES])

    def stop(self) -> None:
        """Abandon all operations. The next execution repeats them."""
        for task in self.pending.values():
            task.cancel()

    # --- starting and retrying --------------------------------------------------------------------

    def start(self, name: str, link: Link, call: Child) -> Awaitable[None]:
        """Start the child, or retry it if it failed in an earlier attempt, and store its link.

        Raises:
            Refused: The child's ID belongs to a run of another agent or method.
            UsageError: The child cannot be started with these options.
        """
        if link.awaited:
            self._names["step", link.step].add(name)
        return shield(self.enqueue(name, partial(self._try_start, name, link, call)))

    def is_resumable(self, link: Link, unless: tuple[str, ...] = ("done",)) -> bool:
        """Return whether the parent was retried since it started a child with another status."""
        if link.detached or link.retries == self.journal.run.retries:
            return False
        child = stored_run(self._machine, link.child)
        return child is not None and child.status not in unless

    def resume(self, name: str, link: Link, call: Child) -> None:
        """Retry a child if it has failed, although the step that started it is not repeated."""
        link = link._replace(retries=self.journal.run.retries)
        self.enqueue(name, partial(self._try_start, name, link, call))

    async def resume_started(self) -> None:
        """Resume the children that no replay reaches: of finished steps and earlier generations."""
        journal = self.journal
        for name, link in list(child_links.links_of(self._machine, journal.id)):
            is_of_step = name != link.step and not link.awaited and link.step in journal.steps
            is_earlier = link.generation < journal.run.generation
            # The body may have handled the failure, which another step has passed on to it.
            unless = ("done",) if is_earlier else ("done", "failed")
            if (is_of_step or is_earlier) and self.is_resumable(link, unless):
                self.resume(name, link, Child())
        await self.wait_kept()

    async def resume_awaited(self, id_: str) -> None:
        """Retry a failed run that a step awaits, if it is a child from before `retry()`."""
        for name in sorted(self._names["child", id_]):
            if (link := self.link(name)) and self.is_resumable(link):
                self.resume(name, link, Child())
                await self.wait_kept()
            await self.retry_independent(name, 0)

    async def retry_independent(self, name: str, failures: int) -> None:
        """Retry a failed independent run, if a later attempt of its parent or step awaits it."""
        link = self.link(name)
        retries = self.journal.run.retries
        if link is not None and link.independent and _attempt_of(link) < (retries, failures):
            link = link._replace(retries=retries, failures=failures, awaited=True)
            await self.start(name, link, Child())

    async def _try_start(self, name: str, link: Link, call: Child) -> bool:
        parent = self.journal.id
        stored = self.link(name)
        if stored is not None and stored.child:
            if _attempt_of(stored) == _attempt_of(link):
                return True
            if stored.identity == link.identity and link.awaited:
                link = link._replace(child=stored.child)
        is_linked = stored and (stored.child, stored.identity) == (link.child, link.identity)
        until = self._group.clock.monotonic() + CALL_S
        if call.starts is not None and self._machine.agent(link.agent) is None:
            await call.starts(until)
        if not is_linked:
            await self.activation.host.services.check_class(link.agent, call.kind, until)
        if link.delay_s or call.key:  # this host must know the time, and all earlier starts
            await self._group.read_time_ms(CALL_S)
            await self._group.read_point("linearizable", CALL_S)
        record = self._machine.kv_get(link.child, RUNS)
        # A deleted child has had its effects, so it must not start again.
        if is_linked and (record is None or (link.independent and not link.awaited)):
            return True
        child = None if record is None else read_run(record.value)
        if child is not None and call.method:
            self._runs.check_same(link.child, child, link.agent, call.method)
        if child is not None and not parent_matches(parent, link.child, child):
            link = link._replace(detached=True, independent=False)
        link = self._placed(name, link)._replace(
            at_ms=self.journal.now_ms(),
            moved_to=self.moved_to.get(name, ""),
        )
        put = child_links.link_write(parent, name, link)
        # A proposal that is delayed must not start a child after the parent has failed.
        same = [same_revision(find_run(self._group, parent)[0], RUNS)]
        if record is None or child is None:
            await self._runs.begin(
                *(link.agent, call.method, *decode_call(call.body)),
                *(link.child, link.delay_s, CALL_S, call.key, call.key_limit_runs),
                parent=([parent, self.activation.name], same, put),
                min_version=call.min_version,
                caller=b"" if call.asked_id else UNKNOWN_CALLER,  # its link recognises a repeat
            )
        elif child.status in ("failed", "cancelled") and _is_retried(link):
            if stored is None or (
                stored.retries < link.retries and not stored.matches(call.content)
            ):
                self._check_arguments(link, child, call)
            if refusal := self._refusal(link.child, child):
                await self._report_refusal(link, refusal)
                await self._propose(commands.txn(same, [put]), 2000)
            else:
                put = child_links.link_write(parent, name, link._replace(cancelled_ms=0))
                await self._retry(record, child, link, same, put)
        else:
            if not is_linked:
                await self._check_reuse(record, child, call)
            await self._propose(commands.txn(same, [put]), 2000)
        return False

    def _check_arguments(self, link: Link, child: RunRow, call: Child) -> None:
        """Refuse a call whose ID keeps it from being a new child, although its arguments differ."""
        if call.id and has_other_arguments(self._machine, child, call.body):
            raise UsageError(
                f"the child run {link.child!r} has {child.status} with other arguments, and its "
                "finished steps have results for those: make its request_id depend on the arguments"
            )

    def _refusal(self, id_: str, child: RunRow) -> str:
        return retry_refusal(id_, child, steps_of(self._machine, id_))

    async def _report_refusal(self, link: Link, refusal: str) -> None:
        """Say that a child stays failed. A call that awaits it also gets that in its error."""
        journal = self.journal
        warning = f"its child was not retried, because {refusal}"
        self._context.on_problem(f"run {journal.id!r}: {warning}")
        if not link.awaited:
            row = journal.plain_row(codec.encode_value(warning))
            await journal.keep_step(f"{WARNING} child {link.child}", row)

    async def _check_reuse(self, record: KvRecord, child: RunRow, call: Child) -> None:
        """Refuse a new call with another run's ID, or warn if only their parents differ."""
        fingerprint = self._runs.fingerprint(record.key, call.body, b"")
        refuse_reuse(self._machine, record.key, child, call.body, fingerprint)
        journal = self.journal
        parent = find_run(self._group, self.journal.id)[0]
        if not child.parent or call.independent:
            return
        is_current = child_links.is_current_child(self._machine, parent, record)
        if is_current and child.parent[0] == journal.id:
            return
        warning = (
            f"the run ID {record.key!r} was already used by the earlier parent "
            f"{child.parent[0]!r}, so the call got that run's result instead of starting a new "
            "one: make each request_id unique"
        )
        if WARNING not in journal.steps:
            await journal.keep_step(WARNING, journal.plain_row(codec.encode_value(warning)))
        self._context.on_problem(f"run {journal.id!r}: {warning}")

    async def _retry(
        self,
        record: KvRecord,
        child: RunRow,
        link: Link,
        same: list[Command],
        put: Command,
    ) -> None:
        id_ = record.key
        now_ms = self.journal.now_ms()
        if is_being_deleted(self._machine, id_):
            raise NotFound(f"the child run {id_!r} is being deleted, so it cannot be retried")
        due_ms = self._runs.due_ms(link.delay_s)
        again = child.reopened()._replace(
            start_ms=due_ms,
            parent=[self.journal.id, self.activation.name],
        )
        groups = retry_writes(id_, child, steps_of(self._machine, id_), "", now_ms)
        *earlier, last = batches([*groups, [*opening(id_, again, due_ms), put]])
        same = [*same, same_revision(record, RUNS)]
        for writes in earlier:
            if not await self._propose(commands.txn(same, writes), 500 * len(writes)):
                return
        await self._propose(commands.txn(same, last), len(again.body) + 500 * len(last))

    # --- waiting ----------------------------------------------------------------------------------

    async def result(self, name: str, timeout_s: float | None, job: WaitingStep | None) -> Any:
        """Wait for the end of a child, and return its plain result or raise its error.

        Args:
            name: The name of its link.
            timeout_s: Raise `RunStarted` this long after the child was started.
            job: The step that does nothing but wait, so that its run can be unloaded meanwhile.
        """
        if name in self.pending:
            await asyncio.wait([self.pending[name]])
        link = self.link(name)
        assert link is not None
        until_ms = FOREVER_MS if timeout_s is None else link.at_ms + int(timeout_s * 1000)
        if job is not None:
            job.waits_until_ms = lambda: until_ms if self._will_wake(link.child) else None
        try:
            async with asyncio.timeout(timeout_s and (until_ms - self.journal.now_ms()) / 1000):
                with waiting_for(link.child):
                    await self.wait_ended(link.child)
        except TimeoutError:
            raise RunStarted(
                f"the child run {link.child!r} has not ended yet", run=link.child
            ) from None
        child = find_run(self._group, link.child)[1]
        is_repeat = bool(link.retries or link.failures) and _is_retried(link)
        if child.error and is_repeat and (refusal := self._refusal(link.child, child)):
            kind, text, *details = child.error
            child = child._replace(
                error=[kind, f"{text}; not retried, because {refusal}", *details]
            )
        return answer_of(self._group, child)

    def _will_wake(self, id_: str) -> bool:
        """Return whether the end of this child is still to come, and will wake the parent."""
        child = open_run(self._machine, id_)
        return child is not None and child.parent == [self.journal.id, self.activation.name]

    async def wait_ended(self, id_: str) -> None:
        """Wait until a child has ended or is deleted."""
        await wait_until(self._group, id_, lambda: open_run(self._machine, id_) is None)

    # --- cancelling -------------------------------------------------------------------------------

    def cancel(self, name: str) -> None:
        """Cancel a child, if it was started, is attached and has not ended."""

        async def attempt() -> bool:
            link = self.link(name)
            parent = self.journal.id
            now_ms = self.journal.now_ms()
            command = link and child_links.cancellation(self._machine, parent, name, link, now_ms)
            return command is None or await self._propose(*command)

        self.enqueue(name, attempt)

    def cancel_awaited(self, step: str) -> None:
        """Cancel the children that a step awaits, including those that are still being started."""
        for name in sorted(self._names.pop(("step", step), ())):
            self.cancel(name)

    async def cancel_all(self) -> None:
        """Cancel the unfinished children, and wait until they are undone. Raises `Fenced`."""
        children = child_links.open_children(self._machine, self.journal.id)
        for name in children:
            self.cancel(name)
        await self.wait_kept()
        for link in children.values():
            await self.wait_ended(link.child)

    # --- messages ---------------------------------------------------------------------------------

    def tell(self, name: str, link: Link, tell: Tell) -> None:
        """Send a tell in a turn of the agent whose commit stores the link, unless it exists."""
        activation = self.activation
        link = self._placed(name, link)

        async def turn(_: object) -> None:
            await activation.state.settled()  # an earlier turn's outcome may have been unknown
            if self.link(name) is None:
                tell.send()
                key = step_key(self.journal.id, LINK + name)
                activation.state.begin(current_turn.get()).add_row(STEPS, key, link.row().encode())

        async def attempt() -> bool:
            # No replay would start the agent if this host crashed after the commit.
            if tell.starts is not None and self._machine.agent(tell.agent) is None:
                await start_recipient(self._context, tell.starts)
            error = await activation.run_turn(turn, label="send a message of a run")
            if isinstance(error, Unavailable):
                raise error
            if error is not None:
                self.report_unsent(f"a message to agent {tell.agent!r}", error)
            return True

        if self.link(name) is None:
            self.enqueue(MESSAGES, attempt)

    def report_unsent(self, what: str, error: BaseException) -> None:
        """Log a tell that could not be stored."""
        text = f"run {self.journal.id!r} cannot send {what}"
        self._group.failures.failed("messages", text, error)
        self._context.on_problem(f"{text}: {error}")


def _is_retried(link: Link) -> bool:
    return not link.detached or (link.independent and link.awaited)


def _attempt_of(link: Link) -> tuple[int, int]:
    return link.retries, link.failures
