"""The real earlier releases open a data folder only until the upgrade is finalized."""

import asyncio
import json
import shutil

import pytest

import quorate
from quorate.core.version import COMMAND_VERSION
from quorate.core.wire.port_allocator import free_addresses
from tests.live import rollback_host
from tests.live.releases import COMMAND_VERSIONS, run_python, source_tree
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


def contents(folder):
    """Return every file's bytes, except for the locks, which any attempt to open rewrites."""
    files = (path for path in folder.rglob("*") if path.is_file())
    return {path: path.read_bytes() for path in files if "lock" not in path.name.lower()}


def is_refused(tree, folder):
    """Run a release on the folder. It must either work or leave the folder unchanged."""
    before = contents(folder)
    done = attempt(tree, folder, "by the old release")
    if done.returncode:
        assert "WrongDataFolder" in done.stderr and quorate.__version__ in done.stderr, done.stderr
        assert contents(folder) == before
    return bool(done.returncode)


@pytest.mark.parametrize("commit", RELEASES)
def test_a_postponed_upgrade_can_be_rolled_back_and_a_finished_one_cannot(trees, tmp_path, commit):
    old, folder, limit = trees[commit], tmp_path / "a", COMMAND_VERSIONS[commit]
    backup = str(tmp_path / "postponed.backup")
    run(old, folder, "1")
    postponed = run(ROOT, folder, "2", settings={"command_version_max": 7}, backup=backup)
    assert postponed["version"] <= limit
    assert run(old, folder, "3")["jobs"] == ["1", "2", "3"]

    restored = run_python(
        old, "-m", "quorate", "restore", backup, "--data", tmp_path / "restored" / "a"
    )
    assert restored.returncode == 0, restored.stderr
    assert run(old, tmp_path / "restored" / "a", "3")["jobs"] == ["1", "2", "3"]

    assert run(ROOT, folder, "4", finalize=True)["version"] == COMMAND_VERSION
    assert all(is_refused(tree, folder) for tree in trees.values())
    assert run(ROOT, folder, "5")["jobs"] == ["1", "2", "3", "4", "5"]


def test_an_upgrade_from_f6475690_can_be_rolled_back(tmp_path):
    old, folder, backup = source_tree("f6475690"), tmp_path / "a", str(tmp_path / "new.backup")
    limit = COMMAND_VERSIONS["f6475690"]
    run(old, folder, "1")
    upgraded = run(ROOT, folder, "2", settings={"command_version_max": limit}, backup=backup)
    assert upgraded["version"] == limit
    assert run(old, folder, "3")["jobs"] == ["1", "2", "3"]

    restored = tmp_path / "restored" / "a"
    done = run_python(old, "-m", "quorate", "restore", backup, "--data", restored)
    assert done.returncode == 0, done.stderr
    assert run(old, restored, "3")["jobs"] == ["1", "2", "3"]

    assert run(ROOT, folder, "4", finalize=True)["jobs"] == ["1", "2", "3", "4"]
    assert is_refused(old, folder) == (limit < COMMAND_VERSION)


def test_a_postponed_upgrade_from_650d17a1_can_be_rolled_back(tmp_path):
    old, folder, backup = source_tree("650d17a1"), tmp_path / "a", str(tmp_path / "new.backup")
    limit = COMMAND_VERSIONS["650d17a1"]
    settings = {"command_version_max": limit}
    run(old, folder, "1")
    assert run(ROOT, folder, "2", settings=settings, large=True)["version"] == limit
    assert run(old, folder, "3")["jobs"] == ["1", "2", "3"]

    run(ROOT, folder, "4", settings=settings, backup=backup)
    restored = tmp_path / "restored" / "a"
    done = run_python(old, "-m", "quorate", "restore", backup, "--data", restored)
    assert done.returncode == 0, done.stderr
    for data in (folder, restored):
        rolled_back = run(old, data, "5")
        assert (rolled_back["jobs"], rolled_back["large"]) == (["1", "2", "3", "4", "5"], 1)

    assert run(ROOT, folder, "6", finalize=True)["version"] == COMMAND_VERSION
    assert is_refused(old, folder)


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
    assert "damaged" in run(ROOT, tmp_path, "", health=True, settings={"command_version_max": 7})
    repaired = run(ROOT, tmp_path, "4", finalize=True)
    assert "damaged" not in run(ROOT, tmp_path, "", health=True)
    assert (repaired["jobs"], repaired["depth"], repaired["large"]) == (["1", "2", "3", "4"], 4, 1)


@pytest.mark.parametrize("rolled_back", ["c", "abc"])
def test_a_damaged_member_is_reported_and_copies_the_others(trees, tmp_path, rolled_back):
    peers = dict(zip("abc", free_addresses(3), strict=True))

    def start(name, **more):
        return quorate.Host(name, data=tmp_path / name, peers=peers, secret=SECRET, **more)

    async def run_all(check, late="", **more):
        hosts = {name: start(name, **more) for name in peers}
        try:
            await asyncio.gather(*(hosts[name].start() for name in hosts if name != late))
            await hosts["a"].ready(60)
            if late:
                await hosts[late].start()
            for _ in range(600):  # finalizing needs a connection to every member
                members = [one for host in hosts.values() for one in host.status()["members"]]
                if len(members) == 9 and all(member["version"] for member in members):
                    break
                await asyncio.sleep(0.1)
            await check(hosts)
        finally:
            await asyncio.gather(*(host.stop() for host in hosts.values()))

    async def put(hosts):
        await hosts["c"].queue("mail").put("hello", request_id="1", timeout=60)

    async def is_consistent(hosts):
        assert await hosts["c"].finalize_upgrade(timeout=60) == COMMAND_VERSION
        assert await hosts["c"].queue("mail").get("1", timeout=60)
        await hosts["c"].queue("mail").put("hello", timeout=60)

    async def is_reported(hosts):
        await hosts["a"].finalize_upgrade(timeout=60)
        assert "differs" in str(await hosts["c"].wait_stopped())
        assert not await hosts["a"].health()

    asyncio.run(run_all(put, command_version_max=7))
    for name in rolled_back:
        damaged = run_python(trees["c28c9a2"], "-c", FLUSH, tmp_path / name, name)
        assert damaged.returncode == 0, damaged.stderr
    if rolled_back == "c":
        # As the leader, it would record its lost version again, and so have the others' state.
        asyncio.run(asyncio.wait_for(run_all(is_reported, late="c"), 120))
    asyncio.run(asyncio.wait_for(run_all(is_consistent), 120))


FLUSH = """
import asyncio, sys, quorate

async def main():
    host = quorate.Host(sys.argv[2], data=sys.argv[1], secret="a-shared-secret-for-tests")
    await host.start()
    host.machine._saved_index = 0  # as after a crash, when it applies the end of its log again
    await host.stop()

asyncio.run(main())
"""
