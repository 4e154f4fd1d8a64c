"""Executes a generated program as the body of a durable method."""

import asyncio
import sys
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import nullcontext, suppress
from datetime import timedelta
from math import inf
from typing import Any, ClassVar

import quorate
from quorate.chaos.selftest.programs import step_functions
from quorate.chaos.selftest.programs.calls import Ledger, make_call
from quorate.chaos.selftest.programs.history import HISTORIES, LATE, History
from quorate.chaos.selftest.programs.recorder import Recorder, Task, describe
from quorate.chaos.selftest.programs.step_functions import PlannedError
from quorate.chaos.selftest.programs.syntax import (
    Block,
    Deadline,
    If,
    Node,
    Parallel,
    Patch,
    Raise,
    RealIo,
    Receive,
    Sleep,
    Step,
    Try,
    walk,
)
from quorate.core.errors import Unavailable
from quorate.hosts.runs.steps import current_run

END = "end"
"""The message that tells the body that no other message follows."""
DRAIN_S = 0.05
GATE_S = 8.0
DAY_S = 86_400
SOCKET_S = (0.0, 0.002, 0.02, 0.15)


class Runner(Ledger):
    """The agent whose durable method executes generated programs."""

    kind: ClassVar[str] = "program-runner"
    restart_window_s: ClassVar[float] = 0.001  # injected restarts cause no backoff

    @quorate.durable
    async def body(self, seed: int, round_: int) -> int:
        """Execute one round of a program. Return the checksum of what it observed."""
        return await Interpreter(self, HISTORIES[seed], round_).run()

    @quorate.durable
    async def child(self, seed: int, round_: int, label: str) -> str:
        """Do one step of a program as a child run."""
        history, run = HISTORIES[seed], current_run.get()
        assert run is not None
        step = history.steps[label]
        history.children[run.id] = round_, step
        retry = quorate.Retry(step.tries, delay=step.pause_s, delay_max=step.pause_s)
        work, arguments = step_functions.work, (seed, round_, label, timedelta())
        return await quorate.step(label, work, *arguments, retry=retry, timeout=step.timeout_s)

    async def write(self, seed: int, round_: int, label: str, noise: timedelta) -> str:
        """Do a step as a turn."""
        return await step_functions.work(seed, round_, label, noise, self.add)

    async def unwrite(self, token: str) -> None:
        """Undo a step as a turn."""
        await step_functions.undo(token, self.add)


class Interpreter(Recorder):
    """One execution of a body."""

    def __init__(self, agent: Runner, history: History, round_: int) -> None:
        super().__init__(history, round_)
        self._agent = agent
        self._began_at = asyncio.get_running_loop().time()
        self._cleaned_up_for: list[BaseException] = []
        """The exceptions for which a `finally` block has finished a step without an undo."""

    async def run(self) -> int:
        """Execute the program and record how the execution ends."""
        program, execution = self._history.program, self._execution
        main, continues = Task("main", exposed=False), execution.round + 1 < program.rounds
        try:
            await self._block(main, program.body)
            if program.senders and not continues:
                await self._drain(main)
        except (Exception, asyncio.CancelledError) as error:
            self._on_error(error)
            execution.error = "" if execution.closed else type(error).__name__
            execution.has_cleaned_up = not execution.closed and error in self._cleaned_up_for
            self._end(main, "raised", describe(error))
            raise
        execution.answer = main.checksum
        self._end(main, "continued" if continues else "returned", str(main.checksum))
        if continues:
            quorate.continue_as_new(program.seed, execution.round + 1)
        return execution.answer

    # --- statements -------------------------------------------------------------------------------

    async def _block(self, task: Task, block: Block) -> int:
        for node in block:
            await self._node(task, node)
        return task.checksum

    async def _node(self, task: Task, node: Node) -> None:
        match node:
            case Step():
                await (self._child if node.child else self._step)(task, node)
                if node.body_call:
                    entry = f"{node.label}-call{self._execution.round}"
                    with self._waiting(task, entry, inf):
                        await make_call(self._history, node.body_call, entry)
                    self._history.calls.add(entry)
                    self._observe(task, f"{entry} returned")
            case Sleep(label, seconds, durable, from_clock):
                with self._waiting(task, label, seconds, durable=durable) as wait:
                    left_s = seconds - self._waited_s(label) * from_clock
                    await (quorate.sleep if durable else asyncio.sleep)(left_s)
                    wait.expired = True
                self._observe(task, f"{label} slept")
            case Receive(label, name, timeout_s, from_clock):
                self._ask_for(name, label)
                if from_clock and timeout_s is not None:
                    timeout_s -= self._waited_s(label)
                await self._receive(task, label, name, timeout_s)
            case RealIo(kind="lock"):
                await self._ask_for_lock()
            case RealIo():
                with self._waiting(task, node.label, inf, is_io=True):
                    await self._real_io(node)
            case Raise(label):
                raise PlannedError(label)
            case If(label, then, otherwise):
                taken = bool(task.checksum % 2)
                self._observe(task, f"{label} is {taken}")
                await self._block(task, then if taken else otherwise)
            case Patch(label, old, new, since):
                name = f"{self._history.run_id}/{label}"
                is_new = self._execution.number >= since and quorate.patched(name)
                self._patch_of[old.label] = self._patch_of[new.label] = label
                await self._step(task, new if is_new else old)
            case Try(kind="finally"):
                await self._try_finally(task, node)
            case Try():
                await self._try_except(task, node)
            case Deadline():
                await self._deadline(task, node)
            case Parallel():
                self._observe(task, f"{node.label} gave {await self._parallel(task, node)}")

    async def _step(self, task: Task, step: Step) -> None:
        async def closure(token: str) -> None:
            await step_functions.undo(token)

        undos = {"function": step_functions.undo, "closure": closure, "method": self._agent.unwrite}
        retry = quorate.Retry(step.tries, delay=step.pause_s, delay_max=step.pause_s)
        argument: Any = timedelta(seconds=self._execution.number * step.random_argument)
        is_changed = self._is_changed(step)
        if step.label == self._history.program.changed_step:
            argument = int(is_changed)
        with (
            self._waiting(task, step.label, step.tries * (step.seconds + step.pause_s)),
            self._suspending() if is_changed else nullcontext(),
        ):
            token = await quorate.step(
                step.label,
                self._agent.write if step.own else step_functions.work,
                self._history.program.seed,
                self._execution.round,
                step.label,
                argument,
                retry=retry if step.tries > 1 else None,
                timeout=step.timeout_s,
                undo=undos.get(step.undo),
                on_cancel=step.on_cancel,
            )
        self._result(step, token)
        self._observe(task, f"{step.label} = {token}")

    async def _child(self, task: Task, step: Step) -> None:
        proxy: Any = self._agent.me.options(detached=step.child == "detach")
        call = proxy.child(self._history.program.seed, self._execution.round, step.label)
        runs, token = self._agent.agents.runs, None
        with self._waiting(task, step.label, inf):
            run = call if step.child == "await" else await runs.start(call)
            if step.child != "detach":
                self._result(step, token := await run)
        self._observe(task, f"{step.label} = {token}")

    def _waited_s(self, label: str) -> float:
        """Return the time since the run first reached a wait."""
        wait = self._history.waits.get((0, self._execution.round, label))
        return self._history.now - wait.begun_at[0] if wait else 0.0

    async def _ask_for_lock(self) -> None:
        if self._execution.closed:
            return
        lock = self._execution.machine.live_host.lock(f"lock-{self._history.program.seed}")
        with suppress(quorate.UsageError):
            await lock.acquire()
            self._history.violated("locks", "the body has taken a cluster lock")

    def _ask_for(self, name: str, label: str) -> None:
        if not self._execution.closed:
            self._history.asked[name].add(self._site(label))

    async def _receive(self, task: Task, label: str, name: str, timeout_s: float | None) -> bool:
        """Return whether a message arrived in time."""
        seconds = inf if timeout_s is None else timeout_s
        number: int | None = None
        with self._waiting(task, label, seconds, durable=True) as wait:
            try:
                number = await quorate.receive(name, type=int, timeout=timeout_s)
            except TimeoutError:
                wait.expired = True
        if number is not None and not self._execution.closed:
            self._execution.received[name].append(number)
        self._observe(task, f"{label} " + ("timed out" if number is None else f"= {name}{number}"))
        return number is not None

    async def _drain(self, task: Task) -> None:
        """Receive every remaining message, so that the checker can tell if one was lost."""
        self._ask_for(END, END)
        await self._receive(task, END, END, None)
        for sender in self._history.program.senders:
            number = 0
            while await self._receive(task, f"rest-{sender.name}{number}", sender.name, DRAIN_S):
                number += 1
        self._ask_for(LATE, LATE)
        with suppress(TimeoutError):  # not an observation: a late message takes this timeout back
            number = await quorate.receive(LATE, type=int, timeout=DRAIN_S)
            self._execution.received[LATE].append(number)

    async def _real_io(self, node: RealIo) -> None:
        if node.kind == "state":
            with suppress(Unavailable):
                await self._agent.state.get(f"io/{node.label}", level="linearizable")
            return
        # Like a socket, this completes from outside the event loop and sets no timer on it.
        machine, ready = self._execution.machine, asyncio.Event()
        if (incarnation := machine.incarnation) is not None:
            delay_s = GATE_S if node.kind == "gate" else machine.rng.choice(SOCKET_S)
            incarnation.call_later(delay_s, ready.set)
        async with asyncio.timeout(DAY_S if node.kind == "gate" else None):
            await ready.wait()

    async def _try_except(self, task: Task, node: Try) -> None:
        caught = Exception if node.kind == "except" else asyncio.CancelledError
        try:
            await self._block(task, node.body)
        except caught as error:
            self._on_error(error)
            self._history.has_handlers = True
            self._observe(task, f"{node.label} caught {describe(error)}")
            await self._block(task, node.handler)
            self._handled(error)

    async def _try_finally(self, task: Task, node: Try) -> None:
        cancelled = False
        try:
            await self._block(task, node.body)
        except asyncio.CancelledError:
            cancelled = self._history.cancel_tick is not None and not task.exposed
            raise
        finally:
            error = sys.exception()
            self._history.has_handlers |= error is not None
            try:
                await self._block(task, node.handler)
                if error and any(isinstance(one, Step) and not one.undo for one in node.handler):
                    self._cleaned_up_for.append(error)
            except asyncio.CancelledError:
                if cancelled and not self._execution.closed:
                    text = f"the run was cancelled, and the cleanup of {node.label} could not run"
                    self._history.violated("cleanup", text)
                raise

    async def _deadline(self, task: Task, node: Deadline) -> None:
        # Cleanup delays a cancellation, and a task group that fails can swallow it.
        prompt = not node.from_start and not any(
            (isinstance(one, Try) and one.kind == "finally")
            or (isinstance(one, Parallel) and one.kind == "task_group")
            for one in walk(node.body)
        )
        elapsed_s = asyncio.get_running_loop().time() - self._began_at
        seconds = node.seconds - elapsed_s * node.from_start
        exposed, task.exposed, outcome = task.exposed, True, "timed out"
        try:
            with self._waiting(task, node.label, node.seconds if prompt else inf) as wait:
                try:
                    if node.kind == "wait_for":
                        inner = self._block(task.child(node.label), node.body)
                        outcome = f"gave {await asyncio.wait_for(inner, seconds)}"
                    else:
                        async with asyncio.timeout(seconds):
                            outcome = f"gave {await self._block(task, node.body)}"
                except TimeoutError as error:
                    wait.expired = prompt and error not in self._failures
                    self._handled(error)
        finally:
            task.exposed = exposed
        self._observe(task, f"{node.label} {outcome}")

    # --- concurrency ------------------------------------------------------------------------------

    async def _parallel(self, task: Task, node: Parallel) -> object:
        """Run the branches. Return what the parent task learns from them."""
        if node.kind == "workers":
            return await self._workers(task, node)
        order: list[int] = []
        guard = asyncio.Lock() if node.kind == "lock" else asyncio.Semaphore(node.width)
        children = [task.child(f"{node.label}_{at}") for at in range(len(node.branches))]

        async def branch(at: int) -> int:
            if node.kind in ("lock", "semaphore"):
                async with guard:
                    self._observe(children[at], f"enters after {order}")
                    checksum = await self._block(children[at], node.branches[at])
            else:
                checksum = await self._block(children[at], node.branches[at])
            order.append(at)
            return checksum

        numbers = range(len(children))
        match node.kind:
            case "gather" | "lock" | "semaphore":
                return await asyncio.gather(*map(branch, numbers)), order
            case "gather_all" | "gather_unordered":
                results = await asyncio.gather(*map(branch, numbers), return_exceptions=True)
                return list(map(self._settled, results)), order if node.kind == "gather_all" else []
            case "task_group":
                async with asyncio.TaskGroup() as group:
                    tasks = [group.create_task(branch(at)) for at in numbers]
                return [one.cancelled() or one.result() for one in tasks], order
            case "wait_first" | "wait_all":
                return await self._wait(task, node, [_spawn(branch(at)) for at in numbers])
            case _:
                return await self._as_completed(task, node, branch)

    def _settled(self, result: object) -> object:
        self._handled(result)
        return describe(result) if isinstance(result, BaseException) else result

    async def _wait(self, task: Task, node: Parallel, tasks: list[asyncio.Task[int]]) -> object:
        when = asyncio.FIRST_COMPLETED if node.kind == "wait_first" else asyncio.ALL_COMPLETED
        seconds = inf if node.timeout_s is None else node.timeout_s
        try:
            with self._waiting(task, node.label, seconds) as wait:
                done, rest = await asyncio.wait(tasks, timeout=node.timeout_s, return_when=when)
                wait.expired = not done if node.kind == "wait_first" else bool(rest)
        finally:
            for one in tasks:
                one.cancel()
        self._observe(task, f"{node.label} done {[at for at, t in enumerate(tasks) if t in done]}")
        if node.joins:
            await asyncio.gather(*tasks, return_exceptions=True)
        return [one.result() for one in tasks if one in done]

    async def _as_completed(
        self, task: Task, node: Parallel, branch: Callable[[int], Awaitable[int]]
    ) -> object:
        async def numbered(at: int) -> tuple[int, object]:
            try:
                return at, await branch(at)
            except Exception as error:
                return at, self._settled(error)

        calls = [numbered(at) for at in range(len(node.branches))]
        tasks = [_spawn(call) for call in calls] if node.kind == "as_completed" else []
        try:
            for one in asyncio.as_completed(tasks or calls):
                self._observe(task, f"{node.label} next {await one}")
        finally:
            for one in tasks:
                one.cancel()
        return "all"

    async def _workers(self, task: Task, node: Parallel) -> object:
        items = list(enumerate(node.branches))

        async def worker(me: Task) -> int:
            while items:
                at, block = items.pop(0)
                self._observe(me, f"takes {node.label}_{at}")
                await self._block(me, block)
            return me.checksum

        workers = [task.child(f"{node.label}_worker{at}") for at in range(node.width)]
        return await asyncio.gather(*map(worker, workers))


def _spawn(call: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
    task = asyncio.create_task(call)
    task.add_done_callback(lambda _: task.cancelled() or task.exception())  # losers may fail
    return task
