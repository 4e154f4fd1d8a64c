"""After a disk is lost, nobody waits for the updates that only that disk had."""

import pytest

from quorate.chaos.virtual import backups
from quorate.consistency.replica.progress import ReplicationProgress
from quorate.consistency.ring.repair_schedule import RepairSchedule
from quorate.core.errors import SessionLost, Unavailable
from quorate.hosts.node.runtime.backup_handler import BackupHandler
from tests.chaos.virtual.rollbacks import Hosts


def replace_disk(hosts, name, **settings):
    hosts.stop(name)
    machine = hosts.world.machines[name]
    machine.disk.wipe(machine.rng)
    hosts.start(name, **settings)


async def put_keys(host):
    for number in range(10):
        await host.store("shop", consistency="eventual").put(f"key {number}", number, wait_for=2)


def keys_in_backup(hosts, name):
    backup = hosts.call(name, lambda host: backups.back_up(host, 3.0))
    return backups.VirtualBackup(backup).check().stores["shop"]


def back_up_after_a_lost_disk(count):
    with Hosts(count, seed=2) as hosts:
        for name in hosts.names:
            hosts.call(name, put_keys)
        hosts.world.go(1.1)
        hosts.call("a", lambda host: host.members.remove("c"))
        replace_disk(hosts, "c", join=True, peers={})
        hosts.call("a", lambda host: host.members.add("c", "c:1"))
        hosts.ready("c")
        return keys_in_backup(hosts, "c")


def test_a_host_that_does_not_know_the_members_yet_refuses_a_backup():
    with Hosts(3) as hosts:
        hosts.call("b", put_keys)
        replace_disk(hosts, "b")
        hosts.ready("b")
        assert not hosts["b"].configuration.members
        with pytest.raises(Unavailable, match="not a member yet"):
            keys_in_backup(hosts, "b")


@pytest.mark.parametrize("count", [3, 5])
def test_a_backup_succeeds_soon_after_a_disk_was_replaced(count):
    assert back_up_after_a_lost_disk(count) == 10


def test_injected_bug_only_periodic_repair_covers_a_lost_disk(monkeypatch):
    notice = RepairSchedule._notice_lost_folders

    def without_comparing(maintenance, *args):
        wanted = maintenance._wanted.copy()
        if maintenance._compared:  # it notices only at the end of an exchange
            notice(maintenance, *args)
        maintenance._wanted = wanted

    monkeypatch.setattr(RepairSchedule, "_notice_lost_folders", without_comparing)
    with pytest.raises(Unavailable):
        back_up_after_a_lost_disk(5)


def read_after_its_dependency_is_lost():
    """A session writes on b, then on c. Only the second write reaches a, which alone survives."""

    async def write(host, key, token=None):
        session = host.session(token)
        await host.store("shop", consistency="eventual").put(key, 1, session=session, wait_for=2)
        return session.token

    async def read_twice(host):
        session = host.session()
        return [
            await host.store("shop", consistency="eventual").get("second", session=session)
            for _ in range(2)
        ]

    with Hosts(3) as hosts:
        world = hosts.world
        hosts.call("a", put_keys)
        world.go(1)
        for pair in ("ab", "ba"):
            world.network.block(world.network.links[tuple(pair)], 0.0)
        world.go(3)
        token = hosts.call("b", lambda host: write(host, "first"))
        hosts.call("c", lambda host: write(host, "second", token))
        world.go(0.1)
        hosts.stop("abc")
        backups.recover(world.machines["a"], world.machines["a"].rng, 1.8e9)
        hosts.start("a")
        hosts.ready("a")
        world.go(2)
        assert (
            hosts.call("a", lambda host: host.store("shop", consistency="eventual").get("first"))
            is None
        )
        return hosts.call("a", read_twice)


def test_a_new_session_reads_a_key_whose_dependency_was_lost():
    assert read_after_its_dependency_is_lost() == [1, 1]


def test_injected_bug_hosts_wait_for_a_lost_dependency(monkeypatch):
    monkeypatch.setattr(ReplicationProgress, "saw_ahead", lambda *_: None)
    with pytest.raises(SessionLost):
        read_after_its_dependency_is_lost()


def test_a_backup_skips_empty_partitions(monkeypatch):
    states, asked = BackupHandler._states, []

    async def counted(request_handler, number, store, *args):
        asked.append(store)
        return await states(request_handler, number, store, *args)

    monkeypatch.setattr(BackupHandler, "_states", counted)
    with Hosts(5) as hosts:
        hosts.call("b", put_keys)
        assert keys_in_backup(hosts, "a") == 10
    assert 1 <= asked.count("shop") <= 10
