"""A call of a durable method inside a run starts one child run, which follows its parent."""

import asyncio
from contextlib import suppress

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.agents.messaging.local_methods import LocalMethods
from tests.hosts.runs.children_support import (
    EVENTS,
    FAILING,
    HERE,
    Parent,
    Receipt,
    Worker,
    awaited,
    by_name,
    children_of,
    ended,
    family,
    in_step,
    note,
    replay,
    run_scenario,
    started,
    started_in_step,
    store_runs_without_links,
    undo,
)
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow


async def with_id(agent, worker, *args):
    return await worker.options(request_id="chosen").work(*args)


async def step_with_id(agent, worker, *args):
    async def call():
        return await in_step(worker).work(*args)

    return await quorate.step("call", call)


async def step_of_proxy(agent, worker, *args):
    return await quorate.step("call", worker.work, *args)


FORMS = [awaited, by_name, started, with_id, step_with_id, step_of_proxy, started_in_step]
each_form = pytest.mark.parametrize("form", FORMS)


@pytest.fixture(autouse=True)
def unknown_by_name(monkeypatch):
    """As on a host that lacks the class of the worker."""
    find = LocalMethods.find
    monkeypatch.setattr(
        LocalMethods,
        "find",
        lambda self, name, m: None if name == "worker" else find(self, name, m),
    )


async def starts_once(form):
    async def body(agent, worker):
        label = await form(agent, worker, "x", 5)
        await quorate.sleep(10)
        return label

    async with family(body) as (_, host, run):
        await replay(host, 3)
        assert await run == "x"
        assert EVENTS == ["begin x", "x"]
        assert len(children_of(host)) == 1
        [child] = children_of(host)
        assert child.describe()["parent"] == "p"
        entries = (await run.timeline())["entries"]
        assert [one for entry in entries for one in entry["children"]] == [child.id]


@each_form
def test_a_child_starts_once(form):
    run_scenario(starts_once(form))


async def cancels_first(form):
    async def body(agent, worker):
        await quorate.step("charge", note, "charge", undo=undo)
        return await form(agent, worker, "x", 10)

    async with family(body) as (_, host, run):
        await pause(5)
        await run.cancel()
        assert await ended(run) == "cancelled"
        await pause(10)
        assert EVENTS == ["charge", "begin x", "undo begin x", "undo charge"]
        await run.retry()
        assert await run == "x"
        assert EVENTS[4:] in (["charge", "begin x", "x"], ["begin x", "charge", "x"])
        assert len(children_of(host)) == 1


@each_form
def test_a_child_is_undone_before_its_cancelled_parent_and_retried_with_it(form):
    run_scenario(cancels_first(form))


async def retries(form):
    FAILING["x"] = 2
    async with family(lambda *both: form(*both, "x")) as (_, _, run):
        for _ in range(2):
            with pytest.raises(ConnectionError):
                await run
            await run.retry()
        assert await run == "x"
        assert EVENTS == ["begin x", "x"]


@each_form
def test_each_retry_of_the_parent_retries_a_failed_child_once(form):
    run_scenario(retries(form))


@pytest.mark.parametrize("form", [awaited, started, with_id, step_with_id])
async def test_the_stopped_agent_of_a_child_starts_after_a_retry(form):
    labels = ["old", "new" if form in (awaited, started) else "old"]
    expected = labels[1]

    async def pick():
        return labels.pop(0)

    async def body(agent, worker):
        return await form(agent, worker, await quorate.step("pick", pick, undo=undo))

    FAILING["old"] = 1
    async with family(body) as (_, host, run):
        assert await ended(run) == "failed"
        await host.agents.stop("worker")
        await run.retry()
        assert await run == expected
        assert [event for event in EVENTS if event in ("old", "new")] == [expected]


async def test_after_a_retry_only_a_finished_child_with_the_same_arguments_stays_done():
    labels = ["old", "new"]

    async def pick():
        return labels.pop(0)

    async def body(agent, worker):
        label = await quorate.step("pick", pick, undo=undo)
        results = [await worker.work(label), await worker.work("same")]
        await quorate.step("last", note, "last")
        return results

    FAILING["last"] = 1
    async with family(body) as (_, _, run):
        assert await ended(run) == "failed"
        await run.retry()
        assert await run == ["new", "same"]
        assert [EVENTS.count(label) for label in ("old", "new", "same")] == [1, 1, 1]


@pytest.mark.parametrize("form", [awaited, started])
async def test_a_retry_from_an_earlier_step_repeats_a_finished_child(form):
    async def body(agent, worker):
        await quorate.step("first", note, "first")
        await form(agent, worker, "x")
        await quorate.step("last", note, "last")

    FAILING["last"] = 1
    async with family(body) as (_, _, run):
        assert await ended(run) == "failed"
        await run.retry("first")
        await run
        assert EVENTS == ["first", "begin x", "x"] * 2 + ["last"]


async def test_a_started_child_keeps_its_delay_and_survives_only_if_detached():
    async def body(agent, worker):
        await HERE["runs"].start(worker.work("late"), delay=10)
        await HERE["runs"].start(worker.options(detached=True).work("free", 5))
        await quorate.step("last", note, "last")

    FAILING["last"] = 1
    async with family(body) as (_, host, run):
        assert await ended(run) == "failed"
        await pause(15)
        assert EVENTS == ["begin free", "free"]
        await run.retry()
        await run
        await pause(8)
        assert "begin late" not in EVENTS
        await pause(5)
        assert [child.status for child in children_of(host)] == ["done", "done"]


async def test_an_operators_retry_of_a_child_is_not_the_parents():
    FAILING["x"] = 2
    async with family(lambda *both: awaited(*both, "x")) as (_, host, run):
        assert await ended(run) == "failed"
        [child] = children_of(host)
        await child.retry()
        assert await ended(child) == "failed"
        assert run.status == "failed"
        await run.retry()
        assert await run == "x"


async def test_the_attempts_of_a_step_and_of_an_undo_retry_their_children():
    async def body(agent, worker):
        async def call(label):
            return await in_step(worker).work(label)

        await quorate.step("call", call, "x", retry=3, undo=lambda _: call("back"), undo_retry=1)
        raise ValueError("declined")

    FAILING.update(x=2, back=1)
    async with family(body) as (_, _, run):
        assert await ended(run) == "failed"
        assert run.not_undone() == ["call"]
        await run.cancel()
        await ended(run)
        assert EVENTS == ["begin x", "x", "begin back", "back"]


async def unloads(form):
    async with family(lambda *both: form(*both, "x", 20)) as (cluster, _, run):
        await pause(8)
        assert run.status == "waiting"
        await cluster.stop_host("b")
        assert await ended(run) == "done"


@pytest.mark.usefixtures("quick_unloading")
@pytest.mark.parametrize("form", [awaited, started, with_id])
def test_a_parent_is_unloaded_while_it_waits(form):
    run_scenario(unloads(form))


async def test_children_nest_and_the_cancellation_reaches_the_last():
    async with family(lambda _, worker: worker.nest(20)) as (_, _, run):
        await pause(10)
        await run.cancel()
        assert await ended(run) == "cancelled"
        assert EVENTS == ["begin leaf", "undo begin leaf"]
        await run.retry()
        assert await run == "leaf"


async def test_concurrent_children_get_their_own_results():
    async def body(agent, worker):
        first = await asyncio.gather(*(worker.work(f"g{n}", 5 - n) for n in range(5)))
        calls = {worker.work(f"c{n}", 5 * (8 - n)) for n in range(8)}
        return first + [await one for one in asyncio.as_completed(calls)]

    async with family(body) as (_, host, run):
        await pause(20)
        await replay(host, 4)
        wanted = [f"g{n}" for n in range(5)] + [f"c{7 - n}" for n in range(8)]
        assert await run == wanted
        assert len(EVENTS) == 26


async def test_the_ids_of_children_count_towards_the_size_of_a_page(monkeypatch):
    async def body(agent, worker):
        await asyncio.gather(*(worker.options(request_id=f"{n:0150}").work("x") for n in range(20)))

    async with family(body) as (_, host, run):
        await run
        await host.runs.start(host.agents.get(Worker, "worker").work("y"), request_id="q")
        assert len(await host.runs.list("[pq]")) == 2
        monkeypatch.setattr("quorate.core.calls.pagination.PAGE_BYTES_MAX", 3000)
        assert len(await host.runs.list("[pq]", limit=9)) == 1


@pytest.mark.usefixtures("quick_unloading")
async def test_a_timeout_cancels_an_awaited_child_but_the_calls_own_timeout_does_not():
    async def body(agent, worker):
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(worker.work("slow", 20), 5)
        with pytest.raises(quorate.RunStarted):
            await worker.options(timeout=16).work("patient", 26)

    async with family(body) as (_, _, run):
        await run
        await pause(15)
        assert sorted(EVENTS) == ["begin patient", "begin slow", "patient", "undo begin slow"]


async def test_a_child_in_a_finally_block_runs_for_a_cancellation_and_again_after_a_retry():
    async def body(agent, worker):
        try:
            await quorate.sleep(10)
        finally:
            await worker.work("clean")

    async with family(body) as (_, _, run):
        await pause(5)
        await run.cancel()
        assert await ended(run) == "cancelled"
        assert EVENTS.count("clean") == 1
        [clean_up] = [one.step async for one in run.watch()]
        await run.retry(clean_up)
        await run
        assert EVENTS.count("clean") == 2


async def test_children_stay_attached_across_continue_as_new():
    async def body(agent, worker, generation=0):
        await worker.work(f"now {generation}")
        await HERE["runs"].start(worker.work(f"long {generation}", 15))
        if not generation:
            quorate.continue_as_new(1)
        await quorate.sleep(5)
        await quorate.step("last", note, "last")

    FAILING["last"] = 1
    async with family(body) as (_, _, run):
        assert await ended(run) == "failed"
        assert {"now 0", "now 1", "undo begin long 0", "undo begin long 1"} <= set(EVENTS)
        await run.retry()
        await pause(20)
        assert {"long 0", "long 1"} <= set(EVENTS)


async def test_a_deleted_child_is_reported_and_a_reused_id_gets_new_children():
    async def body(agent, worker):
        child = await HERE["runs"].start(worker.work("x"))
        await quorate.sleep(10)
        return await child

    async with family(body) as (_, host, run):
        await pause(5)
        await children_of(host)[0].delete()
        with pytest.raises(quorate.NotFound):
            await run
        assert EVENTS.count("x") == 1
        for count in (2, 3):
            await run.delete()
            await host.runs.start(host.agents.get(Parent, "parent").play(), request_id="p")
            assert await run == "x"
            assert EVENTS.count("x") == count


async def test_the_children_of_a_dead_agents_run_are_cancelled():
    async with family(lambda *both: awaited(*both, "x", 500)) as (_, host, run):
        await pause(5)
        await host.agents.stop("parent")
        assert await ended(run) == "failed"
        assert await ended(children_of(host)[0]) == "cancelled"


async def test_a_run_that_another_caller_started_is_not_cancelled():
    async def body(agent, worker):
        await quorate.sleep(5)
        await with_id(agent, worker, "x", 15)

    async with family(body) as (_, host, run):
        call = host.agents.get(Worker, "worker").work("x", 15)
        shared = await host.runs.start(call, request_id="chosen")
        await pause(10)
        await run.cancel()
        assert await shared == "x"


@pytest.mark.usefixtures("quick_unloading")
async def test_types_streams_and_ordinary_calls_by_name():
    async def body(agent, worker):
        assert await worker.typed(Receipt("r")) == Receipt("r")
        for proxy in (worker, agent.agents.get("worker")):
            call = proxy.speak()
            assert [word async for word in call] == ["word"]
            assert await call == "spoken"
        assert await agent.agents.get("worker").hear("plain") == "plain"
        await agent.agents.get(Worker, "other").work("slow", 15)

    async with family(body) as (_, host, run):
        await run
        assert EVENTS.count("spoken") == 2
        assert len(children_of(host)) == len(await host.runs.list()) - 1 == 4


async def test_a_step_that_holds_the_turn_cannot_await_a_child_of_its_agent():
    async with family(lambda agent, _: quorate.step("own", agent.own_step)) as (_, host, run):
        with pytest.raises(quorate.UsageError, match="holds the turn"):
            await run
        assert len(await host.runs.list()) == 1


@pytest.mark.usefixtures("quick_unloading")
async def test_a_run_from_before_links_continues_and_its_later_calls_are_children(monkeypatch):
    async def body(agent, worker):
        first = await worker.work("early")
        await quorate.step("between", note, "between")
        await quorate.receive("go")
        second = await worker.work("late")
        await quorate.sleep(15)
        return first, second

    store_runs_without_links(monkeypatch)
    async with family(body) as (_, host, run):
        await pause(5)
        monkeypatch.undo()
        await replay(host, 1)
        await run.send("go")
        assert list(await run) == ["early", "late"]
        assert EVENTS.count("late") == EVENTS.count("between") == len(children_of(host)) == 1


# --- jobs and messages ----------------------------------------------------------------------------


async def send_all(agent, worker, label):
    queue = agent.agents.queue("jobs")
    job = await queue.put(label, delivery="exactly_once")
    await queue.put_many([label, label], delivery="exactly_once")
    for _ in range(2):
        worker.options(delivery="exactly_once").tell.hear(label)
    return job.id


async def depth(host):
    return (await host.queue("jobs").describe())["depth"]


async def sends_once():
    async def body(agent, worker):
        HERE.setdefault("ids", set()).add(await send_all(agent, worker, "body"))
        worker.tell.work("told")

        async def attempt():
            await send_all(agent, worker, "step")
            await note("attempt")

        def in_thread():
            worker.options(delivery="exactly_once").tell.hear("thread")
            FAILING["thread attempt"] -= 1
            if FAILING["thread attempt"]:
                raise ConnectionError

        await quorate.step("attempt", attempt, retry=3)
        await quorate.step("thread", in_thread, retry=3)
        await quorate.sleep(10)
        worker.options(delivery="exactly_once").tell.hear("last")

    FAILING.update({"attempt": 2, "thread attempt": 2})
    HERE.pop("ids", None)
    async with family(body) as (_, host, run):
        await replay(host)
        await run
        await pause(2)
        heard = [EVENTS.count(label) for label in ("body", "step", "thread", "told", "last")]
        assert heard == [2, 2, 1, 1, 1]
        assert await depth(host) == 6
        assert len(HERE["ids"]) == 1


def test_jobs_and_messages_of_bodies_and_steps_are_sent_once():
    run_scenario(sends_once())


async def test_after_a_retry_only_other_content_is_sent_again():
    labels = ["old", "new"]

    async def pick():
        return labels.pop(0)

    async def body(agent, worker):
        await send_all(agent, worker, await quorate.step("pick", pick, undo=undo))
        await send_all(agent, worker, "same")
        await quorate.step("last", note, "last")
        await quorate.sleep(2)

    FAILING["last"] = 1
    async with family(body) as (_, host, run):
        assert await ended(run) == "failed"
        await run.retry()
        await run
        assert [EVENTS.count(label) for label in ("old", "new", "same")] == [2, 2, 2]
        assert await depth(host) == 9


async def test_an_anonymous_agent_cannot_put_a_job_exactly_once():
    class Clerk(quorate.Agent):
        async def put(self):
            await self.agents.queue("jobs").put("x", delivery="exactly_once")

    async with VirtualCluster.local(1) as cluster:
        with pytest.raises(quorate.UsageError, match="anonymous"):
            await (await cluster.hosts["a"].agents.spawn(Clerk)).put()
        assert await depth(cluster.hosts["a"]) == 0


# --- injected bugs --------------------------------------------------------------------------------


async def nothing(*_):
    pass


@pytest.mark.usefixtures("quick_unloading")
@pytest.mark.parametrize(
    ("target", "bug", "scenario"),
    [
        ("runs.call_scopes.BodyScope.records", lambda *_: False, lambda: starts_once(awaited)),
        ("runs.children.Children.cancel_all", nothing, lambda: cancels_first(started)),
        ("runs.children._attempt_of", lambda _: 0, lambda: retries(awaited)),
        ("runs.retention.open_key", lambda *_: "", lambda: unloads(awaited)),
        ("runs.run_attempt.recording_scope", lambda *_, **__: None, sends_once),
    ],
)
def test_an_injected_bug_is_found(monkeypatch, target, bug, scenario):
    monkeypatch.setattr(f"quorate.hosts.{target}", bug)
    with pytest.raises((AssertionError, ConnectionError, TimeoutError)):
        run_scenario(scenario())


async def test_a_body_that_swallows_the_loss_of_its_host_starts_no_other_run():
    async def body(agent, worker):
        with suppress(asyncio.CancelledError):
            await quorate.sleep(5)
        return await asyncio.create_task(awaited(agent, worker, "x"))

    async with family(body) as (_, host, run):
        await replay(host)
        assert await run == "x"
        assert EVENTS == ["begin x", "x"]


async def test_a_timeout_that_has_sent_a_message_is_not_taken_back():
    async def body(agent, worker):
        try:
            await quorate.receive("paid", timeout=1)
        except TimeoutError:
            worker.options(delivery="exactly_once").tell.hear("refund")
        else:
            await quorate.step("ship", note, "ship")

    async with family(body) as (_, host, run):
        await run
        await pause(1)
        outcomes = set()
        for number in range(30):
            EVENTS.clear()
            run = await host.runs.start(host.agents.get(Parent, "parent").play())
            await pause(0.97 + 0.003 * number)
            with suppress(quorate.Refused):
                await run.send("paid", True)
            await run
            await pause(1)
            outcomes.add(tuple(EVENTS))
        assert outcomes == {("ship",), ("refund",)}
