"""This release's clients and hosts work with the real clients and hosts of earlier releases."""

import asyncio
import subprocess
import sys
from contextlib import ExitStack, contextmanager

import pytest

import quorate
from quorate.chaos.process.environment import child_environment
from quorate.core import old_releases
from quorate.core.errors import Unsupported
from quorate.core.wire.port_allocator import free_addresses
from tests.hosts.client.cluster_support import PATIENT, hosts, scenario, until
from tests.live import release_peer
from tests.live.releases import COMMAND_VERSIONS, source_tree

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("old peers")]  # one fixture

LARGE = bytes(1_100_000)
SECRET = "a-shared-secret-for-tests"
SERVING = ("c28c9a2", "faa06acc", "650d17a1")


@pytest.fixture(scope="module")
def trees():
    return {commit: source_tree(commit) for commit in COMMAND_VERSIONS}


@contextmanager
def started(tree, *words):
    command = [sys.executable, release_peer.__file__, *map(str, words)]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(command, cwd=tree, env=child_environment(tree), **pipes) as process:
        try:
            yield process
        finally:
            process.kill()


@pytest.fixture(scope="module")
def old_hosts(trees, tmp_path_factory):
    """The admin address of a host of each release in `SERVING`."""
    admins = dict(zip(SERVING, free_addresses(len(SERVING)), strict=True))
    with ExitStack() as stack:
        processes = [
            stack.enter_context(started(trees[commit], "host", tmp_path_factory.mktemp("a"), admin))
            for commit, admin in admins.items()
        ]
        assert all(process.stdout.readline() for process in processes)
        yield admins


@scenario
async def test_every_newer_feature_says_to_upgrade_a_host_of_c28c9a2(old_hosts):
    async with quorate.connect(old_hosts["c28c9a2"], **PATIENT) as client:
        queue, topic, mirror = client.queue("new"), client.topic("t"), client.agents.get("mirror")
        run = await client.runs.start(mirror.size("abc"))
        calls = {
            quorate.LimitExceeded: (
                lambda: client.kv.put("k", LARGE),
                lambda: queue.put(LARGE),
                lambda: client.runs.start(mirror.size(LARGE)),
            ),
            quorate.NotCommitted: (
                lambda: queue.put(1, key="k"),
                lambda: queue.put_many([1]),
                queue.delete,
                lambda: client.queue("new", key_limit=1).put(1),
            ),
            quorate.UsageError: (
                lambda: client.kv.get_many(["a"]),
                lambda: client.kv.range(reverse=True),
                lambda: client.agents.list(host="a"),
                client.agents.dead_letters,
                lambda: client.runs.start(mirror.size("a"), key="k", key_limit=1),
                run.timeline,
                lambda: anext(run.pieces(channel="events")),
                lambda: anext(topic.watch(group="g")),
                lambda: topic.watch(group="g").work(print),
                topic.dead_letters,
            ),
        }
        for kind, refused in calls.items():
            for call in refused:
                with pytest.raises(kind, match="upgrade the hosts"):
                    await call()
        assert (await queue.describe())["depth"] == 0


@pytest.mark.parametrize("commit", SERVING)
@scenario
async def test_a_client_keeps_and_follows_names_on_an_old_host(old_hosts, commit):
    async with (
        quorate.connect(old_hosts[commit], **PATIENT) as earlier,
        quorate.connect(old_hosts[commit], **PATIENT) as client,
    ):
        members = await client.registry.follow("kept/")
        await earlier.registry.keep_registered("kept/1", "earlier", holder="pod-1")
        await client.registry.keep_registered("kept/1", "later", holder="pod-1")
        await until(lambda: members == {"kept/1": "later"})
        await client.registry.unregister("kept/1")
        await until(lambda: members == {"kept/1": "earlier"})
        members.close()
        with pytest.raises(quorate.UsageError, match="upgrade the hosts"):
            await client.request("names.register", name="n", value=1, lease="0")


@scenario
async def test_a_newer_operation_says_to_upgrade_a_host_of_faa06acc(old_hosts):
    async with quorate.connect(old_hosts["faa06acc"], **PATIENT) as client:
        with pytest.raises(quorate.UsageError, match="upgrade the hosts"):
            await client.request("cluster.finalize_upgrade")


@pytest.mark.parametrize("commit", SERVING)
@scenario
async def test_a_client_falls_back_to_the_calls_of_an_old_host(old_hosts, commit, caplog):
    async def fail(value):
        raise KeyError(value)

    async with quorate.connect(old_hosts[commit], **PATIENT) as client:
        await client.kv.put("k", 1, ttl=60)
        mirror = client.agents.get("mirror")
        mirror.options(delivery="at_least_once").tell.note("told")
        while not (notes := await mirror.note()):  # noqa: ASYNC110 - another process has the state
            await asyncio.sleep(0.05)
        assert notes == ["told"]

        job = await client.queue("q", retry=quorate.Retry(2, on=OSError), key_limit=0).put(1)
        worker = asyncio.create_task(client.queue("q").work(fail))
        with pytest.raises(quorate.JobFailed):
            await job
        worker.cancel()
        await asyncio.wait([worker])
        assert job.attempts == (2 if commit == "c28c9a2" else 1)
        assert ("cannot store Retry(on=)" in caplog.text) == (commit == "c28c9a2")


@pytest.mark.parametrize("commit", SERVING)
@scenario
async def test_a_strong_store_works_through_an_old_host(old_hosts, commit):
    async with quorate.connect(old_hosts[commit], **PATIENT) as client:
        store = client.store("accounts", consistency="strong")
        await store.put("ann", 1)
        entry = await store.get_entry("ann")
        await store.cas("ann", entry.value + 1, version=entry.version.seq)
        assert await store.get("ann") == 2


@pytest.mark.parametrize("version", [7, 8])
@scenario
async def test_large_jobs_wait_for_a_worker_that_can_read_them(trees, version):
    async with hosts(command_version_max=version) as cluster:
        host = cluster.hosts["a"]
        queue = host.queue("q", retry=1)
        large = [await queue.put(LARGE, priority="high"), await queue.put(LARGE, key="k")]
        small = [await queue.put("a", key="k"), await queue.put("a", priority="low")]
        with started(trees["c28c9a2"], "worker", host.admin_address):
            small += await queue.put_many(["a"] * 20)
            assert await asyncio.gather(*small) == [["old", 1]] * 22
            revision = host.runtime.group.machine.revision
            await asyncio.sleep(1)
            assert (
                host.runtime.group.machine.revision < revision + 20
            )  # the large jobs do not circulate
            await take_all(queue, large)

            await until(lambda: host.runtime.queues.workers._fetchers)  # they wait again
            large = [await queue.put(LARGE, expires=600)]
            assert await (await queue.put("ab")) == ["old", 2]
            await take_all(queue, large)
        assert host.runtime.group.machine.command_version == version


async def take_all(queue, jobs):
    async def size(value):
        return len(value)

    for job in jobs:
        stored = await queue.get(job.id)
        assert (stored.attempts, list(stored.errors)) == (0, [])
    worker = asyncio.create_task(queue.work(size))
    assert await asyncio.gather(*jobs) == [len(LARGE)] * len(jobs)
    worker.cancel()
    await asyncio.wait([worker])


@scenario
async def test_a_worker_of_faa06acc_gets_large_jobs(trees):
    async with hosts() as cluster:
        host = cluster.hosts["a"]
        with started(trees["faa06acc"], "worker", host.admin_address):
            assert await (await host.queue("q").put(LARGE)) == ["old", len(LARGE)]


@pytest.mark.parametrize("commit", ["78b4aa7", "faa06acc", "650d17a1"])
@scenario
async def test_an_old_member_refuses_an_unknown_request_as_unsupported(trees, tmp_path, commit):
    peers = dict(zip("ab", free_addresses(2), strict=True))

    def old(name):
        return started(trees[commit], "member", name, tmp_path / name, *peers.values(), SECRET)

    with old("b"):
        with old("a") as first:
            assert first.stdout.readline()
            first.stdin.close()
            first.wait()
        async with quorate.Host("a", data=tmp_path / "a", peers=peers, secret=SECRET) as host:
            await host.ready(60)
            with pytest.raises(Unsupported):
                await host.runtime.group.requests.ask("b", "from.the.future", [], 60)
            findings = await host.survey.find(60, details=False)
            assert "b" in (findings.older if commit == "78b4aa7" else findings.reports)


@pytest.mark.parametrize(
    ("name", "path"),
    [
        ("NO_METHOD", "consistency/store/forward.py"),
        ("MALFORMED", "consistency/store/forward.py"),
        ("NO_CALL", "hosts/client/jobs.py"),
        ("NO_QUEUE_OPTION", "hosts/queues/checks.py"),
        ("NO_READ", "hosts/client/transport.py"),
        ("NO_COMMAND", "core/group/large.py"),
        ("NO_MESSAGE_OPTION", "hosts/agents/messaging/options.py"),
    ],
)
def test_the_texts_that_old_releases_look_for_are_not_reworded(trees, name, path):
    assert f'"{getattr(old_releases, name)}' in (trees["faa06acc"] / path).read_text()
