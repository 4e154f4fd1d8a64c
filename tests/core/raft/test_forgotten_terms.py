"""A restored folder that has forgotten a later term does not revive the deposed leader."""

import pytest

from quorate import NoLeader, QuorateError
from quorate.core.raft.follower import Follower
from quorate.core.raft.leader import Leadership
from quorate.core.raft.leadership_transfer import LeadershipTransfer
from quorate.core.raft.members import Change
from quorate.core.raft.membership import Membership
from quorate.core.raft.node import RaftNode
from quorate.core.raft.node_state import LEADER, NodeState
from tests.chaos.virtual.rollbacks import Hosts
from tests.core.raft.mutation import edit_method

pytestmark = pytest.mark.slow


def reunite_with_deposed_leader(hosts, is_removing=False):
    """Return a deposed leader, a restored host that completes its majority, and the stopped rest.

    Only the stopped hosts know of the later term, in which the balance became 200.
    """
    world = hosts.world
    hosts.call("a", lambda host: host.kv.put("balance", 100, retry=9))
    world.go(1)
    leader = world.leader().id
    restored, *others = hosts.names.replace(leader, "")
    witnesses, minority = others[: len(hosts.names) // 2], others[len(hosts.names) // 2 :]
    hosts.stop(restored)
    snapshot = hosts.snapshot(restored)
    hosts.start(restored)
    hosts.ready(restored)
    hosts.stop(minority)
    if is_removing:
        node = hosts[leader].runtime.raft.node
        node.membership.change_members(Change("remove", witnesses[0]), lambda error: None)
        for _ in range(10_000):  # in steps so short that the entry reaches no other host
            if not node.configuration.is_voter(witnesses[0]):
                break
            world.go(0.0001)
        assert not node.configuration.is_voter(witnesses[0])
        world.network.drop_in_flight(leader)
    world.machines[leader].pause()
    world.network.block_all(world.network.of(leader), 0)
    hosts.call(restored, lambda host: host.kv.put("balance", 200, timeout=20, retry=9))
    hosts.stop([restored, *witnesses])
    hosts.roll_back(restored, snapshot)
    hosts.start(restored, restored=True)
    hosts.start(minority)
    world.network.heal()
    world.machines[leader].resume()
    assert world.go_until(lambda: hosts[restored].runtime.raft.node.leader == leader, 5)
    return leader, restored, witnesses


def succeeds(hosts, name, function):
    try:
        hosts.call(name, function)
    except QuorateError:
        return False
    return True


def commits_a_write(hosts, leader, restored, witnesses):
    return succeeds(hosts, leader, lambda host: host.kv.put("other", 1, timeout=3))


def serves_a_stale_read(hosts, leader, restored, witnesses):
    return succeeds(hosts, leader, lambda host: host.kv.get("balance", timeout=3))


def stays_leader(hosts, leader, restored, witnesses):
    hosts.world.go(5)
    return hosts[leader].runtime.group.leads


def ends_the_doubt(hosts, leader, restored, witnesses):
    hosts.world.go(5)
    return not hosts[restored].runtime.raft.journal.doubt


def removes_a_witness(hosts, leader, restored, witnesses):
    node = hosts[leader].runtime.raft.node
    node.membership.change_members(Change("remove", witnesses[0]), lambda error: None)
    hosts.world.go(3)
    return not node.configuration.is_voter(witnesses[0])


DOUBT_IGNORED = (Leadership, "_quorum_value", "progress.in_doubt", "False")
BUGS = {
    commits_a_write: DOUBT_IGNORED,
    serves_a_stale_read: DOUBT_IGNORED,
    stays_leader: DOUBT_IGNORED,
    ends_the_doubt: (Follower, "_check_for_doubt_to_end", "self._has_read_point", "True"),
    removes_a_witness: (Membership, "_confirms", "progress.in_doubt", "False"),
}


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("count", [3, 5])
@pytest.mark.parametrize("violation", BUGS)
def test_a_deposed_leader_achieves_nothing(violation, count):
    with Hosts(count) as hosts:
        leader, restored, witnesses = reunite_with_deposed_leader(hosts)
        assert not violation(hosts, leader, restored, witnesses)
        hosts.start(witnesses)
        hosts.ready(hosts.names)
        assert hosts.call(leader, lambda host: host.kv.get("balance")) == 200
        assert hosts.world.go_until(lambda: not hosts[restored].runtime.raft.journal.doubt, 5)


@pytest.mark.parametrize("violation", BUGS)
def test_the_injected_bug_is_found(violation, monkeypatch):
    edit_method(monkeypatch, *BUGS[violation])
    with Hosts(3) as hosts:
        assert violation(hosts, *reunite_with_deposed_leader(hosts))


@pytest.mark.parametrize(("count", "copies"), [(2, 1), (3, 1), (3, 2), (5, 2), (5, 4)])
def test_restored_followers_regain_their_votes_without_an_election(count, copies):
    with Hosts(count) as hosts:
        leader = hosts.world.leader().id
        term, restored = hosts[leader].runtime.group.term, hosts.names.replace(leader, "")[:copies]
        hosts.stop(restored)
        hosts.start(restored, restored=True)
        hosts.call(leader, lambda host: host.kv.put("key", 1))
        hosts.world.go(2)
        assert not any(hosts[name].runtime.raft.journal.doubt for name in restored)
        assert hosts[leader].runtime.group.leads and hosts[leader].runtime.group.term == term


@pytest.mark.parametrize("has_bug", [False, True])
def test_an_uncommitted_removal_does_not_make_the_rest_unanimous(has_bug, monkeypatch):
    if has_bug:
        monkeypatch.setattr(NodeState, "unanimity_suffices", lambda node: True)
    with Hosts(3) as hosts:
        leader, _, _ = reunite_with_deposed_leader(hosts, is_removing=True)
        hosts.world.go(5)
        if has_bug:
            assert hosts.call(leader, lambda host: host.kv.get("balance")) == 100
        else:
            with pytest.raises(NoLeader, match=r"removal is not committed.*quorate recover"):
                hosts.call(leader, lambda host: host.kv.get("balance"))


@pytest.mark.parametrize("in_doubt", [False, True])
def test_a_vote_keeps_its_doubt_when_the_candidate_times_out(in_doubt):
    with Hosts(5) as hosts:
        hosts.stop("bcde")
        hosts.world.go(5)
        node = hosts["a"].runtime.raft.node
        folders = {member.id: member.folder for member in node.configuration.members}
        node.elections._campaign()
        vote = {"term": node.term, "ok": True}
        node.elections.on_vote_reply("b", {**vote, "folder": folders["b"], "doubt": in_doubt})
        hosts.world.go(5)
        node.elections.on_vote_reply("c", {**vote, "folder": folders["c"], "doubt": False})
        assert (node.role == LEADER) != in_doubt


@pytest.mark.parametrize("has_bug", [False, True])
def test_a_committed_removal_is_remembered_after_a_crash(has_bug, monkeypatch):
    def elects_a_leader(seed):
        with Hosts(3, seed) as hosts:
            world, errors = hosts.world, []
            world.go(3)
            leader = world.leader().id
            removed, follower = hosts.names.replace(leader, "")
            hosts.call(leader, lambda host: host.kv.put("key", 1))
            world.go(0.2)
            hosts[leader].runtime.raft.change_members(Change("remove", removed), errors.append)
            assert world.go_until(lambda: errors == [None], 5)
            hosts.stop(removed)
            world.go(0.1)
            hosts.stop([leader, follower])
            hosts.start(follower, restored=True)
            hosts.start(leader)
            return world.go_until(lambda: world.leader() is not None, 10)

    if has_bug:
        edit_method(monkeypatch, RaftNode, "on_applied", "self.journal.touch()", "pass")
    assert all(map(elects_a_leader, range(1, 9))) != has_bug


@pytest.mark.parametrize("has_bug", [False, True])
def test_the_default_successor_is_not_in_doubt(has_bug, monkeypatch):
    if has_bug:
        edit_method(monkeypatch, LeadershipTransfer, "start", ".held", ".match")
    monkeypatch.setattr(Follower, "end_doubt", lambda follower: None)
    with Hosts(3) as hosts:
        leader = hosts.world.leader().id
        restored, trusted = hosts.names.replace(leader, "")
        hosts.stop(restored)
        hosts.start(restored, restored=True)
        hosts.world.go(2)
        transfer = hosts[leader].runtime.raft.node.transfer
        transfer.start(None, lambda error: None)
        assert transfer.target == (restored if has_bug else trusted)
