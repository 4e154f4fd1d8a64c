"""Each injected bug fails its scenario."""

from collections.abc import Coroutine
from typing import Any

import pytest

from quorate.hosts.agents.state import apply, quota
from quorate.hosts.agents.state.commit import Committer
from quorate.hosts.agents.state.markers import NO_TURN
from quorate.hosts.agents.state.quota import StateUsage
from quorate.hosts.agents.state.recovery import StateRecovery
from quorate.hosts.agents.state.unknown_commits import CommitResolver
from tests.hosts.agents.state.commit_support import (
    Doubt,
    after,
    both,
    done_once,
    fenced_leaves_nothing,
    shown,
)
from tests.hosts.agents.state.recovery_support import counted_once, reached_one_other
from tests.hosts.agents.state.state_cluster import StateCluster
from tests.hosts.agents.state.support import cleaned_everywhere
from tests.scenarios import run_scenario


def fails(scenario: Coroutine[Any, Any, Any], run: Any) -> None:
    with pytest.raises(AssertionError):
        run(scenario)


def test_the_local_part_is_done_though_the_strong_one_is_refused(
    harness: StateCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    real = Committer._commit_strong  # pyright: ignore[reportPrivateUsage]

    async def first_locally(self: Any, buffer: Any, local: Any, marks: Any, until: float) -> Any:
        if local is not None:
            await self._apply_local(buffer, local, None, until)
            buffer.has_effect = False
        return await real(self, buffer, local, marks, until)

    async def scenario() -> None:
        agent = await harness.agent()
        await both(agent, 1)
        await harness.place("b").take(agent.holder.record)
        monkeypatch.setattr(Committer, "_commit_strong", first_locally)
        await fenced_leaves_nothing(agent)

    fails(scenario(), harness.run)


def test_a_turn_that_is_redone_twice_is_detected(
    harness: StateCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    real = CommitResolver.redo

    async def again(self: Any, until: float) -> None:
        self._progress.mark = NO_TURN
        await real(self, until)

    monkeypatch.setattr(CommitResolver, "redo", again)
    fails(done_once(harness), harness.run)


def test_the_barrier_is_skipped(monkeypatch: pytest.MonkeyPatch) -> None:
    async def nobody(self: Any, scope: str, until: float) -> tuple[str, ...]:
        return ()

    monkeypatch.setattr(StateRecovery, "gather", nobody)
    fails(reached_one_other(), run_scenario)


def test_a_doubt_is_forgotten(harness: StateCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    async def forget(self: Any, until: float) -> None:
        self._progress.is_outcome_unknown = False

    async def scenario() -> None:
        agent = await harness.agent()
        await both(agent, 1)
        monkeypatch.setattr(CommitResolver, "settle", forget)
        Doubt(agent, "happened")
        with pytest.raises(TimeoutError):
            await both(agent, 2)
        assert await shown(agent) == after(1, 2)

    fails(scenario(), harness.run)


def test_a_crdt_is_done_again_by_its_operations(monkeypatch: pytest.MonkeyPatch) -> None:
    """Under dots of the host that does them, as if they were new."""
    real = apply.apply

    def anew(core: Any, part: Any, turn_key: str, deps: Any) -> Any:
        replica = core.plane.replica
        for key, delta, _ in part.deltas:
            if delta.kind == "pn_counter":
                replica.operate(core.name, key, delta.kind, "increment", [10])
        part = part._replace(deltas=[d for d in part.deltas if d.delta.kind != "pn_counter"])
        return real(core, part, turn_key, deps)

    monkeypatch.setattr(apply, "apply", anew)
    fails(counted_once(), run_scenario)


def test_an_unchecked_quota_is_detected(
    harness: StateCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def nothing(progress: Any, buffer: Any) -> StateUsage:
        return StateUsage(0, 0, {})

    async def scenario() -> None:
        agent = await harness.agent(bytes_max=1000)
        await agent.put("a", b"x" * 800)
        try:
            await agent.put("b", b"x" * 800)
        except ValueError:
            return
        raise AssertionError("more than it may keep")

    monkeypatch.setattr(quota, "check_usage", nothing)
    monkeypatch.setattr("quorate.hosts.agents.state.commit.apply_quickly", lambda *_: None)
    fails(scenario(), harness.run)


def test_only_the_strong_keys_are_cleaned(
    harness: StateCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def nothing(self: Any, core: Any, scope: str) -> None:
        return None

    from quorate.hosts.agents.state.cleanup import Cleanup

    monkeypatch.setattr(Cleanup, "_clean_local", nothing)
    fails(cleaned_everywhere(harness), harness.run)
