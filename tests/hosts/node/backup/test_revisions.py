"""Revisions, and so fencing tokens, never go back across a restore or a recovery."""

import pytest

import quorate
from quorate import Compacted, ConfigError, Host
from quorate.core.machine import commands
from quorate.core.machine.machine import Machine
from quorate.hosts.node.backup import revisions
from quorate.hosts.node.backup.environment import Disks
from quorate.hosts.node.backup.revisions import first_revision
from tests.core.machine.dict_store import DictStore
from tests.scenarios import FAST, run_real

SETTINGS = {**FAST, "timeout_s": 30}
NOW_S = 1.8e9


async def use(folder, backup=None):
    """Return the tokens of some locks, taken after the optional backup."""
    async with Host("a", data=folder / "a", **SETTINGS) as host:
        await host.ready(30)
        if backup:
            await host.backup(backup)
        tokens = []
        for _ in range(5):
            async with host.lock("ledger") as lock:
                tokens.append(lock.token)
        return tokens


async def tokens_across_restores(folder):
    tokens = await use(folder / "0", folder / "0.backup")
    for number, source in enumerate((0, 0, 2, 2, 0), 1):
        quorate.restore(folder / f"{source}.backup", [folder / str(number) / "a"])
        tokens += await use(folder / str(number), folder / f"{number}.backup")
    return tokens


def test_tokens_grow_whichever_backup_is_restored_and_however_often(tmp_path):
    tokens = run_real(tokens_across_restores(tmp_path))
    assert tokens == sorted(set(tokens)) and tokens[-1] < 2**53


def test_injected_bug_a_fixed_increase_repeats_tokens(tmp_path, monkeypatch):
    monkeypatch.setattr(revisions, "first_revision", lambda known, *_: known + 10**9)
    tokens = run_real(tokens_across_restores(tmp_path))
    assert tokens != sorted(set(tokens))


def test_revisions_increase_across_restores_with_wrong_clocks():
    restored = first_revision(100, NOW_S, NOW_S + 60)
    assert first_revision(restored, NOW_S + 120, 0.0) >= restored + revisions.MARGIN_REVISIONS
    assert first_revision(restored, NOW_S, NOW_S + 90) == (NOW_S + 90) * 10**6, "small skew"
    ahead = first_revision(100, NOW_S, NOW_S + 1e7)
    later = [first_revision(ahead, NOW_S, NOW_S + delay) for delay in (1, 2, 1e7 + 1, 2e7)]
    assert [ahead, *later] == sorted({ahead, *later})


def test_an_operator_sets_a_lower_bound_and_bad_input_leaves_nothing(tmp_path, monkeypatch):
    backup, new = tmp_path / "backup", [tmp_path / "new" / "a"]
    run_real(use(tmp_path / "old", backup))
    for bad in (-1, 2**53, "7", True):
        with pytest.raises(ConfigError, match="invalid revision_above"):
            quorate.restore(backup, new, revision_above=bad)
        with pytest.raises(ConfigError, match="invalid revision_above"):
            quorate.recover(tmp_path / "old" / "a", revision_above=bad)
    with monkeypatch.context() as patch:
        patch.setattr(Disks, "wall", lambda self: 1e10)
        with pytest.raises(ConfigError, match="correct the clock"):
            quorate.restore(backup, new)
    assert not new[0].exists()
    quorate.restore(backup, new, revision_above=4 * 10**15)
    assert run_real(use(tmp_path / "new"))[0] > 4 * 10**15


@pytest.mark.runner(run=run_real)
async def test_a_watch_resumes_only_where_the_backup_ends(tmp_path):
    async with Host("a", data=tmp_path / "old" / "a", **SETTINGS) as old:
        await old.ready(30)
        kept = await old.kv.put("k", "kept")
        await old.backup(tmp_path / "backup")
        lost = await old.kv.put("k", "lost")
    quorate.restore(tmp_path / "backup", [tmp_path / "new" / "a"])
    async with Host("a", data=tmp_path / "new" / "a", **SETTINGS) as new:
        await new.kv.put("k", "new")
        assert (await anext(new.kv.watch("k", after=kept.revision + 1))).value == "new"
        with pytest.raises(Compacted, match="compacted"):
            await anext(new.kv.watch("k", after=kept.revision))
        with pytest.raises(Compacted, match="restored or recovered") as refused:
            await anext(new.kv.watch("k", after=lost.revision + 1))
        watch = new.kv.watch("k", from_revision=refused.value.oldest_revision)
        assert (await anext(watch)).value == "new"


def test_skipped_revisions_do_not_count_against_the_history_that_is_kept():
    store = DictStore()
    machine = Machine(store, events_keep_revisions=4096)

    def put(count):
        index = machine.applied_index + 1
        batch = [commands.open_session(index), *[commands.put("k", b"")] * count]
        numbered = [(number, *command) for number, command in enumerate(batch, 1)]
        machine.apply(index, 1, [commands.encode_batch(index, 0, numbered)])

    put(10)
    machine.skip_revisions(10, 10**15)
    put(3000)
    machine.before_flush()
    machine.reload()
    assert machine.first_revision == 10**15
    events, _ = machine.read_events(10, 2)
    assert [event.revision for event in events] == [10, 10**15 + 1]
    put(3000)
    assert machine.events_oldest_revision > 10**15
