"""Outages per consistency level, measured in small written histories."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.chaos.live.runner.folder import RunFolder
from quorate.chaos.live.runner.options import RunOptions, RunResult
from quorate.chaos.live.runner.output_files import conclude
from quorate.chaos.report.outages import headline, outages
from quorate.consistency.check.history import Event, merge, pair
from tests.chaos.report.support import parse


def history(*calls):
    """Build a history from (host, name, level, start, end, outcome) tuples."""
    recordings = []
    for number, (host, name, level, start, end, outcome) in enumerate(calls):
        process = f"{host}.1/{number}"
        events = [Event("invoke", process, float(start), name, level=level, host=host)]
        recordings.append(events + ([] if end is None else [Event(outcome, process, float(end))]))
    return pair(merge(*recordings))


def steady(host, name, level, start, end):
    """Ten quick successful calls per second."""
    ticks = range(round(start * 10), round(end * 10))
    return [(host, name, level, tick / 10, tick / 10 + 0.01, "ok") for tick in ticks]


def periods(services):
    return {
        (one.name, one.host): [(round(o.start, 2), round(o.end, 2)) for o in one.outages]
        for one in services
    }


def test_eventual_calls_do_not_hide_an_outage_of_strong_calls():
    found = outages(
        history(
            *steady("a", "write", "eventual", 0, 3),
            *steady("a", "write", "strong", 0, 1),
            ("a", "write", "strong", 1, 1.68, "ok"),
            *steady("a", "read", "strong", 0, 3),
        )
    )
    assert headline(found) == [
        "longest outage    cluster   host a",
        "strong writes     680 ms    680 ms",
        "strong reads      none      none",
        "eventual writes   none      none",
    ]


def test_the_cluster_serves_while_any_host_does_and_quick_refusals_are_an_outage():
    refused = [(*call[:5], "fail") for call in steady("b", "cas", "strong", 1, 2)]
    calls = history(
        *steady("a", "cas", "strong", 0, 3), *refused, *steady("b", "cas", "strong", 2, 3)
    )
    assert periods(outages(calls, zero_s=1.0)) == {
        ("strong writes", None): [],
        ("strong writes", "a"): [],
        ("strong writes", "b"): [(0.0, 1.01)],
    }


@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_idle_time_is_an_outage_only_while_the_host_is_down(fault):
    calls = history(*steady("a", "get", None, 0, 1), *steady("a", "get", None, 3, 4))
    assert periods(outages(calls)) == {("reads", None): [], ("reads", "a"): []}
    events = [
        {"name": fault, "phase": phase, "t": time, "hosts": ["a"]}
        for phase, time in (("begin", 1.5), ("end", 2.5))
    ]
    found = outages(calls, events)
    assert periods(found) == {("reads", None): [(1.5, 3.01)], ("reads", "a"): [(1.5, 3.01)]}
    assert found[1].text() == "1.5 s (down)"


def test_a_slow_first_call_is_an_outage_only_if_a_fault_has_begun():
    calls = history(("a", "put", "strong", 0, 1, "ok"))
    for time, expected in ((0.5, "1 s"), (2.0, "none")):
        assert outages(calls, [{"name": "isolate", "t": time}])[0].text() == expected


def test_an_outage_that_never_ends_is_a_lower_bound():
    calls = history(*steady("a", "put", "strong", 0, 1), ("a", "put", "strong", 1, 4, "unknown"))
    cluster = outages(calls)[0]
    assert cluster.text() == "over 3 s"
    assert cluster.as_dict()["periods"] == [
        {"start_s": 1.0, "end_s": 4.0, "recovered": False, "down": False}
    ]


def test_operations_without_a_level_count_only_if_none_has_one():
    waiting = ("a", "wait", None, 0, 5, "ok")
    assert {one.name for one in outages(history(waiting))} == {"writes"}
    mixed = history(waiting, *steady("a", "put", "strong", 0, 1))
    assert {one.name for one in outages(mixed)} == {"strong writes"}
    assert headline(outages(history())) == []


@given(st.lists(st.tuples(st.integers(0, 30), st.integers(1, 9), st.booleans()), max_size=12))
def test_a_second_is_in_an_outage_if_a_call_was_unserved_since_the_last_success(drawn):
    calls = [
        ("a", "put", "strong", at, at + took, "ok" if ok else "fail") for at, took, ok in drawn
    ]
    found = [outage for one in outages(history(*calls))[:1] for outage in one.outages]
    for second in range(max((call[4] for call in calls), default=0)):
        now = second + 0.5
        last = max((call[4] for call in calls if call[5] == "ok" and call[4] < now), default=-1)
        unserved = any(call[3] < now and call[4] > last for call in calls)
        assert any(outage.start < now < outage.end for outage in found) == unserved


def test_a_run_ends_with_its_outages_expectations_verdict_and_report(tmp_path):
    folder = RunFolder(tmp_path, "run")
    for start, end in ((101.0, 101.01), (105.0, 105.68)):
        call = {"process": "a.1/0", "f": "write", "level": "strong", "host": "a"}
        folder.event({**call, "type": "invoke", "time": start})
        folder.event({**call, "type": "ok", "time": end})
    folder.close()
    expected = {"text": "strong writes <never> stop", "verdict": "broken", "reason": "they stopped"}
    result = RunResult("broken", [], 2, 1.0, 0, folder.path, expectations=[expected])
    more = {"experiment": "failover", "virtual": True, "timeline": [100.0, 106.0]}
    result = conclude(folder, RunOptions(), result, more)
    assert result.text().splitlines()[-8:] == [
        "longest outage   cluster   host a",
        "strong writes    680 ms    680 ms",
        "",
        "broken  strong writes <never> stop",
        "        they stopped",
        "",
        "verdict: broken",
        f"report: {folder.path / 'report.html'}",
    ]
    body = json.loads((folder.path / "run.json").read_text())
    assert body["outages"][0]["periods"][0]["start_s"] == 5.0
    page = parse(result.report.read_text())
    assert "failover, in virtual time Expectations not met: 1 of 1." in page.by_id("verdict").text
    assert "strong writes <never> stop they stopped" in page.by_id("expectations").text
    assert "strong writes 680 ms" in page.by_id("headline").text


def test_on_slow_links_only_unusual_waits_and_failures_are_outages():
    slow = [("a", "write", "strong", start, start + 1, "ok") for start in (0, 1, 2, 3, 7, 9)]
    long_wait = ("a", "write", "strong", 4, 7, "ok")
    refusal = ("a", "write", "strong", 8, 8.5, "fail")
    calls = history(*slow, long_wait, refusal)
    fault = {"name": "latency", "t": 0, "pairs": [["a", "b"]], "kinds": ["slow"]}
    assert periods(outages(calls, [fault]))["strong writes", "a"] == [(4, 7), (8, 10)]


def test_the_cluster_has_no_outage_while_no_host_has_one():
    slow = [("a", "write", "strong", start, start + 1, "ok") for start in range(6)]
    calls = history(*slow, *steady("b", "write", "strong", 0, 2))
    fault = {"name": "latency", "t": 0, "pairs": [["a", "b"]], "kinds": ["slow"]}
    assert not any(periods(outages(calls, [fault])).values())


def test_the_cluster_has_no_outage_while_one_host_serves_slowly():
    slow = [("a", "write", "strong", start, start + 1, "ok") for start in range(6)]
    calls = history(*slow, ("b", "write", "strong", 0, 2.5, "fail"))
    fault = {"name": "latency", "t": 0, "pairs": [["a", "b"]], "kinds": ["slow"]}
    assert [service.text() for service in outages(calls, [fault])] == ["none", "none", "over 2.5 s"]
