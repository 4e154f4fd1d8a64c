"""Keys move when hosts join and leave. No key is lost unless `replicas` hosts are lost."""

import random

import pytest

from quorate.consistency.merkle.exchange import ExchangeConfig
from quorate.consistency.ring.missing_shards import AbsentMembers
from quorate.consistency.ring.placement import Placement, Ring, partition_of, point
from quorate.consistency.ring.rebalancer import RebalancerConfig
from quorate.consistency.ring.shard_acquisition import ShardAcquisition
from quorate.consistency.ring.shard_release import ShardRelease
from quorate.core.errors import UsageError
from tests.consistency.ring.simulated_cluster import STORE, Cluster

pytestmark = pytest.mark.slow

KIB, MIB = 1 << 10, 1 << 20


def keep_writing(cluster: Cluster, seconds: float, hosts: str) -> None:
    """One update after another, each acknowledged by an owner of its key among `hosts`."""
    end = cluster.queue.now + seconds
    rng = random.Random(5)

    def one() -> None:
        key = f"live-{rng.randrange(200)}"
        owners = [h for h in cluster.hosts["a"].replica.to(key) if h in hosts]
        if owners:
            cluster.write(rng.choice(owners), key, rng.random())
        if cluster.queue.now < end:
            cluster.queue.after(0.02, one)

    one()


def test_the_first_ring_is_ready_at_once() -> None:
    cluster = Cluster()
    cluster.settle(5)
    assert cluster.rings == [Ring.of(1, "abc")]
    host = cluster.hosts["a"]
    placement = Placement(cluster.rings[0])
    assert all(host.rebalancer.ready(partition, 2) for partition in placement.owned("a", 2))


def test_a_host_joins_and_gets_its_share_and_no_more() -> None:
    cluster = Cluster()
    cluster.fill(600)
    before = cluster.network.bytes["ae"]
    cluster.add("d")
    cluster.settle()
    assert cluster.ring == Ring.of(3, "abcd") and not cluster.missing()
    share = len(cluster.hosts["d"].replica.everything(STORE))
    assert 0.25 < share / 600 < 0.75
    cluster.run(20)
    assert cluster.strays() == 0 and not cluster.missing()
    assert sum(h.rebalancer.release.dropped for h in cluster.hosts.values()) > 0
    assert cluster.network.bytes["ae"] - before < 600 * 80 * 4


@pytest.mark.heavy_if(lambda seed: seed > 0)
@pytest.mark.parametrize("seed", range(3))
def test_writes_go_on_while_hosts_come_and_leave(seed: int) -> None:
    cluster = Cluster(seed=seed)
    cluster.fill(200)
    keep_writing(cluster, 60, "abc")
    cluster.add("d")
    cluster.run(12)
    cluster.add("e")
    cluster.run(15)
    left: list[float] = []
    cluster.hosts["d"].rebalancer.drain(lambda: left.append(cluster.queue.now))
    cluster.run(40)
    assert left
    cluster.settle()
    cluster.run(15)
    assert cluster.ring is not None and cluster.ring.hosts == ("a", "b", "c", "e")
    assert not cluster.missing() and cluster.strays() == 0


@pytest.mark.parametrize("victim", ["b", "c", "d"])
def test_a_dead_host_is_replaced_and_nothing_is_lost(victim: str) -> None:
    cluster = Cluster("abcd")
    cluster.fill(400)
    cluster.kill(victim)
    cluster.run(15)
    assert cluster.ring == Ring.of(1, "abcd")  # it might come back
    cluster.settle()
    assert cluster.ring is not None and victim not in cluster.ring.hosts
    assert not cluster.missing()


def test_with_three_replicas_two_may_die() -> None:
    cluster = Cluster("abcdefg", replicas=3)
    cluster.fill(300)
    cluster.kill("b")
    cluster.kill("e")
    cluster.settle()
    assert not cluster.missing()


def test_a_host_dies_while_another_joins() -> None:
    cluster = Cluster("abcd")
    cluster.fill(300)
    cluster.add("e")
    cluster.run(1.0)
    cluster.kill("c")
    cluster.settle()
    assert cluster.ring is not None and cluster.ring.hosts == ("a", "b", "d", "e")
    assert not cluster.missing()


def test_a_move_survives_the_death_of_the_joining_host() -> None:
    cluster = Cluster("abc", exchange=ExchangeConfig(rate_bytes_s=2 * KIB, burst_bytes=KIB))
    cluster.fill(400)
    cluster.add("d")
    cluster.run(1.5)
    assert cluster.ring is not None and cluster.ring.before is not None
    cluster.kill("d")
    cluster.settle()
    assert cluster.ring.hosts == ("a", "b", "c") and not cluster.missing()


def test_a_host_that_leaves_hands_over_first() -> None:
    """When `drain` is done it may be destroyed at once, and then as many more as ever."""
    cluster = Cluster("abcd")
    cluster.fill(400)
    for number in range(50):
        cluster.write("d", f"last-{number}", number)
    done: list[float] = []
    cluster.hosts["d"].rebalancer.drain(lambda: done.append(cluster.queue.now))
    assert cluster.hosts["d"].rebalancer.report().leaving and not done
    cluster.queue.run_until(cluster.queue.now + 60, lambda: bool(done))
    assert done and cluster.ring is not None and cluster.ring.hosts == ("a", "b", "c")
    cluster.kill("d")
    assert not cluster.missing()
    assert all(len(cluster.holders(key)) >= 2 for key in cluster.written)


def test_a_host_that_leaves_hands_over_while_others_go_on_writing() -> None:
    """What changes on it comes from owners by then: it need not chase what they write."""
    cluster = Cluster("abcd", replicas=2)
    cluster.fill(400)
    done: list[float] = []
    cluster.hosts["d"].rebalancer.drain(lambda: done.append(cluster.queue.now))
    for number in range(600):
        if done:
            break
        cluster.write("abc"[number % 3], f"busy-{number % 7}", number)
        cluster.run(0.1)
    assert done, "the host never came to leave"
    assert cluster.hosts["d"].replica.refuses
    cluster.kill("d")
    cluster.settle()
    assert not cluster.missing()
    cluster.hosts["a"].rebalancer.stay()
    assert not cluster.hosts["a"].replica.refuses


def test_the_last_host_cannot_drain_and_may_stay() -> None:
    cluster = Cluster("a", replicas=1)
    cluster.settle()
    done: list[int] = []
    cluster.hosts["a"].rebalancer.drain(lambda: done.append(1))
    cluster.run(30)
    assert not done
    cluster.hosts["a"].rebalancer.stay()
    assert not cluster.hosts["a"].rebalancer.report().leaving


def test_a_host_that_cannot_leave_learns_what_blocks_it() -> None:
    cluster = Cluster("abcd", replicas=2)
    cluster.fill(100)
    leaver = cluster.hosts["d"]
    cluster.network.part("a", "d")
    key = next(key for key in cluster.written if "a" in leaver.replica.to(key))
    cluster.write("d", key, "last")
    leaver.rebalancer.drain(lambda: None)
    cluster.run(1)
    reason = leaver.rebalancer.what_holds_up()
    assert "host 'a' (out of reach) is not known to have the last update" in reason
    assert f"store 's', key {key!r}" in reason


def test_a_host_that_cannot_leave_learns_which_host_accepts_nothing() -> None:
    cluster = Cluster("abcd", replicas=2)
    cluster.fill(100)
    leaver = cluster.hosts["d"]
    cluster.hosts["b"].replica.full = True
    leaver.rebalancer.drain(lambda: None)
    cluster.run(10)
    reason = leaver.rebalancer.what_holds_up()
    assert "host 'b' is not known to have store 's', key 'key-" in reason
    cluster.hosts["b"].replica.full = False
    cluster.settle()


def test_the_last_host_learns_that_it_has_no_successor() -> None:
    cluster = Cluster("a", replicas=1)
    cluster.settle()
    cluster.hosts["a"].rebalancer.drain(lambda: None)
    cluster.run(1)
    assert "no other host" in cluster.hosts["a"].rebalancer.what_holds_up()


def let_one_come_back(cluster: Cluster) -> None:
    """A host is partitioned until others have taken its keys over, and then returns. Only that host
    has the writes it accepted meanwhile, and its log was truncated.
    """
    cluster.fill(200)
    cluster.cut_off("a")
    cluster.add("e")
    cluster.network.part("a", "e")
    cluster.run(40)
    assert cluster.ring is not None and "a" not in cluster.ring.hosts
    for number in range(100):
        cluster.write("a", f"lone-{number}", number)
    cluster.hosts["a"].replica.log.clear()
    cluster.network.heal()


def lone_updates_survive(cluster: Cluster) -> bool:
    """A returning host owns fewer keys than before, and drops the rest."""
    let_one_come_back(cluster)
    cluster.settle()
    cluster.run(30)
    assert cluster.strays() == 0
    return not cluster.missing()


QUIET = RebalancerConfig(anti_entropy_s=1e6, dead_after_s=20.0)


def test_keys_that_only_a_returning_host_has_are_handed_over() -> None:
    assert lone_updates_survive(Cluster("abcd", rebalancer=QUIET))


def test_mutant_dropping_at_once_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        AbsentMembers, "on_spoke", lambda *of: None
    )  # or they ask for it themselves
    monkeypatch.setattr(ShardRelease, "_is_shown", lambda *of: True)
    assert not lone_updates_survive(Cluster("abcd", rebalancer=QUIET))


def heard_means_complete(cluster: Cluster) -> bool:
    """While a host does not name the one that was away, it has what that one had made."""
    let_one_come_back(cluster)
    named: set[str] = set()
    heard: set[str] = set()
    missing = 0
    lone = {key: _partition(key) for key in (f"lone-{number}" for number in range(100))}
    for _ in range(2_000):
        cluster.run(0.01)
        for name in "bcde":
            host = cluster.hosts[name]
            mine = host.replica.everything(STORE)
            held = host.replica.placement.held(name, cluster.replicas)
            for key, partition in lone.items():
                if partition not in held or not host.rebalancer.ready(partition, cluster.replicas):
                    continue
                if "a" in host.rebalancer.unheard(partition, cluster.replicas):
                    named.add(name + key)
                elif name + key in named:
                    heard.add(name + key)
                    missing += key not in mine
    assert heard
    return not missing


def test_a_returning_host_counts_as_heard_once_all_its_updates_arrive() -> None:
    assert heard_means_complete(Cluster("abcd", rebalancer=QUIET))


def test_mutant_heard_at_its_word_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(AbsentMembers, "_sources", lambda *of: set[str]())
    assert not heard_means_complete(Cluster("abcd", rebalancer=QUIET))


def ready_means_complete(cluster: Cluster) -> bool:
    """One writer hears of rings late and goes on by the old one. At the moment at which the joiner
    is ready, it has everything that was acknowledged to that writer by former owners."""
    cluster.fill(100)
    writer = cluster.hosts["c"]
    writer.ring_delay_s = 4.0
    cluster.add("d")
    cluster.run(1.5)  # the others know the new ring by now
    for number in range(200):
        cluster.write("c", f"late-{number}", number)
    joiner = cluster.hosts["d"]
    cluster.queue.run_until(cluster.queue.now + 60, lambda: 2 in joiner.hooks.readied)
    assert 2 in joiner.hooks.readied
    ring = Placement(joiner.replica.ring)
    mine = joiner.replica.everything(STORE)
    wanted = [k for k in cluster.written if "d" in joiner.replica.to(k)]
    return len(ring.gained("d", 2)) > 0 and all(key in mine for key in wanted)


def test_ready_means_that_writers_by_the_old_ring_were_waited_for() -> None:
    assert ready_means_complete(Cluster(rebalancer=QUIET))


def test_mutant_ready_before_the_last_writer_spoke_is_caught(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(ShardAcquisition, "_everyone_spoke", lambda self: True)
    assert not ready_means_complete(Cluster(rebalancer=QUIET))


def test_mutant_gaining_from_one_owner_only_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    """Two former owners, each with updates that the other does not have yet."""

    def holds() -> bool:
        cluster = Cluster("abc", rebalancer=QUIET)
        cluster.fill(100)
        cluster.network.part("b", "c")
        for number in range(100):
            cluster.write("bc"[number % 2], f"split-{number}", number)
        for name in "bc":
            cluster.hosts[name].replica.log.clear()
        joiner = cluster.add("d")
        cluster.queue.run_until(60, lambda: 2 in joiner.hooks.readied)
        owned = joiner.replica.placement.gained("d", 2)
        mine = joiner.replica.everything(STORE)
        to = {k: joiner.replica.placement.former(_partition(k), 2) for k in cluster.written}
        return bool(owned) and all(
            key in mine
            for key in cluster.written
            if "d" in joiner.replica.to(key) and {"b", "c"} == set(to[key])
        )

    assert holds()
    whole = ShardAcquisition._sources  # pyright: ignore[reportPrivateUsage]
    monkeypatch.setattr(
        ShardAcquisition, "_sources", lambda self: dict(sorted(whole(self).items())[:1])
    )
    assert not holds()


def _partition(key: str) -> int:
    return partition_of(point(STORE, key.encode()))


def test_partitions_are_not_ready_before_they_are_here() -> None:
    cluster = Cluster(exchange=ExchangeConfig(rate_bytes_s=2 * KIB, burst_bytes=KIB))
    cluster.fill(400)
    joiner = cluster.add("d")
    cluster.run(1.0)
    gained = joiner.replica.placement.gained("d", 2)
    assert gained and not any(joiner.rebalancer.ready(p, 2) for p in gained)
    assert not joiner.rebalancer.report().ready
    start = cluster.queue.now
    cluster.settle()
    assert cluster.queue.now - start > 1  # throttled
    assert all(joiner.rebalancer.ready(p, 2) for p in gained)


def test_a_move_without_former_owners_is_reported_and_continues() -> None:
    cluster = Cluster("abcde", replicas=1)
    cluster.fill(100)
    cluster.kill("b")
    cluster.settle(200)
    assert any("no former owner" in p for h in cluster.hosts.values() for p in h.hooks.problems)
    unheard = {
        x for h in "acde" for p in range(256) for x in cluster.hosts[h].rebalancer.unheard(p, 1)
    }
    assert unheard == {"b"}
    lost = [key for key in cluster.written if not cluster.holders(key)]
    assert set(cluster.missing()) == set(lost)


def test_an_older_ring_is_ignored_and_a_malformed_message_refused() -> None:
    cluster = Cluster()
    cluster.settle()
    rebalancer = cluster.hosts["a"].rebalancer
    rebalancer.on_ring(Ring.of(1, "a"))
    assert rebalancer.report().epoch == 1 and rebalancer.report().ready
    for message in (
        {},
        {"k": "rescanned"},
        {"k": "rescanned", "epoch": -1},
        {"k": "x", "epoch": 1},
    ):
        with pytest.raises(UsageError):
            rebalancer.on_message("b", message)
    rebalancer.on_message("b", {"k": "rescanned", "epoch": 77})  # of another ring
    assert rebalancer.statistics()["leaving"] is False


def test_members_that_left_are_not_waited_for_and_new_ones_are() -> None:
    """A host that starts again knows an older list of members than its ring."""
    cluster = Cluster("abc", replicas=2)
    cluster.settle()
    rebalancer = cluster.hosts["a"].rebalancer
    cluster.cut_off("b")
    rebalancer.on_members("abcxyz")
    rebalancer.on_ring(Ring.of(5, "abc", "bc"))
    waiting = rebalancer.statistics()["gaining"]
    assert isinstance(waiting, dict)
    assert {"x", "y", "z"} <= set(waiting["waiting_for_members"])
    rebalancer.on_members("abcw")
    waiting = rebalancer.statistics()["gaining"]
    assert isinstance(waiting, dict)
    assert not {"x", "y", "z"} & set(waiting["waiting_for_members"])
    assert "w" in waiting["waiting_for_members"]
