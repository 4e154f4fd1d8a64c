"""How a group treats hosts whose data folders are lost, outdated or wrong."""

import asyncio
import shutil
from pathlib import Path

import pytest

from quorate import Cluster, InvariantBroken, MembershipRefused
from quorate.core.machine.machine import Machine
from quorate.hosts.node.bootstrap.bootstrap import decide
from tests.hosts.agents.conftest import until
from tests.scenarios import FAST, run_real

pytestmark = [pytest.mark.sockets, pytest.mark.runner(run=run_real)]

EMPTY = {"folder": "f", "empty": 1, "found": 0}
HAS_A_LOG = {"folder": "g", "empty": 0, "found": 0}


def test_the_first_of_the_empty_hosts_founds_once_all_have_answered() -> None:
    everybody = {"b": EMPTY, "c": {**EMPTY, "folder": "h"}}
    verdict = decide("a", "mine", everybody, ahead=False, waited_s=0.0)
    assert verdict.folders == {"a": "mine", "b": "f", "c": "h"}
    assert (
        "a is bootstrapping"
        in decide("b", "mine", {"a": EMPTY}, ahead=False, waited_s=0.0).waits_for
    )
    one_is_away = decide("a", "mine", {"b": EMPTY, "c": None}, ahead=False, waited_s=99.0)
    assert one_is_away.folders is None and "c has not answered" in one_is_away.waits_for


@pytest.mark.parametrize("ahead", [False, True])
@pytest.mark.parametrize("other", [HAS_A_LOG, {}], ids=["has a log", "of an older release"])
def test_no_group_is_bootstrapped_beside_an_existing_log(
    ahead: bool, other: dict[str, str | int]
) -> None:
    verdict = decide("a", "mine", {"b": other, "c": None}, ahead=ahead, waited_s=99.0)
    assert verdict.folders is None and "b has a log" in verdict.waits_for


def test_found_goes_ahead_without_those_that_are_away_after_a_while() -> None:
    away = {"b": None, "c": EMPTY}
    assert decide("a", "mine", away, ahead=True, waited_s=0.5).folders is None
    assert decide("a", "mine", away, ahead=True, waited_s=9.0).folders == {
        "a": "mine",
        "b": "",
        "c": "f",
    }


def test_found_does_not_go_ahead_without_a_majority() -> None:
    """A host that is absent then has no folder in the group yet, and could not help to elect a
    leader.
    """
    alone = decide("a", "mine", {"b": None, "c": None}, ahead=True, waited_s=9.0)
    assert alone.folders is None and "b and c have not answered" in alone.waits_for
    pair = decide("a", "mine", {"b": None}, ahead=True, waited_s=9.0)
    assert pair.folders is None


async def test_a_host_with_an_empty_folder_is_readmitted() -> None:
    async with Cluster.local(3, **FAST) as cluster:
        leader = await cluster.leader()
        await leader.kv.put("kept", 1)
        lost = next(host for host in cluster.hosts.values() if host is not leader)
        before = lost.configuration
        await cluster.kill(lost)
        shutil.rmtree(lost.data)
        again = await cluster.restart(lost.id)
        await again.ready()
        assert await again.kv.get("kept") == 1
        folder = again.runtime.raft.journal.folder_id
        assert not before.names(lost.id, folder)
        await until(lambda: leader.configuration.names(lost.id, folder))
        assert leader.configuration.is_voter(lost.id)
        assert leader.configuration.group == before.group != ""
        await until(lambda: again.status()["waits_for"] is None)


async def test_two_empty_hosts_wait_for_the_log_that_is_left() -> None:
    """They do not bootstrap a group, either alone or next to the host that returns."""

    async with Cluster.local(3, **FAST) as cluster:
        leader = await cluster.leader()
        await leader.kv.put("kept", 1)
        await cluster.hosts["a"].ready()
        for host_id in "abc":
            await cluster.kill(host_id)
        for host_id in "bc":
            shutil.rmtree(Path(cluster.folder) / host_id)
        b, c = [await cluster.restart(host_id) for host_id in "bc"]
        with pytest.raises(Exception, match="a has not answered"):
            await b.ready(1.5)
        a = await cluster.restart("a")
        await until(lambda: "a has a log" in _waits(b))
        assert [b.leader, c.leader, b.configuration.members] == [None, None, ()]
        await until(lambda: "b, c came back with a different" in _waits(a))
        assert "recover" in _waits(a)


async def test_a_removal_past_a_majority_is_refused_unless_forced() -> None:
    async with Cluster.local(3, **FAST) as cluster:
        leader = await cluster.leader()
        one, other = [host_id for host_id in cluster.hosts if host_id != leader.id]
        await cluster.kill(one)
        with pytest.raises(MembershipRefused, match=f"{one} cannot be reached"):
            await leader.members.remove(other, timeout=2)
        await leader.members.remove(one)
        await leader.kv.put("still", "writes")


async def test_no_read_is_answered_from_a_copy_that_was_found_wrong(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with Cluster.local(3, digest_interval_s=0.1, **FAST) as cluster:
        leader = await cluster.leader()
        await leader.kv.put("kept", "right")
        wrong = next(host for host in cluster.hosts.values() if host is not leader)
        await wrong.ready()
        machine: Machine = wrong.runtime.group.machine
        machine._digest.update(1, 1, [b"a bit that fell over"], machine.log_version)
        await leader.kv.put("more", 1)
        error = await asyncio.wait_for(wrong.wait_stopped(), 10)
        assert isinstance(error, InvariantBroken) and "differs from that of the other hosts" in str(
            error
        )
        await cluster.kill(wrong)
        again = await cluster.restart(wrong.id)
        assert await again.kv.get("kept", timeout=10) == "right"
        assert (again.data / "set-aside" / "1" / "log").is_dir(), "the copy is kept"
        await cluster.kill(again)
        await cluster.restart(wrong.id)  # it is admitted permanently


def _waits(host: object) -> str:
    return str(host.status()["waits_for"])  # type: ignore[attr-defined]
