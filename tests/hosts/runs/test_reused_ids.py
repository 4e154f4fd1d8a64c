"""A call with the ID of another run is refused or reported, and a mere repeat is not."""

import pytest

import quorate
from tests.hosts.cli.deploy_check.clusters import running
from tests.hosts.runs.children_support import (
    FAILING,
    Parent,
    ended,
    family,
    note,
    replay,
)
from tests.hosts.runs.hosts import pause
from tests.hosts.runs.support import Echo, owners


@pytest.mark.parametrize("continues", [False, True])
async def test_the_child_id_of_an_earlier_parent_gives_a_warning(caplog, continues):
    async def body(_, worker, later_label=""):
        answer = await worker.options(request_id="sync").work(later_label or "x")
        if continues and not later_label:
            quorate.continue_as_new("x")
        return answer

    async with family(body) as (_, host, run):
        await run
        if not continues:
            assert run.describe()["warning"] is None
            run = await host.runs.start(host.agents.get(Parent, "parent").play("x"))
        assert await run == "x"
        assert "earlier parent 'p'" in run.describe()["warning"]
        assert caplog.text.count("'sync' was already used") == 1


async def test_a_child_id_with_other_arguments_is_refused():
    async def body(_, worker):
        for label in "xy":
            await worker.options(request_id="sync").work(label)

    async with family(body) as (_, _, run):
        with pytest.raises(quorate.UsageError, match="other arguments"):
            await run


async def test_replays_retries_and_equal_calls_of_one_parent_give_no_warning(caplog):
    async def body(_, worker):
        for _ in range(2):
            await worker.options(request_id="sync").work("x", 3)
        await quorate.step("end", note, "end")

    FAILING.update(x=1, end=1)
    async with family(body) as (_, host, run):
        await replay(host)
        while await ended(run) == "failed":
            await run.retry()
        assert run.describe()["warning"] is None and "already used" not in caplog.text


@pytest.mark.parametrize("size_bytes", [1, 1_100_000])
@pytest.mark.parametrize("delay_s", [0, 10])
async def test_a_repeated_start_is_refused_only_if_its_arguments_differ(delay_s, size_bytes):
    async with running(Echo, hosts=1) as cluster:
        host, first = cluster.hosts["a"], {"a": bytes(size_bytes), "b": 2}
        for value in (first, first, dict(reversed(first.items()))):
            call = host.agents.get(Echo, "e").echo(value)
            run = await host.runs.start(call, request_id="r", delay=delay_s)
            await pause(1)
            with pytest.raises(quorate.UsageError, match="other arguments"):
                await host.runs.start(
                    host.agents.get(Echo, "e").echo(value | {"b": 3}), request_id="r"
                )
        await host.runs.start(host.agents.get(Echo, "e").echo(value=first), request_id="r")
        assert await run == first
        assert await run.delete() and not owners(host)
