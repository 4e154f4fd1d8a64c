"""The costs of each level: against a brute-force model, and against what real replicas did."""

import json
from collections import Counter
from random import Random

import pytest

from quorate.chaos.experiment.model import Action, Operation
from quorate.chaos.report.costs import (
    CONFLICTS,
    FEED_CONFLICTS_MAX,
    OVERWRITTEN,
    STALE,
    measure_costs,
)
from quorate.chaos.report.page import page
from quorate.chaos.report.run_data import RunData, calls_of, read_folder
from quorate.consistency.check.history import Event, merge, pair
from quorate.consistency.replica.definitions import ReplicaConfig
from quorate.consistency.replica.local_writes import Writer
from tests.chaos.experiment.test_virtual import NAMES, every_level, experiment, run
from tests.chaos.report.support import parse

pytestmark = pytest.mark.slow


def call(f, key, value, start, *, took=1, level="eventual", host="a", outcome="ok", **response):
    """Return the events of one call. The `value` of a read or a feed is its result."""
    process = f"{host}.1/{'final' if f == 'conflicts' else ''}{f}{key}{value!r:.40}{start}"
    argument, result = (None, value) if f in ("read", "conflicts") else (value, None)
    return [
        Event("invoke", process, float(start), f, key, argument, level=level, host=host),
        Event(outcome, process, float(start + took), **{"value": result, **response}),
    ]


def feed(host, *pairs, **more):
    return call("conflicts", None, list(map(list, pairs)), 1e6, host=host, level=None, **more)


def calls(*recordings):
    return calls_of(pair(merge(*recordings)), 0.0)


def texts(*recordings):
    return {
        (level, name): cost.text()
        for (level, _), costs in measure_costs(calls(*recordings)).items()
        for name, cost in costs.items()
    }


# --- stale reads ----------------------------------------------------------------------------------


def is_stale(read, operations):
    """The definition, applied to every pair of writes."""
    writes = [op for op in operations if op.f == "write" and op.key == read.key]
    missed = [
        op
        for op in writes
        if op.outcome == "ok"
        and op.end < read.start
        and (read.level != "linearizable" or op.level == "strong")
    ]
    if read.result is None:
        return bool(missed)
    if isinstance(read.result, list):
        return any(op.value not in read.result for op in missed)
    [source] = [op for op in writes if op.value == read.result]
    return source.outcome == "ok" and any(source.end < op.start for op in missed)


@pytest.mark.parametrize("levels", [("strong", "eventual"), ("crdt",)])
def test_stale_reads_agree_with_a_brute_force_model(levels):
    seen = Counter()
    for seed in range(150):
        rng, written = Random(seed), {"x": [], "y": []}
        recordings = [call("write", "z", 0, 0), call("read", "z", 0, 2, level="session")]
        for number in range(30):
            key, start, took = rng.choice("xy"), number + rng.randrange(4), rng.randint(1, 5)
            if rng.random() < 0.5:
                outcome = rng.choice(("ok", "ok", "ok", "unknown", "fail"))
                how = {"took": took, "level": rng.choice(levels), "outcome": outcome}
                recordings.append(call("write", key, number, start, **how))
                written[key] += [number] * (outcome != "fail")
            else:
                result = rng.choice([None, *written[key][-3:]])
                if levels == ("crdt",):
                    result = [value for value in written[key] if rng.random() < 0.8] or None
                level = "local" if levels == ("crdt",) else rng.choice(("local", "linearizable"))
                recordings.append(call("read", key, result, start, level=level, host=f"h{number}"))
        history = calls(*recordings)
        operations = [one.operation for one in history]
        costs = measure_costs(history)
        for level in ("local", "linearizable"):
            reads = [op for op in operations if op.f == "read" and op.level == level]
            stale = [op.start for op in reads if is_stale(op, operations)]
            cost = costs[level, "read"][STALE]
            assert (cost.times, cost.examined) == (stale, len(reads)), seed
            seen.update(stale=len(stale), fresh=len(reads) - len(stale))
    assert min(seen.values()) > 300


@pytest.mark.parametrize(
    "unclear",
    [
        [call("delete", "x", None, 4), call("read", "x", None, 6)],
        [call("write", "x", 1, 4), call("read", "x", 1, 6)],
        [call("read", "x", "written elsewhere", 6)],
        [call("read", "x", None, 6)],
    ],
    ids=["delete", "repeated value", "foreign value", "no results"],
)
def test_a_read_is_not_examined_if_its_write_is_unclear(unclear):
    assert texts(call("write", "x", 1, 0), call("write", "x", 2, 2), *unclear) == {}


def test_strong_and_eventual_keys_of_one_name_are_separate():
    """The workload `availability` uses each name in `host.kv` and in a store."""
    assert texts(
        call("write", "x", 1, 0),
        call("write", "x", 2, 2, level="strong"),
        call("read", "x", 1, 4),
    ) == {("eventual", STALE): "0 of 1"}


# --- conflicts and overwritten updates ------------------------------------------------------------


@pytest.mark.parametrize("seed", range(40))
def test_conflicts_agree_with_a_model_of_a_partition(seed):
    """Each side's writes supersede each other, so only a side's last write can be overwritten."""
    rng = Random(seed)
    writes = [(rng.choice("uvwxyz"), rng.choice("abc"), stamp) for stamp in range(1, 16)]
    last = {(key, host): stamp for key, host, stamp in writes}
    recordings = [
        call("write", key, stamp, stamp, host=host, witness=(0, stamp))
        for key, host, stamp in writes
    ]
    for here in "abc":  # after the heal, each host receives all writes of the others
        current = {key: stamp for (key, host), stamp in last.items() if host == here}
        origin, lost = dict.fromkeys(current, here), []
        for key, host, stamp in writes:
            if host != here:
                if origin.get(key, host) != host:
                    lost.append((key, min(stamp, current[key])))
                if stamp > current.get(key, 0):
                    current[key], origin[key] = stamp, host
        recordings.append(feed(here, *lost))
    sides = Counter(key for key, _ in last)
    conflicts = sum(count > 1 for count in sides.values())
    assert texts(*recordings) == {
        ("eventual", CONFLICTS): f"{conflicts} of {len(sides)}",
        ("eventual", OVERWRITTEN): f"{len(last) - len(sides)} of 15",
    }


def test_a_forwarded_write_belongs_to_its_owner_and_an_unacknowledged_one_is_not_counted():
    forwarded = call("write", "x", 1, 0, host="b", witness=(0, 1))
    forwarded[1] = Event("ok", forwarded[1].process, 1.0, value="a", witness=(0, 1))
    assert texts(
        forwarded,
        call("write", "x", 2, 1, host="c", witness=(0, 2)),
        call("write", "y", 3, 1, outcome="unknown"),
        feed("a", ("x", 1), ("x", 2), ("y", 3)),
    ) == {("eventual", CONFLICTS): "2 of 2", ("eventual", OVERWRITTEN): "2 of 2"}


def test_an_incomplete_feed_gives_a_lower_bound():
    assert ReplicaConfig().conflicts_max == FEED_CONFLICTS_MAX
    for incomplete in (feed("a", outcome="unknown"), feed("a", *[("y", 1)] * FEED_CONFLICTS_MAX)):
        assert set(texts(call("write", "x", 1, 0), incomplete).values()) == {"at least 0 of 1"}


@pytest.mark.parametrize("result", [None, 7, "text", {"a": 1}, [[], [{}], 3]])
def test_a_malformed_feed_does_not_stop_the_report(result):
    history = calls(call("write", "x", {"a": []}, 0), call("conflicts", None, result, 2))
    assert (
        "keys in conflict: 0 of 1"
        in parse(page(RunData("run", calls=history))).by_id("headline").text
    )


def test_a_long_history_of_one_key_has_a_small_chart_and_its_level_stays_text():
    level = "<script>alert(1)</script>"
    writes = [call("write", "x", number, 2 * number) for number in range(2_000)]
    reads = [call("read", "x", 0, 2 * number + 1.5, level=level) for number in range(2_000)]
    html = page(RunData("run", calls=calls(*writes, *reads)))
    assert level not in html
    assert f"{level} reads 1 999 of 2 000" in " ".join(parse(html).by_id("outages").text.split())
    assert html.count("v11") < 1_300


# --- experiments in virtual time ------------------------------------------------------------------


def costs_of(result):
    return {
        (service.level, name): cost
        for service in result.outages
        for name, cost in service.costs.items()
    }


def test_a_partition_costs_what_the_replicas_did(tmp_path, monkeypatch):
    made, superseded, put = {}, set(), Writer.put

    def recording_put(writer, store, key, *arguments, **options):
        state = writer.key_states.store(store).load(key)
        superseded.update((entry.actor, entry.seq) for entry in (state.entries if state else ()))
        update = put(writer, store, key, *arguments, **options)
        if store == "eventual":
            made[writer.actor, update.seq] = key
        return update

    monkeypatch.setattr(Writer, "put", recording_put)
    hosts = NAMES[:3]
    operations = (
        *(
            Operation("write", level, hosts, rate=8, store=level)
            for level in ("strong", "eventual")
        ),
        Operation("read", "linearizable", hosts, rate=8, store="strong"),
        Operation("read", "local", hosts, rate=8, store="eventual"),
    )
    fault = Action("isolate", 1.0, 3.0, ("east",))
    result = run(experiment(tmp_path, 3, 5, fault, operations=operations), report=True)
    assert result.verdict == "held", result.text()
    costs = costs_of(result)

    # Of the writes that no write replaced knowingly, all but one per key were overwritten.
    heads = Counter(key for dot, key in made.items() if dot not in superseded)
    conflicts, overwritten = costs["eventual", CONFLICTS], costs["eventual", OVERWRITTEN]
    assert len(conflicts.times) == sum(count > 1 for count in heads.values()) > 5
    assert len(overwritten.times) == heads.total() - len(heads)
    record = read_folder(result.folder)
    history = record.history.operations
    reads = [op for op in history if (op.f, op.level, op.outcome) == ("read", "local", "ok")]
    stale = costs["local", STALE]
    assert len(stale.times) == sum(is_stale(op, history) for op in reads) > 5
    assert sum(1 < time < 4.5 for time in stale.times) > 0.8 * len(stale.times)
    for strong in (("strong", CONFLICTS), ("strong", OVERWRITTEN), ("linearizable", STALE)):
        assert costs[strong].examined > 5
        assert not costs[strong].times

    row = f"eventual writes - {conflicts.text()} {overwritten.text()}"
    assert row in " ".join(result.text().split())
    report = parse(result.report.read_text())
    assert row in report.by_id("outages").text
    assert f"stale reads: {stale.text()}" in report.by_id("headline").text
    assert result.report.read_text().count('v11" class="cost"') == 6  # wide and narrow
    entries = json.loads((result.folder / "run.json").read_text())["outages"]
    expected = {STALE: {"count": len(stale.times), "of": len(reads), "partial": False}}
    assert expected in [entry["costs"] for entry in entries]

    # Earlier releases recorded no feeds. Their runs show stale reads, and claim nothing else.
    record.calls = [one for one in record.calls if one.f != "conflicts"]
    headline = parse(page(record)).by_id("headline").text
    assert f"stale reads: {stale.text()}" in headline
    assert CONFLICTS not in headline


def test_a_quiet_healthy_run_costs_nothing(tmp_path):
    result = run(experiment(tmp_path, 3, 4, operations=every_level(NAMES[:1])))
    costs = costs_of(result)
    assert len(costs) == 12
    assert all(cost.examined and not cost.times for cost in costs.values()), result.text()
