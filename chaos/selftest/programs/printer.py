"""Prints a generated program as Python-like text."""

from quorate.chaos.selftest.programs.syntax import (
    ALWAYS,
    Block,
    Deadline,
    If,
    Node,
    Parallel,
    Patch,
    Program,
    Raise,
    RealIo,
    Receive,
    Sleep,
    Step,
    Try,
)

CLAUSES = {
    "except": "except Exception:",
    "except_cancelled": "except CancelledError:",
    "finally": "finally:",
}
DURATIONS = {False: "{:g}", True: "due_in({:g}) - now"}
JOINS = {
    "gather": "await gather({calls})",
    "gather_all": "await gather({calls}, return_exceptions=True)",
    "gather_unordered": "await gather({calls}, return_exceptions=True)  # ignores their order",
    "task_group": "async with TaskGroup() as group: group.create_task(each of {calls})",
    "wait_first": "await wait(tasks({calls}), timeout={timeout}, return_when=FIRST_COMPLETED)",
    "wait_all": "await wait(tasks({calls}), timeout={timeout})",
    "as_completed": "for one in as_completed(tasks({calls})): await one  # catches errors",
    "as_completed_bare": "for one in as_completed([{calls}]): await one  # catches errors",
    "semaphore": "await gather({calls})  # each under one Semaphore({width})",
    "lock": "await gather({calls})  # each under one Lock()",
    "workers": "await gather({width} workers)  # each pops from [{calls}] and awaits it",
}


def listing(program: Program) -> list[str]:
    """Return the lines of the body, followed by what the client does."""
    lines = ["async def body(self, round=0):", *_block(program.body)]
    if program.rounds > 1:
        lines.append(f"    if round < {program.rounds - 1}: continue_as_new(round + 1)")
    if program.senders:
        lines.append('    await receive("end"); receive all remaining messages')
    if program.delay_s:
        lines.append(f"# The client starts the run with delay={program.delay_s:g}.")
    for sender in program.senders:
        lines.append(
            f"# It sends {sender.name!r} {sender.early} times unasked and once per receive, "
            f"after {sender.delays_s} s."
        )
    if program.cancel is not None:
        wait, seconds = program.cancel
        lines.append(f"# It cancels the run {seconds:g} s after the body has begun wait {wait!r}.")
    if program.changed_step:
        lines.append(f"# A replay passes another argument to {program.changed_step!r}.")
    if program.retries:
        lines.append(f"# It calls retry() up to {program.retries} times.")
    return lines


def _block(block: Block) -> list[str]:
    return [f"    {line}" for node in block for line in _node(node)] or ["    pass"]


def _node(node: Node) -> list[str]:
    match node:
        case Step():
            calls = f"  # calls {node.call or 'nothing'}, then {node.body_call or 'nothing'}"
            return [_step(node) + (calls if node.call or node.body_call else "")]
        case Sleep(label, seconds, durable, from_clock):
            duration = DURATIONS[from_clock].format(seconds)
            return [f"await {'quorate' if durable else 'asyncio'}.sleep({duration})  # {label}"]
        case Receive(label, name, timeout_s, from_clock):
            timeout = (
                "" if timeout_s is None else ", timeout=" + DURATIONS[from_clock].format(timeout_s)
            )
            return [f"await receive({name!r}{timeout})  # {label}"]
        case RealIo(kind="lock"):
            return ["with suppress(UsageError): await host.lock().acquire()"]
        case RealIo(label, kind):
            return [f"await real_io({kind!r})  # {label}"]
        case Patch(label, old, new, since):
            head = f"if patched({label!r}):  # deployed before execution #{since}"
            return [head, *_block((new,)), "else:", *_block((old,))]
        case Raise(label):
            return [f"raise PlannedError({label!r})"]
        case If(label, then, otherwise):
            head = f"if checksum(observed) % 2:  # {label}"
            return [head, *_block(then), "else:", *_block(otherwise)]
        case Try(label, kind, body, handler):
            return [f"try:  # {label}", *_block(body), CLAUSES[kind], *_block(handler)]
        case Deadline(label, kind, seconds, body, from_start):
            limit = f"{seconds:g}{' - elapsed' if from_start else ''}"
            if kind == "timeout":
                head = f"with suppress(TimeoutError): async with timeout({limit}):  # {label}"
                return [head, *_block(body)]
            call = f"with suppress(TimeoutError): await wait_for({label}(), {limit})"
            return [f"async def {label}():", *_block(body), call]
        case Parallel():
            return _parallel(node)


def _step(step: Step) -> str:
    words = [repr(step.label), "self.write" if step.own else "work", f"takes={step.seconds:g}"]
    if step.random_argument:
        words.append("time_left()")
    if step.failures:
        words.append(f"fails={_times(step.failures)}")
    if step.tries > 1:
        words.append(f"retry=Retry({step.tries}, delay={step.pause_s:g})")
    if step.timeout_s is not None:
        words.append(f"timeout={step.timeout_s:g}")
    if step.undo:
        words.append(f"undo={step.undo}")
    if step.undo_failures:
        words.append(f"undo_fails={_times(step.undo_failures)}")
    if step.on_cancel != "stop":
        words.append(f"on_cancel={step.on_cancel!r}")
    call = f"step({', '.join(words)})"
    return f"{step.child} child({call})" if step.child else f"await {call}"


def _times(failures: int) -> str:
    return "always" if failures == ALWAYS else str(failures)


def _parallel(node: Parallel) -> list[str]:
    names = [f"{node.label}_{at}" for at in range(len(node.branches))]
    lines: list[str] = []
    for name, branch in zip(names, node.branches, strict=True):
        lines += [f"async def {name}():", *_block(branch)]
    calls = ", ".join(f"{name}()" for name in names)
    lines.append(JOINS[node.kind].format(calls=calls, timeout=node.timeout_s, width=node.width))
    if node.kind in ("wait_first", "wait_all"):
        lines.append(f"cancel the pending tasks{' and await them' if node.joins else ''}")
    return lines
