"""The history behind the dashboard's charts."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorate.hosts.node.runtime.health_history import STEP_S, STEPS, added_up
from tests.hosts.runs.hosts import one_on_b, pause
from tests.hosts.runs.orders import Orders


@settings(max_examples=30)
@given(st.lists(st.tuples(st.integers(0, 40), st.integers(0, 99)), max_size=20), st.floats(0, 10))
def test_nothing_is_lost_or_counted_twice(intervals, phase):
    samples = [(sum(seconds for seconds, _ in intervals), {"n": 7})]
    for seconds, growth in intervals:
        samples.append((samples[-1][0] - seconds, {"n": samples[-1][1]["n"] + growth}))
    found = added_up([samples, samples], 1.8e9 + phase)
    expected = 2 * (samples[-1][1]["n"] - 7)
    assert sum(found["counts"].get("n", ())) == pytest.approx(expected, abs=0.01)
    assert sum(found["seconds"]) == pytest.approx(samples[0][0], abs=0.01)


async def test_the_work_of_all_hosts_is_added_up_and_then_forgotten(monkeypatch):
    monkeypatch.setattr("quorate.hosts.node.runtime.health_history.STEP_S", STEP_S / 20)

    async with one_on_b(Orders) as (cluster, agent):
        a, b, c = cluster.hosts.values()

        async def totals():
            found = await a.runtime.history.of_cluster("abc", 1)
            return {name: round(sum(row)) for name, row in found["counts"].items()}, found

        await c.kv.put("before", 1)
        assert (await totals())[0]["commits"] == 0, "a simulation samples only on request"
        await agent.many(2)
        await c.store("prices", consistency="eventual").put("tea", 3)
        await b.queue("mail").put(1)
        await (await anext(c.queue("mail").take())).done()
        await pause(2)
        counts, _ = await totals()
        assert [counts[name] for name in ("runs_done", "jobs_done")] == [1, 1]
        assert counts["commits"] > 3 and counts["store_writes"] >= 1
        await cluster.kill("c")
        await pause(STEPS * STEP_S / 20 + 5)
        counts, found = await totals()
        assert (counts["runs_done"], found["missing"]) == (0, ["c"])
        assert len(a.runtime.history._samples) == STEPS + 2
