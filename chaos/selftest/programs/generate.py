"""Turns a seed into a program.

Each program uses a random subset of the features (swarm testing), so that rare combinations occur
and many failing programs are short.

Invariants: a program is deterministic, given the results of its waits and their order. Real I/O
therefore appears only where its duration decides nothing.
"""

import random
from collections.abc import Callable, Collection
from dataclasses import replace
from itertools import count

from quorate.chaos.selftest.programs.syntax import (
    ALWAYS,
    Block,
    Deadline,
    If,
    Node,
    Parallel,
    ParallelKind,
    Patch,
    Program,
    Raise,
    RealIo,
    Receive,
    Sender,
    Sleep,
    Step,
    Try,
    UndoKind,
    walk,
)

PARALLEL: dict[str, tuple[ParallelKind, ...]] = {
    "gather": ("gather", "gather_all", "gather_unordered"),
    "task-group": ("task_group",),
    "wait": ("wait_first", "wait_first", "wait_all"),
    "as-completed": ("as_completed", "as_completed_bare"),
    "semaphore": ("semaphore", "lock"),
    "workers": ("workers",),
}
CONCURRENCY = (*PARALLEL, "timeout", "parallel-cleanup")
FEATURES: dict[str, float] = {
    **dict.fromkeys(PARALLEL, 0.5),
    "timeout": 0.6,
    "bare-waits": 0.5,  # a bare coroutine in `as_completed` may begin with a sleep or a receive
    "asyncio-sleep": 0.6,
    "sleep": 0.6,
    "receive": 0.6,
    "long-waits": 0.4,
    "failures": 0.6,
    "cleanup": 0.5,
    "parallel-cleanup": 0.3,
    "swallow-cancel": 0.3,
    "undo": 0.7,
    "failed-undo": 0.02,  # an undo fails until the client calls `cancel()` on the ended run
    "own-steps": 0.5,
    "children": 0.35,
    "io": 0.35,
    "cancel": 0.3,
    "retry": 0.4,
    "delay": 0.1,
    "continue-as-new": 0.12,
    "patches": 0.3,
    "passed-deadlines": 0.4,
    "random-arguments": 0.15,
}
"""Each feature, and the share of programs that may use it."""
DRAWN_FEATURES = ("clock-waits", "cluster-locks", "step-cancels", "finishing-steps")
"""A separate generator draws these, so they do not change the rest of a seed's program."""
CHANGED_ARGUMENTS = "changed-arguments"
ADDED_FEATURES = (*DRAWN_FEATURES, CHANGED_ARGUMENTS)
ADDED_SHARE = 0.35
CHANGED_SHARE = 0.6
PASSED_S = -0.5

SHORT_S = (0.0, 0.01, 0.05, 0.05, 0.1, 0.1, 0.1, 0.2, 0.3)
NEAR_TIE_S = (0.0001, 0.001, 0.003, 0.008)
LONG_S = (6.0, 6.0, 8.0)
"""Long enough for a run to leave memory, under the simulation's `IN_MEMORY_S`."""
NESTING_MAX_DEPTH = 3
UNDO_KINDS: tuple[UndoKind, ...] = ("function", "function", "closure", "method")
STEP_CALLS = ("put", "tell", "ask", "proxy.ask", "runs.start")
BODY_CALLS = (*STEP_CALLS, "run.send")


def generate(seed: int, without: Collection[str] = ()) -> Program:
    """Return the program of a seed. `without` names features to omit, or `calls`."""
    program = _Generator(seed, without).program()
    return program if CHANGED_ARGUMENTS in without else _with_changed_step(program)


def _with_changed_step(program: Program) -> Program:
    """Let some replays pass another argument. Cancellations and undos replay without that check."""
    has_undo = any(isinstance(node, Step) and node.undo for node in walk(program.body))
    steps = [node for node in program.body if isinstance(node, Step)]
    labels = [step.label for step in steps if not (step.own or step.child)]
    is_drawn = random.Random(f"arguments {program.seed}").random() < CHANGED_SHARE
    if not (labels and is_drawn) or has_undo or program.cancel or program.retries:
        return program
    return replace(program, changed_step=labels[0])


class _Generator:
    def __init__(self, seed: int, without: Collection[str]) -> None:
        self._seed = seed
        self._rng = rng = random.Random(f"program {seed}")
        drawn = [name for name, share in FEATURES.items() if rng.random() < share]
        self._features = {name for name in drawn if name not in without}
        self._kinds: list[ParallelKind] = [
            rng.choice(kinds) for name, kinds in PARALLEL.items() if name in self._features
        ]
        # With a separate generator, the calls do not change the rest of a seed's program.
        self._call_rng = random.Random(f"calls {seed}")
        self._call_share = 0 if "calls" in without else self._call_rng.choice((0, 0, 0, 0.4))
        self._added_rng = random.Random(f"added {seed}")
        added = {name for name in DRAWN_FEATURES if self._added_rng.random() < ADDED_SHARE}
        self._features |= added.difference(without)
        self._numbers = count(1)
        self._room = rng.choice((4, 8, 12, 20))
        """Statements that may still be added before nesting stops."""

    def program(self) -> Program:
        rng = self._rng
        body = tuple(self._node(0, io=True) for _ in range(rng.randint(2, 4)))
        if self._adds("cluster-locks", 0.6):
            at = min(self._added_rng.sample(range(len(body) + 1), 2))
            body = (*body[:at], RealIo("lock", "lock"), *body[at:])
        if self._uses("swallow-cancel") and self._uses("cancel"):
            body = (Try(self._label("try"), "except_cancelled", body[:-1], ()), body[-1])
        if self._uses("failures", 0.3):
            last = Step(self._label("s"), self._short(), failures=1)
            body += (rng.choice((last, last, Raise(self._label("raise")))),)
        nodes = list(walk(body))
        names = sorted({node.name for node in nodes if isinstance(node, Receive)})
        waits = sum(isinstance(node, Step | Sleep | Receive) for node in nodes)
        program = Program(
            self._seed,
            body,
            rounds=rng.randint(2, 3) if self._uses("continue-as-new") else 1,
            senders=tuple(
                Sender(name, rng.choice((0, 0, 1, 2)), tuple(self._seconds() for _ in range(3)))
                for name in names
            ),
            delay_s=rng.choice((0.5, *LONG_S)) if self._uses("delay") else 0.0,
            cancel=(rng.randint(0, waits), self._seconds(0.7)) if self._uses("cancel") else None,
            retries=rng.randint(1, 2) if self._uses("retry") else 0,
        )
        steps = [node for node in nodes if isinstance(node, Step)]
        if steps and self._adds("step-cancels", 0.7):
            step = self._added_rng.choice(steps)
            return replace(program, cancel=(step.label, step.seconds / 2))
        return program

    def _adds(self, feature: str, share: float) -> bool:
        return feature in self._features and self._added_rng.random() < share

    def _due_in(self, seconds: float) -> float:
        return PASSED_S if self._adds("clock-waits", 0.2) else seconds

    def _uses(self, feature: str, share: float = 1.0) -> bool:
        return feature in self._features and self._rng.random() < share

    def _label(self, prefix: str) -> str:
        self._room -= 1
        return f"{prefix}{next(self._numbers)}"

    def _short(self) -> float:
        near = self._rng.choice(NEAR_TIE_S) if self._rng.random() < 0.3 else 0.0
        return round(self._rng.choice(SHORT_S) + near, 4)

    def _seconds(self, long_share: float = 0.25) -> float:
        return self._rng.choice(LONG_S) if self._uses("long-waits", long_share) else self._short()

    # --- statements -------------------------------------------------------------------------------

    def _block(self, depth: int, *, io: bool) -> Block:
        return tuple(self._node(depth, io=io) for _ in range(self._rng.choice((1, 1, 2, 2, 3))))

    def _node(self, depth: int, *, io: bool) -> Node:
        """`io`: nothing races with this statement, so it may contain real I/O."""
        rng = self._rng
        if io and self._uses("io", 0.25):
            return RealIo(self._label("io"), rng.choice(("state", "socket") * 2 + ("gate",)))
        if self._uses("patches", 0.15):
            return Patch(self._label("patch"), self._step(), self._step(), rng.randint(1, 3))
        if depth >= NESTING_MAX_DEPTH or self._room <= 0 or rng.random() < 0.25 + 0.15 * depth:
            raises = depth > 0 and self._uses("failures", 0.03)
            return Raise(self._label("raise")) if raises else self._wait()

        def block(io: bool = io) -> Block:
            return self._block(depth + 1, io=io)

        choices: list[Callable[[], Node]] = [lambda: If(self._label("if"), block(), block())]
        if self._kinds:
            choices += [lambda: self._parallel(depth + 1, io=io)] * 5
        if self._uses("timeout"):
            kind = rng.choice(("timeout", "wait_for"))
            early = self._uses("passed-deadlines", 0.6)
            choices += [
                lambda: Deadline(self._label("t"), kind, self._seconds(), block(False), early)
            ] * 2
        if self._uses("failures"):
            choices += [lambda: Try(self._label("try"), "except", block(), block())] * 2
        if self._uses("cleanup"):
            choices += [lambda: Try(self._label("try"), "finally", block(), self._cleanup())] * 2
        return rng.choice(choices)()

    def _parallel(self, depth: int, *, io: bool) -> Parallel:
        rng = self._rng
        kind, label = rng.choice(self._kinds), self._label("p")
        number = rng.randint(3, 5) if kind in ("workers", "semaphore") else rng.randint(2, 3)
        branches = [self._block(depth, io=io and kind == "gather_unordered") for _ in range(number)]
        if kind in ("as_completed", "as_completed_bare"):
            # Branches that end without waiting would be reported in the order of a set.
            any_wait = kind == "as_completed" or self._uses("bare-waits")
            for at, branch in enumerate(branches):
                first = self._wait() if any_wait else self._step()
                if isinstance(first, Sleep) and first.seconds <= 0:
                    first = replace(first, seconds=0.05)
                branches[at] = (first, *branch[1:])
        timed = kind == "wait_all" or (kind == "wait_first" and rng.random() < 0.3)
        timeout_s = self._seconds() if timed else None
        return Parallel(label, kind, tuple(branches), timeout_s, 2, joins=rng.random() < 0.5)

    def _cleanup(self) -> Block:
        """Cleanup is short and never fails, so it does not replace a cancellation."""

        def step() -> Step:
            return Step(self._label("c"), self._short(), own=self._uses("own-steps", 0.3))

        if self._uses("parallel-cleanup", 0.5):
            return (Parallel(self._label("p"), "gather", ((step(),), (step(),))),)
        return tuple(step() for _ in range(self._rng.randint(1, 2)))

    def _wait(self) -> Step | Sleep | Receive:
        from_clock = self._adds("clock-waits", 0.8)
        if self._uses("receive", 0.25):
            timeout_s = self._due_in(self._seconds()) if self._rng.random() < 0.5 else None
            name = self._rng.choice(("a", "a", "b"))
            return Receive(self._label("r"), name, timeout_s, from_clock)
        if self._uses("sleep", 0.18):
            return Sleep(self._label("z"), self._due_in(self._seconds()), True, from_clock)
        if self._uses("asyncio-sleep", 0.18):
            return Sleep(self._label("z"), self._seconds(), durable=False)
        step = self._step()
        call = "" if step.own else self._call(STEP_CALLS)
        return replace(step, call=call, body_call=self._call(BODY_CALLS))

    def _call(self, kinds: tuple[str, ...]) -> str:
        return self._call_rng.choice(kinds) if self._call_rng.random() < self._call_share else ""

    def _step(self) -> Step:
        rng, own = self._rng, self._uses("own-steps", 0.3)
        step = Step(self._label("s"), self._short() if own else self._seconds(0.05), own)
        if self._uses("failures", 0.25):
            tries = rng.choice((1, 2, 3))
            failures = rng.choice((1, 1, 2, ALWAYS))
            step = replace(step, failures=failures, tries=tries, pause_s=self._seconds())
        if self._uses("failures", 0.1):
            step = replace(step, timeout_s=self._short() or 0.1)
        if not own and self._uses("children", 0.4):
            return replace(step, child=rng.choice(("await", "await", "start", "detach")))
        step = replace(step, random_argument=self._uses("random-arguments", 0.5))
        if self._adds("finishing-steps", 0.5):
            step = replace(step, on_cancel=None if step.tries % 2 else "finish")
        if self._adds("step-cancels", 0.1):
            step = replace(step, timeout_s=step.seconds / 2 or None)
        if self._uses("undo", 0.55):
            step = replace(step, undo=rng.choice(UNDO_KINDS))
            if self._uses("failed-undo"):
                self._features -= {"failed-undo", "retry"}
                step = replace(step, undo_failures=ALWAYS)
            elif rng.random() < 0.15:
                step = replace(step, undo_failures=rng.randint(1, 2))
        return step
