"""Cluster events are logged as sentences, each once."""

import json
import logging

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.telemetry.error_logging import QUIET_S, WINDOW_S, RepeatFilter
from quorate.hosts.cli.logs import JsonLines
from quorate.hosts.node.logs.host_log import EVENTS_KEPT, FAMILY_EVENTS_MAX, TEXT_CHARS_MAX
from tests.hosts.runs.hosts import one_on_b, pause
from tests.scenarios import FAST


class Clerk(quorate.Agent):
    async def ping(self):
        return 1

    @quorate.durable
    async def work(self):
        return 1


def logged(host, kind="", field="text"):
    return [one[field] for one in host.runtime.host_log.recent() if one["kind"].startswith(kind)]


async def test_a_new_leader_and_a_quorum_that_goes_and_comes_back(caplog):
    caplog.set_level(logging.INFO, "quorate")

    async with VirtualCluster.local(3, **FAST) as cluster:
        old = await cluster.leader()
        await pause(2)
        assert {record.levelname for record in caplog.records} == {"INFO"}
        await cluster.kill(old)
        new = await cluster.leader()
        sentence = f"host {new.id}: this host is the leader in term {new.runtime.group.term}"
        assert caplog.messages.count(sentence) == 1
        lease = await new.leases.grant(2)
        await (await new.leases.grant(2)).revoke()
        await cluster.kill(next(host for host in cluster.hosts if host != new.id))
        await pause(6)
        lines = len(caplog.records)
        await pause(20)
        assert len(caplog.records) == lines
        await cluster.restart(old.id)
        await pause(4)
        assert logged(new, "quorum", "kind") == ["quorum.lost", "quorum.back"]
        assert logged(new, "hosts", "level") == ["warning", "warning", "info"]
        await new.leases.grant(2)
    assert logged(new, "lease", "about") == [{"lease": str(lease.id)}]
    assert logged(new, "host.", "kind") == ["host.started", "host.stopped"]


async def test_a_failover_is_one_sentence_in_the_whole_cluster():
    async with one_on_b(Clerk) as (cluster, one):
        await cluster.hosts["a"].agents.start(Clerk, "two", hints={"host": "b"})
        await cluster.kill("b")
        await pause(6)
        assert await one.ping() == 1
        (text,) = [text for host in cluster.hosts.values() for text in logged(host, "failover")]
        assert text.startswith("2 agents of host b failed over: ")


async def test_a_full_disk_a_snapshot_and_members():
    async with VirtualCluster.local(3, **FAST) as cluster:
        leader = await cluster.leader()
        other = next(host for host in cluster.hosts.values() if host is not leader)
        for full in (True, False):
            cluster.world.machines[other.id].disk.model.full = full
            await leader.kv.put("k", 1)
            await pause(4)
        assert logged(other, "disk", "kind") == ["disk.full", "disk.freed"]
        leader.runtime.raft.compact()
        await pause(2)
        async with cluster.make("d", join=True, listen="d:1") as new:
            await leader.members.add("d", "d:1", timeout=20)
            assert logged(new, "snapshot", "kind") == ["snapshot.installed"]
            await leader.members.remove("d")
        assert logged(leader, "members") == [
            "the members are a, b and c",
            "host d at d:1 was added as a non-voting member that is catching up",
            "host d at d:1 is now a voter",
            "host d is no longer a member",
        ]


async def test_a_persistent_problem_is_logged_once_and_a_flood_is_counted():
    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        for n in range(50):
            host.runtime.stores.on_problem(f"a clock is {n}.5 s ahead")
            host.runtime.stores.on_problem(f"agent 'x{n}' broke")
        assert len(logged(host, "problem")) == FAMILY_EVENTS_MAX
        await pause(WINDOW_S + 1)
        assert sum("a clock" in text for text in logged(host)) == 1
        assert logged(host)[-1].startswith("agent 'x49' broke (and 30 earlier events")
        for n in range(2 * EVENTS_KEPT):
            host.runtime.host_log.tell(f"kind{n}", "long" * 1000)
        assert list(map(len, logged(host))) == [TEXT_CHARS_MAX] * EVENTS_KEPT


def test_a_problem_that_returns_after_a_quiet_period_is_logged_again():
    lasting = RepeatFilter()
    news = [lasting.begins("x", at * QUIET_S) for at in (0, 0.9, 1.8, 3)]
    assert news == [True, False, False, True]


@pytest.mark.parametrize(("seconds", "lines"), [(3, 0), (45, 1)])
async def test_a_leader_task_that_keeps_failing_is_logged_once(monkeypatch, seconds, lines):
    async def refuse(*_):
        raise quorate.Overloaded("no room")

    async with VirtualCluster.local(1) as cluster:
        host = cluster.hosts["a"]
        host.agents.register(Clerk)
        one = await host.agents.start(Clerk, "one")
        await host.runs.schedule("tick", one.work(), every=2)
        await host.queue("mail").put(1, delay=1, request_id="j")
        with monkeypatch.context() as patch:
            patch.setattr(host.runtime.group, "propose", refuse)
            await pause(seconds)
        why = "keeps failing and will be retried: Overloaded: no room"
        what = ["the maintenance of the queues", "the start of schedule 'tick'"]
        wanted = [f"{one} {why}" for one in what * lines]
        assert logged(host, "problem") == host.runtime.stores.problems == wanted
        await pause(1)
        assert await host.runs.list("tick@*")


def test_a_record_is_one_line_of_json_whatever_it_holds(caplog):
    text = "ü\n\x1b[2J\x9b\u2028\ud800"
    logging.getLogger("shop").error("%s", text[:-1], exc_info=ValueError("two\nlines"))
    (record,) = caplog.records
    record.args = (text,)
    line = JsonLines("a").format(record)
    assert line.isprintable()
    read = json.loads(line)
    assert (read["message"], read["level"], read["host"]) == (text, "error", "a")
    assert read["exception"] == "ValueError: two\nlines"


async def test_calls_are_counted_with_the_time_they_took():
    async with one_on_b(Clerk) as (cluster, one):
        host = cluster.hosts["a"]
        await one.ping()
        await pause(2)
        calls = {
            "commit": lambda: host.kv.put("k", 1),
            "read": lambda: host.kv.get("k"),
            "ask": one.ping,
        }
        for name, call in calls.items():
            before, began = host.statistics()["latency"], host.runtime.group.clock.monotonic()
            await call()
            after, ended = host.statistics()["latency"], host.runtime.group.clock.monotonic()
            assert after[name]["calls"] - before[name]["calls"] == 1
            took_s = after[name]["sum_s"] - before[name]["sum_s"]
            assert took_s == pytest.approx(ended - began, rel=0.2)
            assert (after["sync"] != before["sync"]) == (name == "commit")
