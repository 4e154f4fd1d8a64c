"""The real previous release still opens an upgraded data folder, and the older ones refuse it."""

import asyncio
import json
import shutil

import pytest

import quorate
from quorate.core.version import COMMAND_VERSION, COMMAND_VERSION_MIN
from quorate.core.wire.port_allocator import free_addresses
from tests.live import rollback_host
from tests.live.releases import COMMAND_VERSIONS, PREVIOUS, file_contents, run_python, source_tree
from tests.tidy.source import ROOT

pytestmark = pytest.mark.processes

RELEASES = ("c28c9a2", "faa06acc")
SECRET = "a-shared-secret-for-tests"


@pytest.fixture(scope="module")
def trees():
    return {commit: source_tree(commit) for commit in RELEASES}


def attempt(tree, folder, job, **options):
    return run_python(tree, rollback_host.__file__, folder, job, json.dumps(options))


def run(tree, folder, job, **options):
    if tree == ROOT:  # a process would spend most of its time on imports
        return asyncio.run(rollback_host.main(folder, job, options))
    done = attempt(tree, folder, job, **options)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def is_refused(tree, folder):
    """Run a release on the folder. It must either work or leave the folder unchanged."""
    before = file_contents(folder)
    done = attempt(tree, folder, "by the old release")
    if done.returncode:
        assert "WrongDataFolder" in done.stderr and quorate.__version__ in done.stderr, done.stderr
        assert file_contents(folder) == before
    return bool(done.returncode)


def test_an_upgrade_from_the_previous_release_can_be_rolled_back(tmp_path):
    old, folder, backup = source_tree(PREVIOUS), tmp_path / "a", str(tmp_path / "new.backup")
    settings = {"command_version_max": COMMAND_VERSIONS[PREVIOUS]}
    run(old, folder, "1")
    run(ROOT, folder, "2", settings=settings, large=True)
    assert run(old, folder, "3")["jobs"] == ["1", "2", "3"]

    run(ROOT, folder, "4", settings=settings, backup=backup)
    restored = tmp_path / "restored" / "a"
    done = run_python(old, "-m", "quorate", "restore", backup, "--data", restored)
    assert done.returncode == 0, done.stderr
    for data in (folder, restored):
        rolled_back = run(old, data, "5")
        assert (rolled_back["jobs"], rolled_back["large"]) == (["1", "2", "3", "4", "5"], 1)

    assert run(ROOT, folder, "6", settings=settings, finalize=True)["version"] == COMMAND_VERSION
    assert is_refused(old, folder)


@pytest.mark.heavy_if(lambda commit: commit != "16949e80")
@pytest.mark.parametrize("commit", [*RELEASES, "f6475690", "650d17a1", "16949e80"])
def test_an_older_folder_or_backup_is_raised_despite_a_limit(tmp_path, commit):
    old, folder, backup = source_tree(commit), tmp_path / "a", str(tmp_path / "old.backup")
    settings = {"command_version_max": COMMAND_VERSIONS[commit]}
    run(old, folder, "1", backup=backup)
    run(source_tree(PREVIOUS), folder, "2", settings=settings)  # this stores the postponement
    restored = tmp_path / "restored" / "a"
    quorate.restore(backup, [restored], peers={"a": free_addresses(1)[0]})
    for data, jobs in ((folder, ["1", "2", "3"]), (restored, ["1", "3"])):
        upgraded = run(ROOT, data, "3", settings=settings)
        assert (upgraded["version"], upgraded["jobs"]) == (COMMAND_VERSION_MIN, jobs)
        assert is_refused(old, data)


def test_the_release_of_a_backup_refuses_a_paused_restore(tmp_path):
    old, backup = source_tree("f6475690"), str(tmp_path / "old.backup")  # it ignores a pause
    run(old, tmp_path / "old", "1", backup=backup)
    quorate.restore(backup, [tmp_path / "a"], paused=True)
    assert is_refused(old, tmp_path / "a")


@pytest.mark.heavy_if(lambda commit: commit != "faa06acc")
@pytest.mark.parametrize("commit", RELEASES)
def test_after_a_crash_during_the_switch_the_old_release_works_or_refuses(trees, tmp_path, commit):
    old, refusals = trees[commit], []
    run(old, tmp_path / "old", "1")
    for number in range(20):
        if number >= 5 and refusals[-1]:  # other commits can come first, and they count too
            break
        folder = shutil.copytree(tmp_path / "old", tmp_path / str(number))
        assert attempt(ROOT, folder, "2", crash_at=number).returncode == 9
        refusals.append(is_refused(old, folder))
        jobs = set(run(ROOT, folder, "3")["jobs"]) - {"2"}
        assert jobs == {"1", "3"} | (set() if refusals[-1] else {"by the old release"})
    # The number of other commits varies between processes, so the refusals have no fixed order.
    assert set(refusals) == {False, True}


def test_the_switch_repairs_a_folder_that_was_rolled_back_earlier(trees, tmp_path):
    run(trees["faa06acc"], tmp_path, "1", large=True)
    assert run(trees["c28c9a2"], tmp_path, "2")["jobs"] == ["2"]
    run(trees["c28c9a2"], tmp_path, "1")  # a producer repeats the job that seems lost
    assert run(trees["faa06acc"], tmp_path, "3")["jobs"] == ["1", "3"], "the damage has changed"
    repaired = run(ROOT, tmp_path, "4")
    assert (repaired["jobs"], repaired["depth"], repaired["large"]) == (["1", "2", "3", "4"], 4, 1)


@pytest.mark.parametrize("rolled_back", ["c", "abc"])
def test_a_damaged_member_is_reported_and_copies_the_others(trees, tmp_path, rolled_back):
    peers = dict(zip("abc", free_addresses(3), strict=True))

    def start(name):
        return quorate.Host(name, data=tmp_path / name, peers=peers, secret=SECRET)

    async def run_all(check, late=""):
        hosts = {name: start(name) for name in peers}
        try:
            await asyncio.gather(*(hosts[name].start() for name in hosts if name != late))
            await hosts["a"].ready(60)
            if late:
                await hosts[late].start()
            await check(hosts)
        finally:
            await asyncio.gather(*(host.stop() for host in hosts.values()))

    async def is_consistent(hosts):
        assert await hosts["c"].queue("mail").get("1", timeout=60)
        await hosts["c"].queue("mail").put("hello", timeout=60)

    async def is_reported(hosts):
        assert "differs" in str(await hosts["c"].wait_stopped())
        assert not await hosts["a"].health()

    written = run_python(trees["faa06acc"], "-c", PUT, tmp_path, json.dumps(peers), SECRET)
    assert written.returncode == 0, written.stderr
    for name in rolled_back:
        damaged = run_python(trees["c28c9a2"], "-c", FLUSH, tmp_path / name, name)
        assert damaged.returncode == 0, damaged.stderr
    if rolled_back == "c":
        # As the leader, it would record its lost version again, and so have the others' state.
        asyncio.run(asyncio.wait_for(run_all(is_reported, late="c"), 120))
    asyncio.run(asyncio.wait_for(run_all(is_consistent), 120))


PUT = """
import asyncio, json, sys, quorate

async def main(folder, peers, secret):
    peers = json.loads(peers)
    settings = {"peers": peers, "secret": secret}
    hosts = [quorate.Host(name, data=f"{folder}/{name}", **settings) for name in peers]
    await asyncio.gather(*(host.start() for host in hosts))
    await hosts[2].ready(60)
    await hosts[2].kv.put("short-lived", 1, ttl=600, timeout=60)  # waits for the switch
    await hosts[2].queue("mail").put("hello", request_id="1", timeout=60)
    await asyncio.gather(*(host.ready(60) for host in hosts))
    await asyncio.gather(*(host.stop() for host in hosts))

asyncio.run(main(*sys.argv[1:]))
"""
FLUSH = """
import asyncio, sys, quorate

async def main():
    host = quorate.Host(sys.argv[2], data=sys.argv[1], secret="a-shared-secret-for-tests")
    await host.start()
    host.machine._saved_index = 0  # as after a crash, when it applies the end of its log again
    await host.stop()

asyncio.run(main())
"""
