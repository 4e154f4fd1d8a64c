"""The timeline interpreter, on a stage that only records what is done to it."""

import asyncio
from collections.abc import Mapping
from math import inf
from random import Random
from typing import Any

import pytest

from quorate.chaos.experiment.model import Action
from quorate.chaos.experiment.timeline_runner import Timeline, resolve
from quorate.chaos.faults.partitions import Pair
from quorate.chaos.live.cluster.links import OPEN, Condition
from quorate.chaos.process.errors import LabError
from quorate.chaos.virtual.cluster import run

pytestmark = pytest.mark.slow

HOSTS = ("a", "b", "c", "d", "e")
START_S = 0.5


class Stage:
    """Hosts take `START_S` to start. The first one that can lead does."""

    def __init__(self) -> None:
        self.down: set[str] = set()
        self.paused: set[str] = set()
        self.links: dict[Pair, Condition] = {}
        self.disk_changes: list[tuple[int, str, float]] = []
        self._began_s: float | None = None

    def now(self) -> float:
        now = asyncio.get_running_loop().time()
        if self._began_s is None:
            self._began_s = now
        return now - self._began_s

    def running(self, host: str) -> bool:
        return host not in self.down

    async def leader(self, within_s: float) -> str:
        able = [host for host in HOSTS if host not in self.down | self.paused]
        if len(able) < 3:
            raise LabError("no leader")
        return able[0]

    async def set_links(self, links: Mapping[Pair, Condition]) -> None:
        self.links = {pair: one for pair, one in {**self.links, **links}.items() if one != OPEN}

    async def set_disk(self, host: str, delay_s: float) -> None:
        assert host not in self.down | self.paused
        self.disk_changes.append((round(self.now()), host, delay_s))

    async def kill(self, host: str) -> None:
        self.down.add(host)
        self.paused.discard(host)

    stop = kill

    async def start(self, host: str) -> None:
        await asyncio.sleep(START_S)  # tidy-ok: virtual time
        self.down.remove(host)

    async def ready(self, host: str, within_s: float) -> None:
        await asyncio.sleep(START_S)  # tidy-ok: virtual time

    def pause(self, host: str) -> None:
        self.paused.add(host)

    def resume(self, host: str) -> None:
        self.paused.discard(host)


class Played:
    """Runs the actions for 10 s. The lists hold the state at 0.25 s past each second."""

    def __init__(self, *actions: Action) -> None:
        self.stage = Stage()
        self.events: list[dict[str, Any]] = []
        self.links: list[dict[Pair, Condition]] = []
        self.down: list[str] = []
        self.paused: list[str] = []
        run(self._play(actions))

    async def _play(self, actions: tuple[Action, ...]) -> None:
        timeline = Timeline(self.stage, HOSTS, self.events.append, send=None)
        task = asyncio.ensure_future(timeline.run(actions, 10))
        for _ in range(10):
            await asyncio.sleep(0.25)  # tidy-ok: virtual time
            self.links.append(self.stage.links)
            self.down.append("".join(sorted(self.stage.down)))
            self.paused.append("".join(sorted(self.stage.paused)))
            await asyncio.sleep(0.75)  # tidy-ok: virtual time
        await task
        self.failures = timeline.failures
        self.texts = [event["text"] for event in self.events if event["phase"] == "begin"]


def test_faults_on_one_link_end_independently() -> None:
    ends = (("a",), ("b",))
    played = Played(
        Action("latency", 1, 6, groups=ends, delay_s=0.08),
        Action("latency", 2, 4, groups=ends, delay_s=0.02),
        Action("cut", 3, 1, groups=ends),
        Action("isolate", 3, 2, ("a",)),
    )
    there = [links.get(("a", "b"), OPEN) for links in played.links[:8]]
    seen = [one.latency_ms if one.kind == "slow" else one.kind for one in there]
    assert seen == ["open", 80, 100, "black_hole", "black_hole", 100, 80, "open"]


def test_a_cut_goes_one_way() -> None:
    played = Played(Action("cut", 1, 1, groups=(("leader",), ("follower", "follower"))))
    assert set(played.links[1]) == {("a", "b"), ("a", "c")}
    assert played.texts == ["cut from the leader (a) to b, c"]


def test_roles_are_resolved_when_an_action_starts() -> None:
    played = Played(Action("kill", 1, 3, ("leader",)), Action("kill", 2, 1, ("leader",)))
    assert played.texts == ["kill the leader (a)", "kill the leader (b)"]
    assert played.down[:6] == ["", "a", "ab", "ab", "a", ""]


def test_heal_ends_pauses_and_cuts_and_start_ends_kills() -> None:
    played = Played(
        Action("partition", 1, groups=(("a", "b"), ("others",))),
        Action("pause", 1, hosts=("b",)),
        Action("kill", 1, hosts=("c", "d")),
        Action("heal", 2),
        Action("start", 3, hosts=("c",)),
    )
    assert [len(links) for links in played.links[:3]] == [0, 12, 0]
    assert played.paused[:3] == ["", "b", ""]
    assert played.down[:5] == ["", "cd", "cd", "cd", "d"]


def test_a_host_stays_paused_until_its_last_pause_ends() -> None:
    played = Played(Action("pause", 1, 2, ("b",)), Action("pause", 2, 2, ("b",)))
    assert played.paused[:5] == ["", "b", "b", "b", ""]


def test_a_fault_can_follow_the_end_of_another_at_once() -> None:
    played = Played(Action("kill", 1, 1, ("b",)), Action("kill", 2, 2, ("b",)))
    assert (played.failures, played.texts) == ([], ["kill b", "kill b"])


def test_a_rolling_restart_takes_one_host_at_a_time() -> None:
    played = Played(Action("rolling-restart", 0, 10, ("all",)))
    assert played.down == ["a", "", "b", "", "c", "", "d", "", "e", ""]


@pytest.mark.parametrize(
    ("action", "why"),
    [
        (Action("isolate", 2, 1, ("leader",)), "no leader"),
        (Action("pause", 2, 1, ("a",)), "host a is not running"),
        (Action("start", 2, hosts=("e",)), "no action has stopped e"),
    ],
)
def test_an_action_that_cannot_be_applied_is_reported(action: Action, why: str) -> None:
    played = Played(Action("kill", 1, hosts=("a", "b", "c")), action)
    assert played.failures == [f"{action.kind} at 2 s could not be applied: {why}"]
    assert [event["phase"] for event in played.events].count("skipped") == 1


def test_a_follower_is_running_and_not_otherwise_named() -> None:
    groups = [["follower", "b"], ["leader"], ["others"]]
    assert resolve(groups, HOSTS, "bcde", "c") == [["d", "b"], ["c"], ["a", "e"]]
    with pytest.raises(LabError, match="follower"):
        resolve([["follower"]], HOSTS, "c", "c")


@pytest.mark.parametrize("seed", range(30))
def test_every_fault_of_a_generated_timeline_ends_once(seed: int) -> None:
    rng = Random(seed)
    kinds = "isolate partition cut latency heal kill stop start restart pause rolling-restart"
    actions: list[Action] = []
    for at_s in sorted(rng.randrange(20) / 2 for _ in range(12)):
        kind: Any = rng.choice(kinds.split())
        one, other = rng.sample((*HOSTS, "leader", "follower", "followers"), 2)
        groups = ((one,), (other,)) if kind in ("partition", "cut", "latency") else ()
        actions.append(Action(kind, at_s, rng.choice((None, 0.5, 3)), (one,), groups, 0.05))
    played = Played(*actions)
    begun, ended = (
        sorted(event["id"] for event in played.events if event["phase"] == phase)
        for phase in ("begin", "end")
    )
    assert begun == ended
    assert not (played.stage.links or played.stage.down or played.stage.paused)


def test_disk_faults_add_up_and_end_independently() -> None:
    played = Played(
        Action("slow-disk", 1, None, ("leader",), delay_s=0.5),
        Action("slow-disk", 2, 4, ("a",), delay_s=2),
        Action("stalled-disk", 3, 1, ("a",)),
        Action("heal", 8),
    )
    delays = [(at_s, delay_s) for at_s, _, delay_s in played.stage.disk_changes]
    assert delays == [(1, 0.5), (2, 2.5), (3, inf), (4, 2.5), (6, 0.5), (8, 0)]
    assert played.texts[0] == "slow the disk of the leader (a) by 500 ms"


def test_a_paused_host_gets_its_disk_fault_when_it_resumes() -> None:
    played = Played(Action("pause", 1, 3, ("b",)), Action("stalled-disk", 2, 4, ("b",)))
    assert played.stage.disk_changes == [(4, "b", inf), (6, "b", 0)]
    assert played.paused[3:5] == ["b", ""]


@pytest.mark.parametrize(("kind", "healed"), [("kill", []), ("stop", [(2, "b", 0)])])
def test_a_disk_fault_ends_with_its_process(kind: Any, healed: list[Any]) -> None:
    played = Played(
        Action("stalled-disk", 1, None, ("b",)),
        Action(kind, 2, 1, ("b",)),
        Action("stalled-disk", 5, 1, ("b",)),
    )
    assert played.stage.disk_changes == [(1, "b", inf), *healed, (5, "b", inf), (6, "b", 0)]
    assert played.failures == []


def test_the_lowest_bandwidth_applies_together_with_the_latency() -> None:
    ends = (("a",), ("b",))
    played = Played(
        Action("bandwidth", 1, 4, groups=ends, rate_kb_s=100),
        Action("bandwidth", 2, 1, groups=ends, rate_kb_s=10),
        Action("latency", 4, 2, groups=ends, delay_s=0.08),
    )
    toxics = [links.get(("b", "a"), OPEN).toxics() for links in played.links[1:7]]
    fast, slow, late = {"rate": 100}, {"rate": 10}, {"latency": 80, "jitter": 0}
    seen = [[toxic.attributes for toxic in each] for each in toxics]
    assert seen == [[fast], [slow], [fast], [fast, late], [late], []]
