"""The default simulator run: drawn configurations, rare situations, and the ownership bug."""

import json

import pytest

from quorate.chaos.cli.main import main
from quorate.chaos.selftest.seeds import BatchOptions
from quorate.chaos.selftest.subjects.mixed.configuration import ALONE, FEATURES, draw_configuration
from quorate.chaos.virtual import coverage
from quorate.chaos.virtual.run import Run

pytestmark = pytest.mark.slow


def command(capsys, *words):
    code = main(["virtual", *words])
    printed = capsys.readouterr()
    return code, printed.out + printed.err


def test_a_default_batch_draws_every_size_feature_and_kind_of_store():
    drawn = [draw_configuration(seed) for seed in range(100)]
    assert {one.hosts for one in drawn} == set(range(1, 8))
    assert all(one.learners < one.hosts and one.features for one in drawn)
    assert any(one.learners for one in drawn)
    pairs = {(a, b) for one in drawn for a in one.features for b in one.features}
    assert len(pairs) == len(FEATURES) ** 2 + len(ALONE)
    stores = [store for one in drawn if "stores" in one.features for store in one.stores]
    assert {store.replicas for store in stores} == {1, 2, 3, 5, 9}
    assert {store.resolver for store in stores} == {"lww", "siblings", "merge"}
    assert {store.on_partition for store in stores} == {"continue", "degraded", "pause"}


def test_overriding_the_features_leaves_the_rest_of_the_draw():
    drawn, narrowed = draw_configuration(4), draw_configuration(4, features=["stores"])
    assert list(narrowed.features) == ["stores"]
    assert (narrowed.hosts, narrowed.stores) == (drawn.hosts, drawn.stores)


@pytest.mark.heavy_if(lambda hosts: hosts == 2)
@pytest.mark.parametrize("hosts", [1, 2, 3])
def test_all_features_hold_together(hosts):
    task = BatchOptions(("mixed",), seconds=2.0, hosts=hosts, features=tuple(FEATURES))
    report = task.run(task.options(hosts))
    assert (report.verdict, report.findings) == ("held", [])
    assert {"writes", "acked_updates", "runs", "published", "takes"} <= report.counts.keys()


def test_learners_join_as_learners():
    seed = next(n for n in range(100) if draw_configuration(n, hosts=3).learners == 2)
    options = BatchOptions(("mixed",), seconds=0.5, hosts=3, only=()).options(seed)
    run = Run(options, [])
    run.run()
    members = run.world.machines["a"].host.configuration.members
    assert [member.role for member in members] == ["voter", "learner", "learner"]


def test_the_ownership_bug_is_found_as_lost_data_and_replays(capsys):
    words = ["--plant", "ownership-union", "--seeds", "50", "--jobs", "1", "--json"]
    code, printed = command(capsys, *words)
    (failed,) = json.loads(printed.splitlines()[0])["failed"]
    assert code == 0
    assert "lost" in failed["findings"][0]

    code, printed = command(capsys, *failed["replay"].split()[3:])
    assert code == 0
    assert f"configuration: {failed['configuration']}" in printed
    assert failed["findings"][0] in printed
    assert command(capsys, "--seed", str(failed["seed"]))[0] == 0  # it holds without the bug


def test_a_batch_fails_when_it_never_reaches_a_situation(capsys, monkeypatch):
    monkeypatch.setitem(coverage.REQUIRED, "a solar eclipse", 1)
    code, printed = command(capsys, "--first-seed", "1", "--seeds", "1", "--jobs", "1")
    assert code == 4
    assert "never reached in 1 seeds, so not tested: a solar eclipse\n" in printed


def test_only_large_batches_must_reach_a_situation():
    assert coverage.never_reached({}, 10) == []
    counts = dict.fromkeys(coverage.REQUIRED, 1) | {"snapshot installed": 0}
    assert coverage.never_reached(counts, 500) == ["snapshot installed"]


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["--features", "keys,nothing"], "there is no feature 'nothing'"),
        (["--features", "keys", "--subject", "group"], "applies to the subject mixed"),
        (["--hosts", "8"], "must be 1 to 7, not 8"),
    ],
)
def test_bad_options_are_refused(capsys, words, message):
    code, printed = command(capsys, *words)
    assert code == 2
    assert message in printed
