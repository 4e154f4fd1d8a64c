"""The CRDT invariants as a Hypothesis state machine over `Scenario`, for real types and mutants."""

from collections.abc import Callable

from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule

from quorate.consistency.crdt.base import Crdt
from tests.consistency.crdt.scenario import Scenario

WHO = st.integers(0, 2)
SMALL = st.integers(0, 3)
WHAT = st.integers(0, 7)
NUMBER = st.integers(0, 6)


def machine_of(make: Callable[..., Crdt]) -> type[RuleBasedStateMachine]:
    """Return the state machine for the CRDTs that `make` creates."""

    class Laws(RuleBasedStateMachine):
        def __init__(self) -> None:
            super().__init__()
            self.scenario = Scenario(make)

        @initialize(whats=st.lists(st.tuples(WHO, WHAT, SMALL), min_size=3, max_size=5))
        def begin(self, whats: list[tuple[int, int, int]]) -> None:
            for who, what, small in whats:
                self.scenario.operate(who, what, small, 1)

        @rule(who=WHO, a=WHAT, b=SMALL, stamp=st.integers(1, 3))
        def operate(self, who: int, a: int, b: int, stamp: int) -> None:
            self.scenario.operate(who, a, b, stamp)

        @rule(who=WHO, a=WHAT, b=SMALL, stamp=st.integers(1, 3))
        def operate_again(self, who: int, a: int, b: int, stamp: int) -> None:
            self.scenario.operate(who, a, b, stamp)

        @rule(to=WHO, number=NUMBER)
        def deliver(self, to: int, number: int) -> None:
            self.scenario.deliver(to, number)

        @rule(to=WHO, first=NUMBER, second=NUMBER)
        def deliver_group(self, to: int, first: int, second: int) -> None:
            self.scenario.deliver_group(to, first, second)

        @rule(to=WHO, source=WHO)
        def sync(self, to: int, source: int) -> None:
            self.scenario.sync(to, source)

        @rule(one=WHO, two=WHO, a=WHAT, b=SMALL, c=WHAT, d=SMALL)
        def race(self, one: int, two: int, a: int, b: int, c: int, d: int) -> None:
            """Two equal replicas diverge and then they merge."""
            self.scenario.sync(one, two)
            self.scenario.sync(two, one)
            self.scenario.operate(one, a, b, 1)
            self.scenario.operate(two, c, d, 1)
            self.scenario.sync(one, two)

        @rule(to=WHO, number=NUMBER)
        def late(self, to: int, number: int) -> None:
            """The newer delta first."""
            self.scenario.deliver(to, number)
            self.scenario.deliver(to, number + 1)

        @rule(who=WHO)
        def wipe(self, who: int) -> None:
            self.scenario.wipe(who)

        @rule(who=WHO, a=WHAT, b=SMALL)
        def forget(self, who: int, a: int, b: int) -> None:
            """A non-owner drops its copy once every host has its updates, and is then used
            again.
            """
            for other in range(3):
                self.scenario.sync(other, who)
            self.scenario.forget(who)
            self.scenario.operate(who, a, b, 2)

        @rule()
        def laws(self) -> None:
            self.scenario.check_laws()

        def teardown(self) -> None:
            self.scenario.end()

    return Laws
