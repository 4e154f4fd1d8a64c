"""Hosts that do not own a key get only rate-limited progress notices of its updates."""

import random
from typing import Any

import pytest

from quorate.consistency.replica import batches, outgoing, recipients
from quorate.consistency.replica.definitions import ReplicaConfig, StoreDef
from quorate.consistency.ring.placement import Ring
from quorate.consistency.versions.vectors import covers
from tests.consistency.replica.replica_tools import ReplicaCluster

SLOW = ReplicaConfig(notices_per_s=4, notices_burst=1)
WRITES = 300


def town_of(count: int, config: ReplicaConfig | None = None, replicas: int = 3) -> ReplicaCluster:
    hosts = [f"h{number}" for number in range(count)]
    town = ReplicaCluster(*hosts, config=config, definitions=(StoreDef("s", replicas=replicas),))
    town.pass_time(0.1)
    return town


def write(town: ReplicaCluster, keys: list[str]) -> None:
    """Write each key on the first host, in a commit of its own."""
    for key in keys:
        town["h0"].put(key, key)
        town.pass_time(0.002)


def assert_replicated(town: ReplicaCluster, keys: list[str]) -> None:
    writer = town["h0"].replica
    for key in keys:
        for owner in writer.owners("s", key):
            assert town[owner].get(key) == key, (owner, key)
    for place in town.places.values():
        assert place.replica.applied[writer.actor] == writer.head, place.id


def work_per_update(count: int, monkeypatch: pytest.MonkeyPatch) -> tuple[float, float]:
    """Return the pushes and the decoded records of all hosts, per update."""
    town, decoded, decode = town_of(count), [], batches.decode_record
    keys = [f"k{number}" for number in range(WRITES)]
    with monkeypatch.context() as patch:
        patch.setattr(batches, "decode_record", lambda body: decoded.append(1) or decode(body))
        write(town, keys)
        town.pass_time(0.3)
    assert_replicated(town, keys)
    return sum(sent["k"] == "push" for _, _, sent in town.sent) / WRITES, len(decoded) / WRITES


@pytest.mark.parametrize("count", [9, 27])
def test_an_update_costs_the_same_with_any_number_of_hosts(
    count: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    pushes, decoded = work_per_update(count, monkeypatch)
    assert pushes < 5  # three owners, and a share of the notices
    assert decoded < 6  # once by the writer and by each owner, and that share


def test_the_count_finds_notices_without_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    send = outgoing.UpdateSender._send_notices

    def unlimited(self: Any, *arguments: Any) -> bool:
        self._notices = self.config.notices_burst
        return send(self, *arguments)

    monkeypatch.setattr(outgoing.UpdateSender, "_send_notices", unlimited)
    assert work_per_update(9, monkeypatch)[0] > 7


def test_owners_never_wait_for_the_limit() -> None:
    town = town_of(7, SLOW)
    for number in range(30):
        town["h0"].put(key := f"k{number}", number)
        town.pass_time(0.01)
        assert {town[host].get(key) for host in town["h0"].replica.owners("s", key)} == {number}


@pytest.mark.parametrize("how", ["session", "probe"])
def test_a_host_that_waits_gets_its_notices_at_once(how: str) -> None:
    town = town_of(7, SLOW)
    writer = town["h0"].replica
    write(town, ["k"] * 5)
    town.pass_time(0.01)
    past = {writer.actor: writer.head}
    reader = next(p.replica for p in town.places.values() if not covers(p.replica.applied, past))
    if how == "probe":
        reader.probe()
    else:
        assert not any(reader.covers(past) for _ in range(10))
        assert sum(sent["k"] == "probe" for _, _, sent in town.sent) == 1
    town.pass_time(0.01)
    assert covers(reader.applied, past)
    write(town, ["k"])
    town.pass_time(0.01)
    assert covers(reader.applied, {writer.actor: writer.head})


def test_a_notice_does_not_skip_the_updates_of_a_new_owner() -> None:
    hosts = ("h0", "h1", "h2", "h3")
    stores = (StoreDef("s", replicas=2),)
    town = ReplicaCluster(*hosts, definitions=stores, config=SLOW, ring=Ring.of(1, hosts[:2]))
    town.pass_time(0.1)
    write(town, ["first", "second"])
    assert town["h3"].replica.progress.seen.get(town["h0"].replica.actor, 0) == 0
    for host in hosts:
        town[host].replica.on_ring(Ring.of(2, ("h0", "h3"), hosts[:2]))
    town.pass_time(2.0)
    assert_replicated(town, ["first", "second"])


@pytest.mark.parametrize("seed", range(6))
def test_all_hosts_converge_despite_lost_messages_and_restarts(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    rng = random.Random(seed)
    if seed % 2:
        monkeypatch.setattr(recipients, "ROUTES_BYTES_MAX", 2_000)
        monkeypatch.setattr(outgoing, "ROUTED_RECORDS_MAX", 2)
    town = town_of(5, SLOW, replicas=1 + seed % 3)
    town.lose = lambda source, target, sent: sent["k"] in ("push", "ack") and rng.random() < 0.1
    keys = [f"k{number}" for number in range(120)]
    for start in range(0, len(keys), 20):
        write(town, keys[start : start + 20])
        town.pass_time(0.01)
        victim = town[rng.choice(list(town.places))]
        victim.crash()
        victim.start()
        town.pass_time(0.05)
    town.lose = lambda source, target, sent: False
    town.pass_time(10.0)
    assert_replicated(town, keys)
    assert [town["h0"].replica.outgoing.lacking(host) for host in list(town.places)[1:]] == [0] * 4
