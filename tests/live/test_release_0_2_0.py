"""What 0.2.0 lacks fails alone and says so: naive datetimes, newer arguments, paused restores."""

import asyncio
from datetime import datetime

import pytest

import quorate
from quorate.core import codec
from quorate.core.wire.port_allocator import free_addresses
from quorate.hosts.cli import dispatch
from quorate.hosts.cli.client import Problem
from quorate.hosts.cli.parser import parse
from tests.hosts.client.cluster_support import PATIENT, hosts, scenario
from tests.live import release_peer
from tests.live.releases import run_python, source_tree
from tests.live.test_old_peers import started

pytestmark = pytest.mark.processes

V0_2_0 = "f6475690"
V0_3_0 = "650d17a1"
NOON = datetime(2031, 3, 1, 12)
OPEN_FOLDER = """
import asyncio, sys, quorate

async def main():
    async with quorate.Host("a", data=sys.argv[1], peers={"a": sys.argv[2]}, **%r) as host:
        await host.ready(60)
        print(await host.kv.get("k"))

asyncio.run(main())
"""


class Till(quorate.Agent):
    calls = 0

    async def now(self):
        Till.calls += 1
        return NOON

    async def note(self):
        await Till.host.kv.put("noted", True)

    async def moments(self):
        yield NOON

    async def fail(self):
        raise KeyError(NOON)

    @quorate.durable
    async def charge(self):
        return await quorate.step("charge", lambda: NOON)


async def read_naive_times(commit):
    """Check that a client of a release keeps working, and return what each read gives it."""
    async with hosts() as cluster:
        host = cluster.hosts["a"]
        Till.host = host
        till = await host.agents.start(Till, "till", meta={"opened": NOON})
        await (await host.runs.start(till.charge(), request_id="run"))
        await host.kv.put("k", NOON)
        await host.store("s").put("k", {"placed": NOON})
        await host.store("s").put("bytes", codec.encode_value(NOON))
        await host.store("s").or_set("set").add(NOON)
        await host.queue("q").put(NOON)
        await host.queue("work").put_many([NOON, "next"])
        await host.queue("done").put(1, request_id="job")
        async for job in host.queue("done").take():
            await job.done(NOON)
            break
        await host.topic("t").publish("subject", NOON)
        words = release_peer.__file__, "naive_reader", host.admin_address
        process = await asyncio.to_thread(run_python, source_tree(commit), *words)
    assert process.returncode == 0, process.stderr
    results = dict(line.split(" ", 1) for line in process.stdout.splitlines())
    assert results.pop("connections") == "1"
    assert results.pop("bytes") == repr(codec.encode_value(NOON))
    assert results.pop("tell") == "[]"  # no dead letters
    assert results.pop("worker") == "'next'"
    return results


@scenario
async def test_a_read_of_a_naive_datetime_fails_alone_on_a_client_of_0_2_0(monkeypatch):
    monkeypatch.setattr(Till, "calls", 0)
    results = await read_naive_times(V0_2_0)
    assert "KeyError" in results.pop("error")
    assert results["reply"].startswith("Unreadable applied")
    assert Till.calls == 2  # the ask and the tell
    for result in results.values():
        assert "a datetime without a time zone" in result


@scenario
async def test_a_client_of_0_3_0_reads_naive_datetimes():
    for result in (await read_naive_times(V0_3_0)).values():
        assert repr(NOON) in result


@scenario
async def test_every_newer_feature_says_to_upgrade_a_host_of_0_2_0(tmp_path):
    (admin,) = free_addresses(1)
    with started(source_tree(V0_2_0), "chat_host", tmp_path / "a", admin) as process:
        assert await asyncio.to_thread(process.stdout.readline)

        def command(*words):
            return dispatch.run(parse([*words, "--admin", admin, "--timeout", "60"]))

        async with quorate.connect(admin, **PATIENT) as client:
            chat, store = client.agents.get("chat"), client.store("s")
            await store.put("k", 1)
            finish = quorate.Then(quorate.finish_job("q", "job", token=1))
            calls = {
                quorate.UsageError: (
                    lambda: client.kv.txn(finish),
                    lambda: client.runs.list(status="open"),
                    lambda: client.runs.list(status="open", agent="chat"),
                    lambda: store.get("k", level="latest"),
                    lambda: store.put("k", NOON),
                    lambda: client.agents.get("mirror").echo(NOON),
                    lambda: client.delete_store("s"),
                    client.resume,
                    chat.regenerate,
                    chat.delete,
                    lambda: chat.configure(retry=2),
                ),
                TypeError: (lambda: chat.say("a", replaces=1), lambda: chat.history(newest=True)),
                Problem: (
                    lambda: command("run", "list", "--status", "open"),
                    lambda: command("store", "get", "s", "k", "--level", "latest"),
                    lambda: command("backup", str(tmp_path / "backup"), "--history"),
                ),
            }
            for kind, refused in calls.items():
                for call in refused:
                    with pytest.raises(kind) as raised:
                        await call()
                    assert str(raised.value).count("upgrade the hosts") == 1, raised.value

            mistakes = (
                client.agents.get("mirror").delete,
                lambda: client.runs.list(status="opened"),
                lambda: chat.history(oldest=True),
            )
            for call in mistakes:
                with pytest.raises(quorate.QuorateError) as raised:
                    await call()
                assert "upgrade" not in str(raised.value)
            assert await command("backup", str(tmp_path / "backup")) == 0


@scenario
async def test_0_2_0_refuses_a_paused_restore_until_it_is_resumed(tmp_path):
    (address,) = free_addresses(1)
    folder, settings = tmp_path / "a", {"command_version_max": 9}

    def open_with(commit):
        words = "-c", OPEN_FOLDER % settings, folder, address
        return asyncio.to_thread(run_python, source_tree(commit), *words)

    async with quorate.Host.open(tmp_path / "old", timeout_s=60, **settings) as host:
        await host.kv.put("k", "restored")
        await host.backup(tmp_path / "backup")
    quorate.restore(tmp_path / "backup", [folder], peers={"a": address}, paused=True)
    assert "install the newer release again" in (await open_with(V0_2_0)).stderr
    assert (await open_with(V0_3_0)).stdout == "restored\n"
    async with quorate.Host("a", data=folder, peers={"a": address}, **settings) as host:
        await host.resume(timeout=60)
    assert (await open_with(V0_2_0)).stdout == "restored\n"


@scenario
async def test_finalize_fails_while_a_host_of_0_2_0_remains_even_if_that_host_answers(tmp_path):
    a, b, admin = free_addresses(3)
    secret = "s" * 32

    def finalize():
        return dispatch.run(parse(["upgrade", "finalize", "--admin", admin, "--timeout", "60"]))

    def start_old(name, *words):
        return started(source_tree(V0_2_0), "member", name, tmp_path / name, a, b, secret, *words)

    with start_old("a", admin) as process:
        with start_old("b") as other:
            assert await asyncio.to_thread(process.stdout.readline)
            assert await asyncio.to_thread(other.stdout.readline)
            assert await finalize() == 0
        peers = {"a": a, "b": b}
        async with quorate.Host("b", data=tmp_path / "b", peers=peers, secret=secret) as host:
            await host.kv.put("k", 1, timeout=60)
            with pytest.raises(Problem, match=r"start or upgrade a$"):
                await finalize()
