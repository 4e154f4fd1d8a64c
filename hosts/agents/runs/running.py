"""One run while this host works on it: the body of its method, from the start.

The law of this file: the body runs from its beginning on every host that gets the agent, and gets
the results of steps that have ended from the journal; only what has none is done. When the agent
leaves, everything is cancelled, and nothing is told of it. Names decide, not the order: a body that
asks for another step where a kept one is expected is a changed program, and is stopped before it
does anything.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Generator
from contextlib import contextmanager
from hashlib import blake2b
from typing import TYPE_CHECKING, Any, Final

from quorate.core import codec, typed
from quorate.core.errors import (
    AgentNotFound,
    Cancelled,
    Fenced,
    QuorateError,
    StepsChanged,
    Stopped,
    UsageError,
)
from quorate.core.retry import Retry
from quorate.core.typed.results import answer_reader
from quorate.hosts.agents.model.envelope import decode_call, error_of, error_parts
from quorate.hosts.agents.model.failures import as_agent_error
from quorate.hosts.agents.model.seen import belong_to, working
from quorate.hosts.agents.model.turn import current_turn
from quorate.hosts.agents.reminders.retries import said
from quorate.hosts.agents.runs.doing import StepWork
from quorate.hosts.agents.runs.rows import (
    OWN,
    RUNS,
    StepRow,
    check_name,
    encoded,
)
from quorate.hosts.agents.runs.steps import current_run, current_voice, last_step
from quorate.hosts.agents.runs.waiting import Waits

if TYPE_CHECKING:
    from quorate.hosts.agents.activation.activation import Activation
    from quorate.hosts.agents.runs.journal import Journal

ASKED_WITHIN_S: Final = 5.0
"""So long may the program take to ask again for a step that it had asked for at this point."""
UNDO: Final = Retry(8, delay=0.5, delay_max=30)


class Running:
    """See the law above. `on_over(self)`: called when it has ended, or left this host."""

    def __init__(
        self, activation: Activation, journal: Journal, on_over: Callable[[Running], None]
    ) -> None:
        self.activation = activation
        self.journal = journal
        self.id = journal.id
        self._world = activation.host.world
        self._now = self._world.group.clock.monotonic
        self._on_over = on_over
        self._expected = journal.expected(activation.cls.cls.version)
        self._asked: set[str] = set()
        self._sections: Counter[str] = Counter()
        self._inside: dict[asyncio.Task[Any], None] = {}
        """Tasks of the body that do a step, or wait."""
        self._undos: list[tuple[int, str, Callable[[Any], Awaitable[object]], Any]] = []
        self._ends = False
        """Nothing new is begun any more: what was done is undone."""
        self._left = self._in_body = False
        self._waits = Waits(self._world, journal)
        self._work = StepWork(activation, journal)
        outside = current_turn.set(None)
        try:
            self._task = self._world.loop.create_task(self._live(), name=f"run {self.id}")
        finally:
            current_turn.reset(outside)

    # --- the body ---------------------------------------------------------------------------------

    async def _live(self) -> None:
        last_step.set("")  # this task has the context of whatever woke it
        current_voice.set(None)
        belong_to(self.activation)
        try:
            await self._to_its_end()
        except (Fenced, Stopped):
            pass  # another host goes on with it
        except Exception as error:
            self._world.on_problem(f"run {self.id!r} stands still on this host: {said(error)}")
        finally:
            self._work.pieces.stop()
        if not self._left:
            self._on_over(self)

    async def _to_its_end(self) -> None:
        run, answer, changed = self.journal.run, b"", False
        if self.journal.is_of_earlier_life():
            died = AgentNotFound(f"agent {run.agent!r} died while run {self.id!r} was open")
            await self._end("failed", b"", error_parts(died))
            return
        failure, self._ends = run.error, run.cancelled or run.error is not None
        self._in_body, token = True, current_run.set(self)
        try:
            answer = encoded(await self._body(), f"the answer of run {self.id!r}")
        except BaseException as error:
            if self._left or isinstance(error, Fenced):
                raise
            if failure is None:
                failure = error_parts(self._why(error))
            changed = isinstance(error, StepsChanged)
        finally:
            self._in_body, self._ends = False, True
            current_run.reset(token)
            for task in self._inside:  # `gather` leaves the others running when one fails
                task.cancel()
        await self._work.pieces.wait_kept()
        if changed:  # a mistake in the program undoes nothing
            await self._end("failed", b"", failure)
            return
        if failure is None:
            await self._end("done", answer, None)
            return
        failure = await self._undo(failure)
        cancelled = self.journal.run.cancelled and failure[0] == Cancelled.__name__
        await self._end("cancelled" if cancelled else "failed", b"", failure)

    def _why(self, error: BaseException) -> QuorateError:
        """Why the body did not come to its end."""
        if not isinstance(error, asyncio.CancelledError):
            return as_agent_error(error)
        self._task.uncancel()
        by = "was cancelled" if self._ends else "cancelled itself"
        return Cancelled(f"run {self.id!r} {by}")

    async def _body(self) -> Any:
        row = self.journal.run
        method = self.activation.cls.method(row.method)
        if method.durable is None:
            raise UsageError(f"{self.activation.cls.kind}.{row.method} is not marked @durable")
        args, kwargs = decode_call(row.body)
        if method.signature is not None:
            args, kwargs = method.signature.read(args, kwargs)
        with working(self.activation, f"{row.method} run", row.carried, self.id):
            answer = await method.durable(self.activation.agent, *args, **kwargs)
        if method.signature is not None:
            method.signature.check_answer(answer)
        return answer

    async def _end(self, status: str, answer: bytes, error: list[Any] | None) -> None:
        row = self.journal.run._replace(
            status=status, answer=answer, error=error, changed_ms=self.journal.now_ms()
        )
        await self.journal.keep(RUNS, self.id, row.encode())
        method = self.activation.cls.methods.get(row.method)
        if method is not None:
            method.timing.add(max(0, row.changed_ms - row.at_ms) / 1000, status == "done")

    async def _undo(self, failure: list[Any]) -> list[Any]:
        """What was done is undone, the last first; each of it once, too. Why the run failed."""
        if not self._undos:
            return failure
        row = self.journal.run
        if row.error is None:
            await self.journal.keep(RUNS, self.id, row._replace(error=failure).encode())
        for _, name, undo, value in sorted(self._undos, key=lambda one: -one[0]):
            own = f"{OWN}undo {name}"
            kept = self.journal.steps.get(own)
            if kept is None:
                with working(self.activation, "", row.carried):
                    kept = await self._work.do(own, name, undo, (value,), UNDO, None)
            if kept.error is not None:
                why = f"{failure[1]}; step {name!r} could not be undone: {kept.error[1]}"
                failure = [failure[0], why, *failure[2:]]
        return failure

    # --- steps ------------------------------------------------------------------------------------

    async def step(
        self,
        name: str,
        fn: Callable[..., Any],
        args: tuple[Any, ...],
        retry: Retry | None,
        timeout_s: float | None,
        undo: Callable[[Any], Awaitable[object]] | None,
    ) -> Any:
        """See `quorate.step`."""
        kept, before = await self._ask(check_name(name))
        if kept is None:
            kept = await self._within(self._work.do(name, before, fn, args, retry, timeout_s))
        value = self._result(name, kept, answer_reader(fn))
        if undo is not None:
            self._undos.append((kept.number, name, undo, value))
        return value

    async def _within(self, work: Awaitable[StepRow]) -> StepRow:
        """It ends with the body."""
        task = asyncio.current_task()
        assert task is not None
        self._inside[task] = None
        try:
            return await work
        finally:
            del self._inside[task]

    @contextmanager
    def section(self, label: str) -> Generator[str, None, None]:
        """A name for a part of the body that names its steps by itself: the same on every host, and
        another for each such part."""
        before = last_step.get()
        name = f"{label}-{blake2b(before.encode(), digest_size=4).hexdigest()}" if before else label
        self._sections[name] += 1
        name += f".{self._sections[name]}" if self._sections[name] > 1 else ""
        try:
            yield name
        finally:
            last_step.set(name)

    def _result(self, name: str, kept: StepRow, reader: typed.Reader | None) -> Any:
        """The same on every host, also on the one that did the step."""
        last_step.set(name)
        if kept.error is not None:
            raise error_of(kept.error)
        value = codec.decode_value(kept.value)
        return value if reader is None else reader(value)

    async def _ask(self, name: str) -> tuple[StepRow | None, str]:
        """The program wants this step: its row if it has ended, and what it had before."""
        if name in self._asked:
            raise UsageError(
                f"run {self.id!r} asks for step {name!r} twice: name each after what it works on, "
                f"as in f'{name}/{{number}}'"
            )
        self._asked.add(name)
        before = last_step.get()
        self._expected.get(before, set()).discard(name)
        self._waits.wake()
        kept = self.journal.steps.get(name)
        if kept is not None and kept.ended:
            return kept, before
        if name[0] != OWN:
            await self._until_it_fits(name, before)
        if self._ends or self._left:
            raise asyncio.CancelledError
        return None, before

    async def _until_it_fits(self, name: str, before: str) -> None:
        """Other steps were asked for at this point: so they are now, unless the program changed."""
        others = self._expected.get(before)
        until = self._now() + ASKED_WITHIN_S
        while others and not self._ends:
            left_s = until - self._now()
            if left_s <= 0:
                raise StepsChanged(
                    f"run {self.id!r} has done {', '.join(sorted(others)[:5])!r:.200} at this "
                    f"point, and the program asks for {name!r} now; nothing was done. If that is "
                    f"meant so, raise {self.activation.cls.kind}.version and try the run again. "
                    "What takes long before a step belongs in a step, too"
                )
            await self._waits.for_news(left_s)

    # --- waiting ----------------------------------------------------------------------------------

    def _wait_name(self, kind: str, of: str) -> str:
        return self._waits.name(kind, of, last_step.get(), self.activation.cls.cls.version)

    async def receive(self, name: str, kind: Any, timeout_s: float | None) -> Any:
        """See `quorate.receive`."""
        own = self._wait_name("receive", check_name(name))
        kept, before = await self._ask(own)
        if kept is None:
            kept = await self._within(self._waits.receive(own, before, name, timeout_s))
        value = self._result(own, kept, None)
        return value if kind is object else typed.read(value, kind, f"what was sent as {name!r}")

    async def sleep(self, seconds: float) -> None:
        """See `quorate.sleep`."""
        own = self._wait_name("sleep", "")
        kept, before = await self._ask(own)
        if kept is None:
            kept = await self._within(self._waits.sleep(own, before, seconds))
        self._result(own, kept, None)

    # --- from outside -----------------------------------------------------------------------------

    def on_news(self) -> None:
        """Something was sent to it, or it is to end."""
        self._waits.wake()
        if self._in_body and not self._ends and self.journal.run.cancelled:
            self._ends = True
            self._task.cancel()

    def rests_until(self, parked_s: float) -> int | None:
        """When it goes on (ms), if it has done nothing but wait for so long."""
        at = max(self._waits.moved_at, self._work.moved_at)
        idle = not self._work.busy and self._now() - at >= parked_s
        return self._waits.until_ms() if idle else None

    @property
    def works(self) -> bool:
        """Whether a step is being done."""
        return bool(self._work.busy)

    def leave(self) -> None:
        """Stop here, without a trace: another host, or a later time, goes on with it."""
        self._left = True
        self._task.cancel()

    async def wait_ended(self) -> None:
        await asyncio.gather(self._task, return_exceptions=True)
