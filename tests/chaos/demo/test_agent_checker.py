"""The demo's checks of agents detect every kind of violation."""

import asyncio
from types import SimpleNamespace

import pytest

from quorate.chaos.demo import agents
from quorate.chaos.demo.agent_checker import KINDS, check, guarantees
from quorate.chaos.demo.view import View
from quorate.core.errors import Timeout
from tests.chaos.workloads.written import Pen

pytestmark = pytest.mark.slow

SHOP = "shop:1"
GOOD = {
    # (total, epoch), or the outcome of a sale that was not acknowledged
    "sales": [(1, 5), (2, 5), "unknown", "fail", (3, 9), (4, 9)],
    "final": 4,
    # (turn, host, token): the second turn is cut short by a newer epoch
    "effects": [("x", "a", 5), ("x", "a", 5), ("y", "a", 5), ("z", "b", 9), ("z", "b", 9)],
    "lines": [["a", 1], ["b", 1], ["a", 2], ["b", 3]],
}
CALM = {
    "calls": {"acked": 1234},
    "moves": {"lines": 56, "failed": 0},
    "owner": {"gone": True},
    "kill": {"back": True},
}


def checked(**changes):
    run, pen = GOOD | changes, Pen()
    for sale in run["sales"]:
        if sale == "unknown":
            pen.lost("client", "turn", SHOP)
        elif sale == "fail":
            pen.begin("client", "turn", SHOP)
            pen.recorder.fail("client")
        else:
            pen.ok("client", "turn", SHOP, result=sale[0], witness=sale[::-1])
    for place, (turn, host, token) in enumerate(run["effects"], 1):
        pen.ok(turn, "effect", SHOP, token, host=host, witness=(0, place))
    pen.begin("y", "effect", SHOP, 5, host="a")
    pen.recorder.fail("y", "rejected for its stale token")
    for sender, number in (("a", 1), ("a", 2), ("b", 3)):
        pen.ok("client", "line", sender, number)
    pen.ok("client", "lines", "scribe", result=run["lines"])
    if run["final"] == "not found":
        pen.begin("client", "final", SHOP)
        pen.recorder.fail("client")
    elif run["final"] is not None:
        pen.ok("client", "final", SHOP, result=run["final"])
    return check(pen.history())


def broken(record):
    return [one.label for one in guarantees(CALM | checked() | record) if not one.held]


def test_a_good_run_has_no_violation() -> None:
    assert checked() == {**dict.fromkeys(KINDS, 0), "checked": 4 + 5 + 3, "examples": []}
    assert broken({}) == []


def test_an_unknown_sale_may_have_happened() -> None:
    assert checked(final=5)["examples"] == []


VIOLATIONS = {
    "one total is returned twice": ("lost", {"sales": [(1, 5), (1, 5)], "final": 2}),
    "a sale is lost": ("lost", {"final": 3}),
    "a sale is lost below a later one": ("lost", {"sales": [(1, 5), (2, 5), (2, 9)], "final": 2}),
    "the shop is gone": ("lost", {"final": "not found"}),
    "the total was not read": ("lost", {"final": None}),
    "a rejected sale happened": ("doubled", {"final": 6}),
    "a total goes back in time": ("disordered", {"sales": [(2, 5), (1, 5)], "final": 2}),
    "an old epoch counts on": ("disordered", {"sales": [(1, 9), (2, 5)], "final": 2}),
    "two turns overlap": ("overlapping", {"effects": [(turn, "a", 5) for turn in "xzx"]}),
    "two hosts have one token": ("overlapping", {"effects": [("x", "a", 5), ("z", "b", 5)]}),
    "an old token is accepted": ("outdated", {"effects": [("z", "b", 9), ("x", "a", 5)]}),
    "a line arrives twice": ("doubled", {"lines": [["a", 1], ["a", 2], ["a", 2], ["b", 3]]}),
    "lines are swapped": ("disordered", {"lines": [["a", 2], ["a", 1], ["b", 3]]}),
    "a line is missing": ("lost", {"lines": [["a", 1], ["b", 3]]}),
    "a sender is missing": ("lost", {"lines": [["a", 1], ["a", 2]]}),
}
LABELS = {
    "lost": "none of the 1234 acknowledged calls was lost",
    "doubled": "applied twice",
    "disordered": "out of order",
    "overlapping": "never overlapped",
    "outdated": "stale epoch",
}


@pytest.mark.parametrize("name", VIOLATIONS)
def test_each_violation_breaks_its_guarantee(name: str) -> None:
    kind, changes = VIOLATIONS[name]
    record = checked(**changes)
    assert [one for one in KINDS if record[one]] == [kind]
    assert record["examples"][0].startswith(kind)
    [label] = broken(record)
    assert LABELS[kind] in label


def test_a_turn_that_continues_beside_a_newer_one_is_found() -> None:
    record = checked(effects=[("x", "a", 5), ("z", "b", 9), ("x", "a", 5)])
    assert record["outdated"] and record["overlapping"]


class Faked(agents.AgentScenario):
    """Answers each method from a list, without processes."""

    def __init__(self, history=None, **answers):
        async def anything(*_):
            return "a"

        self.hosts, self._answers = ("a", "b", "c"), answers
        self.cluster = SimpleNamespace(answering=["a"], leader=anything, kill=anything)
        self.folder = SimpleNamespace(history=lambda: history)

    async def must(self, host, method, /, **arguments):
        answers = self._answers.get(method, [{"began": 0.0, "at": 0.0}])
        return answers.pop(0) if len(answers) > 1 else answers[0]


def test_a_failed_call_to_the_moving_agent_is_found(monkeypatch) -> None:
    monkeypatch.setattr(agents, "BETWEEN_MOVES_S", 0)
    pen = Pen()
    pen.ok("x", "line", "a", 1)
    pen.lost("y", "line", "a", 2)
    moves = asyncio.run(agents.move_scribe(Faked(pen.history()), 1))
    assert broken({"moves": moves}) == ["none of the 2 calls to the moving agent failed"]


@pytest.mark.parametrize(("left", "gone"), [({}, True), ({"branch:3": "a"}, False)])
def test_an_agent_that_outlives_its_owner_is_found(left, gone) -> None:
    before = {f"branch:{n}": "a" for n in range(agents.BRANCHES)}
    owner = asyncio.run(agents.stop_owner(Faked(locate=[{"hosts": before}, {"hosts": left}])))
    expected = ["stopping an owner stopped its agents on every host"]
    assert broken({"owner": owner}) == ([] if gone else expected)


@pytest.mark.parametrize(("now", "back"), [({SHOP: "a"}, True), ({SHOP: "b"}, False), ({}, False)])
def test_an_agent_that_does_not_leave_the_killed_host_is_found(now, back) -> None:
    places = [{"scribe": "c"}, {SHOP: "b"}, now]
    scenario = Faked(
        locate=[{"hosts": hosts, "epochs": {SHOP: 5}} for hosts in places],
        probe=[{"sales": {SHOP: [1, 9, 0.0]}}],
    )
    kill = asyncio.run(agents.kill_follower(scenario, [SHOP], View(silent=True)))
    expected = ["every agent of the killed host recovered on another host"]
    assert broken({"kill": kill}) == ([] if back else expected)


def test_an_agent_has_recovered_only_when_a_newer_epoch_answers() -> None:
    old, new = {"sales": {SHOP: [2, 5, 2.5]}}, {"sales": {SHOP: [3, 9, 4.5]}}
    waiting = Faked(probe=[old, new]).recovery_times({SHOP: 5}, 2.25, 1, float("inf"))
    assert asyncio.run(waiting) == [2.25]
    with pytest.raises(Timeout, match="1 agents to answer again"):
        asyncio.run(Faked(probe=[old]).recovery_times({SHOP: 5}, 0, 1, 0))


def test_percentiles_are_nearest_rank_and_zero_without_values() -> None:
    assert agents._percentiles([]) == {"p50_ms": 0.0, "p99_ms": 0.0}
    assert agents._percentiles([n / 1000 for n in range(1, 101)]) == {"p50_ms": 50, "p99_ms": 99}
