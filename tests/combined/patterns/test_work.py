"""Work stealing, pipelines, load balancing and the supervision tree of the ideal architecture."""

import asyncio
from collections import Counter

import quorate
from tests.hosts.queues.support import Part, on_three_hosts
from tests.hosts.runs.hosts import pause


@on_three_hosts
async def test_fast_workers_take_more_jobs_than_a_slow_one(cluster, beside):
    for name, seconds in (("a", 1), ("b", 0.1), ("c", 0.1)):

        async def work(_, name=name, seconds=seconds):
            await pause(seconds)
            return name

        beside(cluster.hosts[name].queue("work").work(work, concurrency=2))
    overloaded = cluster.hosts["a"].queue("work")
    by = Counter([await job for job in await asyncio.gather(*map(overloaded.put, range(100)))])
    assert 0 < by["a"] < 10 and min(by["b"], by["c"]) > 35


@on_three_hosts
async def test_a_pipeline_returns_the_result_of_its_last_stage(cluster, beside):
    stages = (str.strip, str.split, len)
    for host, stage in zip(cluster.hosts.values(), stages, strict=True):
        pipeline = host.pipeline("words", *stages)
        beside(pipeline.work(stage))
    assert await (await pipeline.put(" one two three ")) == 3


@on_three_hosts
async def test_a_pool_diverts_calls_from_an_overloaded_member(cluster, _):
    pool = await cluster.hosts["a"].agents.start(quorate.Pool(Part, size=4), "targets")
    primary = await pool.at("request-7").who()
    for calls, its_share in ((10, 10), (200, 63)):
        routed = await asyncio.gather(*(pool.prefer("request-7").who(0.01) for _ in range(calls)))
        assert routed.count(primary) == its_share


@on_three_hosts
async def test_an_application_restarts_a_stopped_child(cluster, _):
    agents, children = cluster.hosts["a"].agents, dict.fromkeys(("registry", "telemetry"), Part)
    application = await agents.start(quorate.Supervisor(children, strategy="one_for_one"), "app")
    await agents.stop("app/registry")
    await pause(1)
    assert [one.name for one in agents.list("app/*")] == await application.children()
