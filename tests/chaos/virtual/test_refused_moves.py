"""The checker tells a move that wrongly says `not_applied` from a later move by a host itself."""

import asyncio

import pytest

from quorate.chaos.selftest.subjects.agents import subject
from quorate.chaos.selftest.subjects.agents.clients import agents_of
from quorate.chaos.selftest.subjects.agents.internals import engine_of
from quorate.chaos.virtual.cluster import run
from quorate.chaos.virtual.options import Options
from quorate.chaos.virtual.run import Run
from tests.combined.overload.load import Worker, cluster_of

pytestmark = pytest.mark.slow

NAME = "n0"


async def drain(source, target):
    await agents_of(source).drain(timeout=2)
    await agents_of(source).undrain()


async def rebalance(source, target):
    await engine_of(source).parts.placement.balancer.move(NAME, target.id)


def findings_of(move_later) -> list[str]:
    """A client's move to a drained host is refused. Then a host moves the agent there itself."""
    steps = []

    class Scenario(subject.AgentsSubject):
        def begin(self) -> None:
            super().begin()
            self.world.queue.after(0.5, self._start)

        def _start(self) -> None:
            source = self.world.machines[self.observer.present[NAME].host]
            source.spawn(self._play(source))

        async def _play(self, source) -> None:
            (target,) = (other for other in self.world.machines.values() if other is not source)
            await agents_of(source).drain(target.id)
            call = self.programs.move(source, NAME, target.id)
            await asyncio.sleep(0.5)
            await agents_of(source).undrain(target.id)
            await asyncio.sleep(0.5)
            await move_later(source, target)
            steps.extend([call.outcome, self.observer.present[NAME].host == target.id])

    more = {"names": 1, "moves_weight": 0, "lives_weight": 0, "start_fails": 0.0}
    options = Options(seed=0, subjects=("agents",), hosts=2, faults=(), seconds=4.0, more=more)
    findings = Run(options, [Scenario]).run().findings
    assert steps == ["no", True]
    return findings


@pytest.mark.parametrize("move_later", [drain, rebalance])
def test_a_host_may_move_an_agent_whose_move_was_refused(move_later) -> None:
    assert findings_of(move_later) == []


def test_a_move_that_nothing_explains_is_found(monkeypatch) -> None:
    monkeypatch.setattr(subject, "record_own_moves", lambda *_: None)
    (finding,) = findings_of(drain)
    assert "but the move failed: Refused" in finding


@pytest.mark.parametrize("asked", ["a", "b"])
def test_a_move_waits_for_another_move_of_the_agent(asked):
    async def main():
        async with cluster_of(3) as cluster:
            agents = cluster.hosts[asked].agents
            await agents.start(Worker, "worker", hints={"host": "a"})
            first, second = await asyncio.gather(*(agents.move("worker", to) for to in "bc"))
            return first.host, second.host

    assert run(main()) == ("b", "c")
