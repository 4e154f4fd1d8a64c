"""Hosts that start with `restored=True`, and what hosts say while they wait because of copies."""

import pytest

from quorate import Host, NoLeader
from quorate.hosts.cli.parser import parse
from quorate.hosts.cli.settings import gather
from quorate.hosts.node.datadir.folder import DataFolder
from tests.chaos.virtual.rollbacks import Hosts


def roll_back_behind_a_write(hosts: Hosts) -> None:
    """Leave an acknowledged write on a alone: b is rolled back, and c was down."""
    hosts.call("a", lambda host: host.kv.put("balance", 100, retry=9))
    hosts.stop("b")
    snapshot = hosts.snapshot("b")
    hosts.start("b")
    hosts.ready("b")
    hosts.stop("c")
    hosts.call("a", lambda host: host.kv.put("balance", 200, timeout=20, retry=9))
    hosts.stop("ab")
    hosts.roll_back("b", snapshot)
    hosts.start("b", restored=True)
    hosts.start("c")
    hosts.world.go(10)


def test_a_restored_folder_waits_and_every_host_says_why(caplog):
    with Hosts(3) as hosts:
        roll_back_behind_a_write(hosts)
        assert hosts.world.leader() is None
        for name in "bc":
            for call in (lambda host: host.kv.get("balance"), lambda host: host.kv.put("k", 1)):
                with pytest.raises(NoLeader, match=r"folder of b is a copy.*Start a with"):
                    hosts.call(name, call)
            problem, absence = hosts.call(name, lambda host: host.health()).problems[:2]
            assert absence.kind == "down" and "one more voter" not in absence.text
            assert problem.kind == "no_leader" and "folder of b is a copy" in problem.text
            assert "Start a" in problem.remedy and "quorate recover" in problem.remedy
            assert caplog.text.count(f"host {name}: no leader can be elected: the data") == 1
        assert "Remove the setting before the next start" in caplog.text
        hosts.start("a")
        hosts.ready("abc")
        assert hosts.call("c", lambda host: host.kv.get("balance")) == 200
        hosts.world.go(2)
        assert hosts.call("c", lambda host: host.health()).ok


def test_the_write_is_lost_if_the_setting_is_ignored(monkeypatch):
    monkeypatch.setattr(DataFolder, "distrust", lambda folder, why: None)
    with Hosts(3) as hosts:
        roll_back_behind_a_write(hosts)
        assert hosts.call("c", lambda host: host.kv.get("balance")) == 100


@pytest.mark.heavy_if(lambda count: count == 5)
@pytest.mark.parametrize("count", [1, 3, 5])
def test_a_cluster_works_if_the_setting_stays_on_every_host(count):
    with Hosts(count, restored=True) as hosts:
        for number in range(2):
            hosts.call("a", lambda host, number=number: host.kv.put("key", number, retry=9))
            hosts.stop(hosts.names)
            hosts.start(hosts.names, restored=True)
            hosts.ready(hosts.names)
            assert hosts.call("a", lambda host: host.kv.get("key")) == number


def test_copies_are_not_blamed_while_the_original_folders_are_a_majority():
    with Hosts(5) as hosts:
        hosts.stop("abcde")
        hosts.start("a", restored=True)
        hosts.start("bc")
        hosts.world.go(5)
        assert "Start d, e with" in hosts["c"].status()["waits_for"]
        hosts.start("d")
        hosts.ready("abcd")
        assert hosts["c"].status()["waits_for"] is None


def test_a_restored_host_takes_a_new_actor_even_if_every_member_vouches():
    with Hosts(3) as hosts:
        before = hosts.call(
            "b", lambda host: host.store("shop", consistency="eventual").put("k", 1)
        )
        hosts.stop("b")
        hosts.start("b", restored=True)
        after = hosts.call("b", lambda host: host.store("shop", consistency="eventual").put("k", 2))
        assert after.version.actor != before.version.actor


def test_the_command_and_host_open_take_the_setting(tmp_path):
    words = ["host", "--id", "a", "--data", str(tmp_path)]
    assert gather(parse([*words, "--restored"]))["restored"] is True
    assert "restored" not in gather(parse(words))
    assert Host.open(tmp_path / "a", restored=True).settings.restored
