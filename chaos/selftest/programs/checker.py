"""The oracle for generated programs. It reads the history of a run, and nothing of the engine."""

import math
import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from itertools import combinations, pairwise
from operator import attrgetter

from quorate.chaos.selftest.programs.faults import Fault
from quorate.chaos.selftest.programs.history import (
    LATE,
    Attempt,
    Ending,
    Execution,
    History,
    Result,
    Violation,
)
from quorate.chaos.selftest.programs.syntax import ALWAYS, Patch, RealIo, walk

PROMISES = {
    "decisions": "each execution makes the same decisions as the earlier ones",
    "steps": "a finished step is not repeated, and its writes are committed with its result",
    "messages": "no acknowledged message is lost, received twice or received out of order",
    "patches": "a run never starts both branches of a patch",
    "warnings": "no replay reports changed arguments, even if it recomputes a duration",
    "arguments": "a replay with other arguments gets no result until an operator calls `retry()`",
    "undo": "a finished step is undone once, last first, if and only if the run does not succeed",
    "doubts": "the effect of a step with an undo is undone or reported, and no report is false",
    "locks": "a body that asks for a cluster lock gets a UsageError",
    "keys": "an idempotency key is stable across attempts, and new after an undo",
    "children": "a child starts once, and is cancelled and retried with its parent unless detached",
    "calls": "an `exactly_once` call, `run.send` or `host.runs.start` takes effect once",
    "cancel": "a cancelled run ends as cancelled",
    "cleanup": "a cancelled run can do steps in `finally`",
    "retry": "`retry()` is refused if a step has handled the failure, and never without a handler",
    "repeats": "`retry(step)` repeats that step and later ones, with new keys if it goes back",
    "timers": "a wait ends neither early nor much too late",
    "unchanged": "an unchanged program is never suspended and never gets StepsChanged",
    "outcome": "the outcome of a run is that of its body, which sees no unplanned error",
    "ends": "every run ends",
    "hosts": "no host stops itself or leaves an exception unhandled",
}
DOUBT = re.compile(r"step '(\w+)' (?!finished)[^;]* request '(.*?)'")
"""Finds the label and the idempotency key of each step that a warning says has no result."""
OWN_ENDS = ("returned", "raised")
EARLY_S = 0.003
"""Deadlines are stored in whole milliseconds."""
LATE_S = 4.0
"""A wait is too late if it is overdue for this long while no fault is active."""
COMMIT_S = 1.0
"""Without a fault, a commit takes effect on every host within this time."""


def check(history: History, faults: Sequence[Fault]) -> list[Violation]:
    """Return the violations in a history. `faults` are those that may have delayed the run."""
    # The cluster also moves agents by itself, to balance its load.
    moves = [
        Fault(one.began_at, one.began_at, "move")
        for before, one in pairwise(history.executions)
        if one.machine is not before.machine
    ]
    faults = sorted([*faults, *moves], key=lambda fault: fault.start)
    found = list(history.violations)
    for promise, strings in (
        ("decisions", _decisions(history)),
        ("steps", _repeats(history)),
        ("steps", _writes(history)),
        ("messages", _messages(history)),
        ("messages", _late_message(history)),
        ("patches", _patches(history)),
        ("warnings", _warnings(history)),
        ("undo", _undone(history)),
        ("undo", _undo_order(history)),
        ("doubts", _unreported_effects(history)),
        ("doubts", _false_reports(history, faults)),
        ("keys", _keys(history)),
        ("repeats", _named_retries(history)),
        ("children", _children(history)),
        ("calls", _calls(history)),
        ("cancel", _cancellation(history, faults)),
        ("timers", _timers(history, faults)),
        ("outcome", _outcomes(history)),
    ):
        found += [Violation(promise, text) for text in strings]
    return list(dict.fromkeys(found))


def _calm_s(faults: Sequence[Fault], start: float, end: float) -> float:
    """Return the longest time without a fault between `start` and `end`."""
    longest = 0.0
    for fault in faults:
        longest = max(longest, min(fault.start, end) - start)
        start = max(start, fault.end)
    return max(longest, end - start)


def _disturbed(faults: Sequence[Fault], start: float, end: float) -> bool:
    return any(fault.start <= end and start <= fault.end for fault in faults)


# --- the body -------------------------------------------------------------------------------------


def _decisions(history: History) -> Iterator[str]:
    # A cancellation that races with real I/O can reach each execution at a different statement.
    has_io = any(isinstance(node, RealIo) for node in walk(history.program.body))
    for one, other in combinations(history.executions, 2):
        if (one.era, one.round) != (other.era, other.round):
            continue
        last_tick = history.cancel_tick if has_io and one.era == 0 else None
        differences = [
            (tick, f"in task {task}, #{one.number} saw `{first}` but #{other.number} saw `{text}`")
            for task, mine in one.decisions.items()
            for (_, first), (tick, text) in zip(mine, other.decisions.get(task, ()), strict=False)
            if first != text and (last_tick is None or tick < last_tick)
        ]
        if differences and not _is_taken_back(history, one, other):
            yield min(differences)[1]
            return


def _is_taken_back(history: History, one: Execution, later: Execution) -> bool:
    """Whether a timeout ended the first execution, and the later one got a message in its place."""
    pairs = [
        (mine, theirs)
        for task, decisions in one.decisions.items()
        for mine, theirs in zip(decisions, later.decisions.get(task, ()), strict=False)
    ]
    (tick, first), (_, second) = min(pair for pair in pairs if pair[0][1] != pair[1][1])
    is_last = one.outcome in OWN_ENDS and history.log[tick - 1][0] == one.ended_at
    if first.startswith("returned"):  # the timeout of the last message is not an observation
        missed_it = bool(history.sent[LATE]) and not one.received[LATE]
        return missed_it and second == "raised CancelledError"
    if first.endswith("slept") and second.endswith("CancelledError"):  # a receive has now won
        cut_off = (theirs[1] for mine, theirs in pairs if mine[1].endswith("CancelledError"))
        return is_last and any(text.startswith("r") and " = " in text for text in cut_off)
    # A sleep in another task is a timeout too, if it ends the run and thus cancels a receive.
    seen = (decision for decisions in one.decisions.values() for decision in decisions)
    last = (text for at, text in seen if history.log[at - 1][0] == one.ended_at)
    expired = not one.saw_cancel and any(text.endswith(("slept", "timed out")) for text in last)
    is_cut_off = expired and first.startswith("r") and first.endswith(" raised CancelledError")
    return is_last and (first.endswith("timed out") or is_cut_off) and " = " in second


def _messages(history: History) -> Iterator[str]:
    for name in (sender.name for sender in history.program.senders):
        earlier: list[int] = []
        for round_ in range(history.program.rounds):
            longest = earlier
            for one in history.executions:
                if one.round != round_:
                    continue
                got = one.received.get(name, [])
                if one.era:  # on another path, a retried run need not repeat its receives
                    if len(set(got)) < len(got):
                        yield f"#{one.number} received a message {name!r} twice: {got}"
                    continue
                got = earlier + got
                if got != list(range(len(got))):
                    yield f"#{one.number} has received the messages {name!r} as {got}"
                elif _drained(history, one) and len(got) < history.sent[name]:
                    yield f"#{one.number} received {len(got)} of {history.sent[name]} {name!r}"
                longest = max(longest, got, key=len)
            earlier = longest


def _late_message(history: History) -> Iterator[str]:
    is_done = history.endings and history.endings[0].status == "done"
    if is_done and history.sent[LATE] and not any(one.received[LATE] for one in history.executions):
        yield "the last message was acknowledged, but the run ended without it"


def _patches(history: History) -> Iterator[str]:
    started = {(one.era, one.round, one.step) for one in history.attempts if not one.undoes}
    for node in (node for node in walk(history.program.body) if isinstance(node, Patch)):
        if any(step is node.old and (*when, node.new) in started for *when, step in started):
            yield f"both {node.old.label} and {node.new.label} were started"


def _warnings(history: History) -> Iterator[str]:
    if history.warnings and not history.changed_rounds:
        yield f"changed arguments were reported {history.warnings} times"


def _drained(history: History, execution: Execution) -> bool:
    return execution.outcome == "returned" and not history.era


def _outcomes(history: History) -> Iterator[str]:
    for ending in history.endings:
        executions = [one for one in history.executions if one.era == ending.era]
        answers = [one.answer for one in executions if one.outcome == "returned"]
        if ending.status == "done" and ending.answer not in answers:
            yield f"the run answered {ending.answer}, but its body returned {answers}"
        # A body that raises `CancelledError` fails with `Cancelled`.
        own = (one.error.removesuffix("Error") for one in executions)
        if ending.status == "failed" and not any(name and name in ending.error for name in own):
            yield f"the run failed, but not through its own code: {ending.error}"
        asked = history.undo_repaired or (history.cancel_tick is not None and not ending.era)
        if ending.status == "cancelled" and not asked:
            yield "the run ended as cancelled, but nobody cancelled it"


def _cancellation(history: History, faults: Sequence[Fault]) -> Iterator[str]:
    if not history.endings or history.endings[0].status == "cancelled":
        return
    status = history.endings[0].status
    executions = [one for one in history.executions if one.era == 0]
    ends = [one for one in executions if one.outcome in OWN_ENDS]
    if history.cancelled_at is None or not ends:
        return
    # A body that ends before its host hears of the cancellation keeps its own outcome.
    if ends[0].saw_cancel:
        yield f"the body was cancelled, but the run ended as {status}"
    elif _calm_s(faults, history.cancelled_at, ends[0].ended_at) > COMMIT_S:
        yield f"the body went on after cancel() had returned, and the run ended as {status}"


def _timers(history: History, faults: Sequence[Fault]) -> Iterator[str]:
    nodes = walk(history.program.body)
    has_slow_io = any(isinstance(node, RealIo) and node.kind == "gate" for node in nodes)
    for (era, _, label), wait in history.waits.items():
        if wait.ended_at is None:
            continue
        begun = wait.begun_at[0]
        took = f"{label} of {wait.seconds:g} s began at {begun:.3f}, ended at {wait.ended_at:.3f}"
        if wait.expired and not era and wait.ended_at < begun + wait.seconds - EARLY_S:
            yield f"{took}: too early"
        for again in wait.begun_at[1:]:
            # A fault restarts an asyncio timer, and a durable one whose deadline was not stored.
            exposed_until = begun + COMMIT_S if wait.durable else again
            if again <= wait.ended_at and _disturbed(faults, begun, exposed_until):
                begun = again
        due = begun + wait.seconds
        for fault in () if wait.durable else faults:  # a pause delays a step's later attempts
            due += (fault.end - fault.start) * (begun <= fault.start <= due)
        if has_slow_io:  # a replay repeats it before it gets back to the wait
            due = max(due, wait.begun_at[-1])
        # After `retry()`, a recorded result waits for the undone steps that preceded it.
        if not era and _calm_s(faults, due, wait.ended_at) > LATE_S:
            yield f"{took}: too late"
    for attempts in _by_step(history).values():
        for one, following in pairwise(attempts):
            same = one.activation is following.activation and one.era == following.era
            if not same or one.raised_at is None or one.is_turn:
                continue
            if following.at < one.raised_at + one.step.pause_s / 2 - EARLY_S:
                yield f"{following.token} began before the backoff after {one.token} was over"


# --- steps ----------------------------------------------------------------------------------------


def _by_step(history: History) -> dict[tuple[int, str], list[Attempt]]:
    """Return the attempts of each step, without its undos, by round and label."""
    found: dict[tuple[int, str], list[Attempt]] = defaultdict(list)
    for one in history.attempts:
        if not one.undoes:
            found[one.round, one.step.label].append(one)
    return found


def _undone_at(history: History) -> dict[str, int]:
    """Return the tick at which each result was first undone."""
    # An attempt on a stalled host can return after the attempt that replaced it.
    returns = [(one.token, one.returned) for one in history.attempts if one.undoes and one.returned]
    return dict(sorted(returns, reverse=True))


def _repeats(history: History) -> Iterator[str]:
    by_step, undone = _by_step(history), _undone_at(history)
    for result in history.results:
        for one in by_step.get((result.round, result.label), ()):
            if one.tick <= result.tick or _cleans_up_again(one, result.era):
                continue
            if _may_repeat(history, result.token or result.label, result.era, one.era):
                continue
            if result.token is None:
                if one.era == result.era or _was_handled(history, result):
                    yield f"{one.token} began after the body had handled or seen the step's error"
            elif one.era == result.era or result.token not in undone:
                yield f"{one.token} began after the body had seen the result {result.token}"
    for attempts in by_step.values():
        for one, later in combinations(attempts, 2):
            kept = any(one.token in end.listed and end.tick < later.tick for end in history.endings)
            kept = kept and not _may_repeat(history, one.token, one.era, later.era)
            if kept and one.token not in undone and not _cleans_up_again(later, one.era):
                yield f"{later.token} began after watch() had listed {one.token}"
            if one.returned and _same_stay(one, later):
                yield f"{later.token} began after {one.token} had returned on the same host"
        for one in attempts:
            # The end of a body interrupts its steps, and a late message may take that end back.
            ends = (end.ended_at for end in history.executions if end.outcome in OWN_ENDS)
            until = min((at for at in ends if at >= one.at), default=math.inf)
            following = (other for other in attempts if one.at <= other.at <= until)
            if sum(_same_stay(one, other) for other in following) > one.step.tries:
                yield f"{one.step.label} had more than {one.step.tries} attempts on one host"


def _may_repeat(history: History, result: str, era: int, later_era: int) -> bool:
    """Whether a `retry(step)` between two eras has not kept a result, or a failed step's label."""
    retries = history.named_retries
    return any(era < retry.era <= later_era and result not in retry.kept for retry in retries)


def _named_retries(history: History) -> Iterator[str]:
    for retry in history.named_retries:
        for result in history.results:
            if result.era >= retry.era and result.token in retry.repeated:
                yield f"after retry(step), the body got {result.token} again"
        old_keys = {history.attempt_of(token).key for token in retry.repeated}
        for attempt in history.attempts if retry.renews_keys else ():
            if attempt.era >= retry.era and not attempt.undoes and attempt.key in old_keys:
                yield f"retry(step) went back, but {attempt.token} reused the key {attempt.key!r}"


def _was_handled(history: History, failure: Result) -> bool:
    """Whether the body caught an error and then finished another step. If it raised an error of
    its own right away, the caught one may count as the failure that ended the run."""
    if history.cancel_tick and any(isinstance(n, RealIo) for n in walk(history.program.body)):
        # The cancellation can reach the last execution while it repeats the I/O of its handler.
        site = attrgetter("era", "round", "label")
        if [other for other in history.results if site(other) == site(failure)][-1].handled is None:
            return False
    return failure.handled is not None and any(
        history.attempt_of(one.token).tick > failure.handled
        for one in history.results
        if one.token and one.era == failure.era
    )


def _cleans_up_again(attempt: Attempt, earlier_era: int) -> bool:
    """Whether it is a step in `finally`, which a retried run may do once more."""
    return attempt.step.label.startswith("c") and attempt.era != earlier_era


def _same_stay(one: Attempt, other: Attempt) -> bool:
    """Whether no fault and no `retry()` can explain that both attempts were made."""
    return one.activation is other.activation and one.era == other.era and not one.is_turn


def _writes(history: History) -> Iterator[str]:
    undone = _undone_at(history)
    for ending in history.endings:
        for entry, times in Counter(ending.written).items():
            if times > 1:
                yield f"the write of {entry} was committed {times} times"
        for one in history.attempts:
            if one.undoes or not one.step.own or one.era != ending.era:
                continue
            written = one.token in ending.written
            if not written and one.token in _finished(history, ending):
                yield f"{one.token} has a result, but its write was not committed"
            known = one.token in ending.listed or one.token in undone
            if written and not known and not _continued(history, one.round, ending):
                yield f"the write of {one.token} was committed, but watch() does not list it"


def _keys(history: History) -> Iterator[str]:
    undone = _undone_at(history)
    for one, later in combinations(history.attempts, 2):
        same_step = one.step is later.step and one.round == later.round
        same_call = same_step and one.undoes == later.undoes
        if same_call and one.era == later.era:
            if one.key != later.key:
                yield f"attempts of {one.step.label} had the keys {one.key!r} and {later.key!r}"
        elif one.key == later.key:
            if not same_call:
                yield f"different calls for {one.token} and {later.token} had the key {one.key!r}"
            elif one.token in undone and one.token != later.token:
                yield f"{one.token} was undone, but {later.token} reused the key {one.key!r}"


def _calls(history: History) -> Iterator[str]:
    for entry, times in Counter(history.effects).items():
        # `retry(step)` starts a body's later runs again, and its other calls if it goes back.
        step = history.steps.get(entry.rpartition("-call")[0])
        retries = history.named_retries if step else ()
        is_start = step is not None and step.body_call == "runs.start"
        if times > 1 + sum(is_start or retry.goes_back for retry in retries):
            yield f"the call {entry!r} took effect {times} times"


def _children(history: History) -> Iterator[str]:
    for (_, label), attempts in _by_step(history).items():
        if attempts[0].step.child and any(
            one.key != later.key and not _may_repeat(history, one.token, one.era, later.era)
            for one, later in pairwise(attempts)
        ):
            yield f"{label} was started as more than one child run"
    for ending in history.endings:
        for id_, status in ending.children.items():
            round_, step = history.children[id_]
            if status == "NotFound" and not _continued(history, round_, ending):
                yield f"the child {id_} was deleted before its parent"
            elif step.child == "detach":
                if status == "cancelled":
                    yield f"the detached child {id_} was cancelled"
            elif ending.status != "done" and status in ("running", "waiting"):
                yield f"the run is {ending.status}, but its child {id_} is {status}"
    for one in (one for one in history.attempts if one.step.child in ("await", "start")):
        for undo in history.attempts:
            if undo.undoes and _same_stay(one, undo) and undo.tick < (one.returned or one.tick):
                yield f"the child {one.token} went on after the undo of {undo.token} had begun"
        if sum(ending.error.endswith(f" {one.token}") for ending in history.endings) > 1:
            yield f"retry() did not retry the failed child {one.token}"


# --- undo -----------------------------------------------------------------------------------------


def _finished(history: History, ending: Ending) -> set[str]:
    """Return the results that certainly count at this ending."""
    seen = {one.token for one in history.results if one.token and one.era <= ending.era}
    return {*seen, *ending.listed, *ending.written, *ending.undisturbed}


def _continued(history: History, round_: int, ending: Ending) -> bool:
    """Whether the round called `continue_as_new` before this ending."""
    return any(
        one.round == round_ and one.era <= ending.era and one.outcome == "continued"
        for one in history.executions
    )


def _undone(history: History) -> Iterator[str]:
    undone = _undone_at(history)
    undos = [one for one in history.attempts if one.undoes]
    for ending in history.endings:
        if ending.status == "done":
            for one in undos:
                if one.era == ending.era:
                    yield f"{one.token} was undone, but the run succeeded"
            continue
        finished = _finished(history, ending)
        for one in history.attempts:
            if one.undoes or not one.step.undo or one.token not in finished:
                continue
            if _continued(history, one.round, ending):  # `continue_as_new` makes a round final
                continue
            lost = one.step.undo == "method" and f"undo {one.token}" not in ending.written
            if lost or undone.get(one.token, ending.tick) >= ending.tick:
                yield f"{one.token} finished and the run is {ending.status}, but it was not undone"
    for one in undos:
        if any(other.round > one.round and other.era <= one.era for other in history.executions):
            yield f"{one.token} was undone, although the run had continued as new"
    for one, later in combinations(undos, 2):
        repeated = one.token == later.token and one.returned
        if repeated and (_same_stay(one, later) or one.era != later.era):
            yield f"{one.token} was undone twice"
    for result in history.results:
        if any(one.token == result.token and one.era < result.era for one in undos):
            yield f"after retry(), the body got {result.token}, which had been undone"


def _unreported_effects(history: History) -> Iterator[str]:
    """An attempt has had an effect unless it raised or was rolled back. Attempts with the same
    idempotency key have one effect."""
    for ending in history.endings:
        undone = {
            history.attempt_of(token).key
            for token, tick in _undone_at(history).items()
            if tick < ending.tick
        }
        for one in history.attempts:
            has_effect = not (one.undoes or one.step.own or one.raised_at) and one.era <= ending.era
            is_final = ending.status == "done" or _continued(history, one.round, ending)
            is_named = one.step.label in ending.not_undone or repr(one.step.label) in ending.warning
            if one.step.undo and has_effect and not (is_final or is_named or one.key in undone):
                yield f"{one.token} may have had an effect, but is neither undone nor reported"


def _false_reports(history: History, faults: Sequence[Fault]) -> Iterator[str]:
    for ending in history.endings:
        for label, key in DOUBT.findall(ending.warning):
            tokens = {one.token for one in history.attempts if one.key == key}
            if tokens.intersection(ending.listed):
                yield f"the warning names {label}, which has a result"
            if not tokens and not _disturbed(faults, history.log[0][0], history.now):
                yield f"the warning names {label}, which never began"


def _undo_order(history: History) -> Iterator[str]:
    """Check the steps whose order is certain: one began after the body had seen the other."""
    seen = {one.token: one.tick for one in reversed(history.results)}
    undos = [one for one in history.attempts if one.undoes]
    for one, later in combinations(undos, 2):
        if one.era != later.era or later.step.undo_failures == ALWAYS or one.token not in seen:
            continue
        if seen[one.token] < history.attempt_of(later.token).tick:
            yield f"{one.token} was done before {later.token}, but its undo began first"
