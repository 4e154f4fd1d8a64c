"""The linearizability search of Wing & Gong 1993, with the configuration cache of Lowe 2017.

The search uses a model only through `step(state, code)`, which returns the next state or None. An
operation with an unknown outcome may take effect at any time after its invocation, or never.

Two pruning rules make histories of unique values nearly linear. A read is applied as soon as the
state matches it, without backtracking, because that never rules out a valid order. The search also
never leaves a state that a pending operation needs if no pending operation can restore it.

A configuration is the state and the set of applied operations. The set is stored as a prefix length
and a bit mask, so it stays small in long histories. Unknown operations have a separate mask and are
tried last.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Sequence
from typing import Any, NamedTuple

from quorate.consistency.check.history import NEVER

State = Hashable
Code = Any
Step = Callable[[Any, Code], State | None]

STEPS_MAX = 2_000_000
IMPURE, PURE = -1, -2
"""Stack markers for known operations. An unknown operation is marked by its index."""


class Call(NamedTuple):
    """An operation as the search sees it. `ended` is `NEVER` when the outcome is unknown."""

    invoked: int
    ended: int
    code: Code
    pure: bool = False
    """Whether the operation never changes the state, like a read."""
    needs: State | None = None
    """The only state in which `step` accepts it, if there is only one."""
    gives: State | None = None
    """The only state it can lead to, if there is only one."""


class Search(NamedTuple):
    """The result of a search.

    Attributes:
        linearizable: True or False, or None if the budget ran out.
        steps: The number of steps used.
        order: The indexes in `calls` of a valid order, if one was found.
        stuck: Otherwise, the index of the operation that no order could get past.
    """

    linearizable: bool | None
    steps: int
    order: tuple[int, ...] = ()
    stuck: int = -1


class _Lists:
    """Calls and returns in order of time, as linked arrays. Entry `2n` is the head and the end."""

    def __init__(self, calls: Sequence[Call], known: list[int]) -> None:
        events = sorted(
            [(calls[c].invoked, 0, i) for i, c in enumerate(known)]
            + [(calls[c].ended, 1, i) for i, c in enumerate(known)]
        )
        count = len(events)
        self.position = [event[0] for event in events] + [NEVER]
        self.operation = [event[2] if event[1] == 0 else -1 - event[2] for event in events]
        self.operation.append(-1 - len(known))
        """i for the call of operation i, -1 - i for its return."""
        self.return_of = [0] * len(known)
        for entry, (_, kind, i) in enumerate(events):
            if kind:
                self.return_of[i] = entry
        self.next = [*range(1, count + 1), 0]
        self.previous = [count, *range(count)]

    def lift(self, call: int, back: int) -> None:
        """Unlink a call and its return."""
        following = self.next
        previous = self.previous
        before = previous[call]
        behind = following[call]
        following[before] = behind
        previous[behind] = before
        before = previous[back]
        behind = following[back]
        following[before] = behind
        previous[behind] = before

    def unlift(self, call: int, back: int) -> None:
        """Undo `lift`."""
        following = self.next
        previous = self.previous
        following[previous[back]] = back
        previous[following[back]] = back
        following[previous[call]] = call
        previous[following[call]] = call


def search(calls: Sequence[Call], initial: State, step: Step, steps_max: int = STEPS_MAX) -> Search:
    """Find an order of the calls that respects real time and that `step` accepts.

    This is one function for speed. `entry` walks the calls up to the first return. The search first
    applies all matching pure calls, then tries one impure call, and at the return tries an unknown
    one.
    """
    by_call = sorted(range(len(calls)), key=lambda i: calls[i].invoked)
    known = [i for i in by_call if calls[i].ended != NEVER]
    maybe = [i for i in by_call if calls[i].ended == NEVER]
    lists = _Lists(calls, known)
    following = lists.next
    operation = lists.operation
    position = lists.position
    return_of = lists.return_of
    codes = [calls[i].code for i in known]
    pure = [calls[i].pure for i in known]
    needs = [calls[i].needs for i in known]
    gives = [calls[i].gives for i in known]
    maybe_gives = [calls[i].gives for i in maybe]
    tracked = all(call.pure or call.gives is not None for call in calls)
    # For each state, count the pending operations that require it and that produce it.
    zeros = dict.fromkeys((None, initial, *needs, *gives, *maybe_gives), 0)
    needed = {**zeros, **Counter(needs)}
    given = {**zeros, **Counter(gives + maybe_gives)}
    maybe_codes = [calls[i].code for i in maybe]
    maybe_from = [calls[i].invoked for i in maybe]
    count = len(known)
    maybe_count = len(maybe)
    head = 2 * len(known)

    seen: set[tuple[int, int, int, State]] = set()
    stack: list[tuple[int, int, State, int, int, int]] = []
    state, base, bits, taken = initial, 0, 0, 0
    entry = following[head]
    unknown = 0
    pure_pass = True
    done = deepest = steps = 0
    stuck = -1
    while done < count:
        i = operation[entry]
        if i >= 0:  # a call: may it take effect now?
            if pure[i] is not pure_pass:
                entry = following[entry]
                continue
            steps += 1
            if (after := step(state, codes[i])) is None:
                entry = following[entry]
                continue
            new_base = base
            new_bits = bits | 1 << (i - base)
            if new_bits & 1:
                full = (new_bits ^ (new_bits + 1)).bit_length() - 1
                new_base += full
                new_bits >>= full
            if not pure_pass:
                free = not tracked or given[state] or needed[state] <= (needs[i] == state)
                configuration = (new_base, new_bits, taken, after)
                if configuration in seen or not (free or after == state):
                    entry = following[entry]
                    continue
                seen.add(configuration)
            stack.append((entry, PURE if pure_pass else IMPURE, state, base, bits, taken))
            state = after
            base = new_base
            bits = new_bits
            done += 1
            if tracked:
                needed[needs[i]] -= 1
                given[gives[i]] -= 1
            goes_on = following[entry]
            lists.lift(entry, return_of[i])
            if pure_pass:
                entry = goes_on if goes_on != return_of[i] else following[goes_on]
            else:
                entry = following[head]
                unknown = 0
                pure_pass = True
            continue
        if pure_pass:  # no more pure calls match this state
            entry = following[head]
            pure_pass = False
            continue
        # A return: later calls must wait, but unknown operations may take effect before it.
        if done >= deepest:
            deepest = done
            stuck = -1 - i
        limit = position[entry]
        while unknown < maybe_count and maybe_from[unknown] < limit:
            if not taken >> unknown & 1:
                steps += 1
                after = step(state, maybe_codes[unknown])
                free = not tracked or given[state] or not needed[state]
                if after is not None and after != state and free:
                    configuration = (base, bits, taken | 1 << unknown, after)
                    if configuration not in seen:
                        break
            unknown += 1
        else:
            if steps > steps_max:
                return Search(None, steps, (), known[stuck])
            how = PURE
            while how == PURE:
                if not stack:
                    return Search(False, steps, (), known[stuck])
                entry, how, state, base, bits, taken = stack.pop()
                if how < 0:
                    i = operation[entry]
                    lists.unlift(entry, return_of[i])
                    done -= 1
                    if tracked:
                        needed[needs[i]] += 1
                        given[gives[i]] += 1
            if how < 0:
                entry = following[entry]
                unknown = 0
            else:
                unknown = how + 1
                given[maybe_gives[how]] += 1
            continue
        seen.add(configuration)
        stack.append((entry, unknown, state, base, bits, taken))
        given[maybe_gives[unknown]] -= 1
        state = after
        taken = taken | 1 << unknown
        entry = following[head]
        unknown = 0
        pure_pass = True
    order = [known[operation[e]] if how < 0 else maybe[how] for e, how, *_ in stack]
    return Search(True, steps, tuple(order))
