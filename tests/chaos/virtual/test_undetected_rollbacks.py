"""Stores lose nothing when a disk is rolled back unnoticed, and restarts do not grow vectors."""

import pytest

import quorate
from quorate.consistency.replica.identity import ActorSelector
from quorate.consistency.store import writes
from tests.chaos.virtual.rollbacks import Hosts

pytestmark = pytest.mark.slow

SETTLE_S = 40


class Tally(quorate.Agent):
    async def add(self):
        await self.state.g_counter("calls").increment()

    async def total(self):
        return await self.state.g_counter("calls").value()


async def write(host, label, replicas=3):
    """Make one update of each kind."""
    shop = host.store("shop", replicas=replicas, consistency="eventual")
    await shop.events("orders").append(label)
    await shop.g_counter("sold").increment()
    await shop.or_set("tags").add(label)
    await shop.put(f"key {label}", label)
    await shop.put("last", label)
    await host.topic("news").publish("sale", label, consistency="eventual")


async def read(host, labels):
    shop, watch = (
        host.store("shop", consistency="eventual"),
        aiter(host.topic("news").watch(after=0)),
    )
    return {
        "counter": await shop.g_counter("sold").value(),
        "set": sorted(await shop.or_set("tags").value()),
        "registers": [await shop.get(f"key {label}") for label in labels],
        "last": await shop.get("last"),
        "log": sorted([event.value for event in await shop.events("orders").read()]),
        "topic": sorted([(await anext(watch)).value for _ in labels]),
    }


def expected(labels):
    names = ("set", "registers", "log", "topic")
    return {"counter": len(labels), "last": labels[-1], **dict.fromkeys(names, labels)}


def roll_back_and_write(hosts, first, replicas=3):
    """Roll b back behind updates 1 and 2. It writes 3 and 4 while only `first` are up."""

    def write_at_b(*labels):
        for label in labels:
            hosts.call("b", lambda host, label=label: write(host, label, replicas))

    write_at_b(0)
    hosts.world.go(6)
    snapshot = restart_with_snapshot(hosts)
    others = hosts.names.replace("b", "")
    write_at_b(1, 2)
    hosts.world.go(2)
    hosts.stop(hosts.names)
    hosts.roll_back("b", snapshot)
    hosts.start("b" + first)
    write_at_b(3, 4)
    hosts.start([name for name in others if name not in first])
    hosts.ready(hosts.names)
    hosts.world.go(SETTLE_S)
    return [hosts.call(name, lambda host: read(host, range(5))) for name in hosts.names]


def restart_with_snapshot(hosts):
    hosts.stop("b")
    snapshot = hosts.snapshot("b")
    hosts.start("b")
    hosts.ready("b")
    assert hosts.world.go_until(
        lambda: not hosts["b"].runtime.stores.replica.actor_selector.pending, 5
    )
    return snapshot


@pytest.mark.heavy_if(lambda count: count == 5)
@pytest.mark.parametrize(
    ("count", "replicas", "first"), [(3, 3, ""), (3, 3, "ac"), (3, 2, ""), (5, 3, ""), (5, 5, "a")]
)
def test_no_update_is_lost(count, replicas, first):
    with Hosts(count) as hosts:
        assert roll_back_and_write(hosts, first, replicas) == [expected([*range(5)])] * count


def test_updates_are_lost_if_a_folder_vouches_for_itself(monkeypatch):
    monkeypatch.setattr(ActorSelector, "_all_vouched", lambda vouching: True)
    with Hosts(3) as hosts:
        assert all(found["counter"] < 5 for found in roll_back_and_write(hosts, ""))


def test_the_eventual_state_of_an_agent_survives():
    def add(host):
        return host.agents.get(Tally, "tally").add()

    with Hosts(3) as hosts:
        hosts["b"].agents.register(Tally)
        hosts.call("b", lambda host: host.agents.start(Tally, "tally"))
        hosts.call("b", add)
        hosts.world.go(1)
        snapshot = restart_with_snapshot(hosts)
        hosts["b"].agents.register(Tally)
        hosts.stop("c")
        for _ in range(3):
            hosts.call("b", add)
        hosts.world.go(1)
        hosts.stop("b")
        hosts.start("c")
        hosts.ready("c")
        hosts.stop("a")
        hosts.roll_back("b", snapshot)
        hosts.start("b")
        hosts["b"].agents.register(Tally)
        hosts.ready("b")
        for _ in range(3):
            hosts.call("b", add)
        hosts.start("a")
        hosts.world.go(SETTLE_S)
        assert hosts.call("b", lambda host: host.agents.get(Tally, "tally").total()) == 7


def sizes_after_restarts(hosts, groups, rounds):
    """Restart each group of hosts in turn, and write on them at once."""

    async def sizes(host):
        shop, session = host.store("shop", consistency="eventual"), host.session()
        await shop.g_counter("sold").value(session=session)
        replica = host.runtime.stores.replica
        strands = {event.strand for event in await shop.events("orders").read()}
        state = replica.read("shop", "last")
        seen = (replica.applied, replica.actors, state.context, session.past.vector, strands)
        return {len(vector) for vector in seen}

    for name in hosts.names:
        hosts.call(name, lambda host: write(host, 0, len(hosts.names)))
    for _ in range(rounds):
        for group in groups:
            hosts.stop(group)
            hosts.start(group)
            for name in group:
                hosts.call(name, lambda host: write(host, 1, len(hosts.names)))
            hosts.world.go(0.5)
    hosts.world.go(3)
    return hosts.call("a", sizes)


@pytest.mark.heavy_if(lambda groups: groups == ["abcde"])
@pytest.mark.parametrize("groups", [["a"], ["a", "b", "c"], ["abc"], ["abcde"]], ids="-".join)
def test_restarts_add_no_actors(groups):
    count = len("".join(groups))
    with Hosts(count) as hosts:
        assert sizes_after_restarts(hosts, groups, 5) == {count}


def test_restarts_add_actors_if_updates_do_not_wait(monkeypatch):
    monkeypatch.setattr(writes, "WAIT_SHARE_RATIO", 0)
    with Hosts(3) as hosts:
        assert min(sizes_after_restarts(hosts, ["abc"], 2)) > 3


def test_a_host_that_only_reads_while_it_is_alone_keeps_its_actor():
    with Hosts(3) as hosts:
        hosts.call("a", lambda host: write(host, 0))
        actor = hosts["a"].runtime.stores.replica.actor
        hosts.stop("abc")
        for _ in range(2):
            hosts.start("a")
            assert (
                hosts.call(
                    "a",
                    lambda host: host.store("shop", consistency="eventual").get(
                        "last", level="local"
                    ),
                )
                == 0
            )
            hosts.world.go(6)
            hosts.stop("a")
        hosts.start("abc")
        hosts.ready("a")
        assert (
            hosts.call(
                "a", lambda host: host.store("shop", consistency="eventual").put("k", 1)
            ).version.actor
            == actor
        )


def test_an_update_with_a_short_timeout_succeeds_on_a_host_that_starts_alone():
    with Hosts(3) as hosts:
        before = hosts.call(
            "a", lambda host: host.store("shop", consistency="eventual").put("k", 1)
        )
        hosts.world.go(2)
        hosts.stop("abc")
        hosts.start("a")
        after = hosts.call(
            "a", lambda host: host.store("shop", consistency="eventual").put("k", 2, timeout=0.2)
        )
        assert after.version.actor != before.version.actor


@pytest.mark.heavy_if(lambda count: count == 5)
@pytest.mark.parametrize(("count", "replicas"), [(3, 3), (3, 2), (5, 3)])
def test_every_host_catches_up_with_updates_that_their_maker_lost(count, replicas):
    """Otherwise sessions that saw them would wait, and their tombstones would stay, for ever."""

    async def put_keys(host):
        for number in range(12):
            await host.store("shop", replicas=replicas, consistency="eventual").put(
                f"key {number}", number
            )

    with Hosts(count) as hosts:
        hosts.call("b", put_keys)
        hosts.world.go(3)
        snapshot = restart_with_snapshot(hosts)
        hosts.stop("c")
        hosts.call("b", put_keys)
        hosts.world.go(1)
        replica = hosts["b"].runtime.stores.replica
        lost = {replica.actor: replica.head}
        assert replica.own_actors == [replica.actor]
        hosts.stop("b")
        hosts.roll_back("b", snapshot)
        hosts.start("bc")
        everyone = [hosts[name].runtime.stores.replica for name in hosts.names]
        assert hosts.world.go_until(lambda: all(one.covers(lost) for one in everyone), 120)
