"""The calls of a run take effect once, and an outage delays them without failing the run."""

import asyncio

import pytest

import quorate
from quorate.core.group.agent_commands import Bindings
from quorate.core.group.group import Group
from quorate.hosts.agents.messaging.guaranteed_tells import GuaranteedSender
from quorate.hosts.runs import retention
from tests.hosts.runs.children_support import (
    EVENTS,
    FAILING,
    HERE,
    Receipt,
    Worker,
    children_of,
    ended,
    family,
    note,
    replay,
)
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow


class Stock(quorate.Agent):
    async def take(self) -> Receipt:
        taken = await self.state.get("taken", default=0) + 1
        await self.state.put("taken", taken, consistency="strong")
        return Receipt(str(taken))

    async def taken(self):
        return await self.state.get("taken", default=0)

    async def fail(self, error, seconds):
        EVENTS.append("fail")
        await pause(seconds)
        raise {"bug": ValueError, "timeout": quorate.OutcomeUnknown}[error]("in the method")


def stock_of(holder):
    return holder.agents.get(Stock, "stock").options(delivery="exactly_once")


ASKS = {
    "awaited": lambda agent: stock_of(agent).take(),
    "pending": lambda agent: stock_of(agent).ask.take(),
    "through another host": lambda _: stock_of(HERE["host"]).take(),
}


@pytest.mark.parametrize("form", ASKS)
async def test_equal_asks_of_a_body_keep_their_results_in_replays_and_retries(form):
    async def body(agent, _):
        receipts = [await ASKS[form](agent) for _ in range(4)]
        await quorate.receive("go")
        await quorate.step("end", note, "end")
        return [receipt.label for receipt in receipts]

    FAILING["end"] = 1
    async with family(body) as (_, host, run):
        await replay(host)
        await run.send("go")
        assert await ended(run) == "failed"
        await run.retry()
        assert await run == ["1", "2", "3", "4"]
        assert await stock_of(host).taken() == 4 and run.describe()["warning"] is None


@pytest.mark.parametrize(("method", "children"), [("hear", 0), ("work", 1)])
async def test_an_ask_of_an_unknown_method_replays_where_it_is_known(monkeypatch, method, children):
    async def body(agent, worker):
        await agent.agents.start(Worker, "worker", on_conflict="use_existing")
        answer = await getattr(agent.agents.get("worker").options(delivery="exactly_once"), method)(
            "x"
        )
        await quorate.receive("go")
        return answer

    async with family(body) as (_, host, run):
        monkeypatch.setattr("quorate.hosts.agents.messaging.proxy._declared", lambda *_: None)
        await pause(3)
        monkeypatch.undo()
        await replay(host)
        await run.send("go")
        assert await run == "x" and EVENTS.count("x") == 1
        assert len(children_of(host)) == children


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("seconds", [0, 12])
@pytest.mark.parametrize("error", ["bug", "timeout"])
async def test_an_error_of_the_method_ends_an_ask(error, seconds):
    async with family(lambda agent, _: stock_of(agent).fail(error, seconds)) as (_, _, run):
        assert await ended(run) == "failed"
        assert error == "timeout" or EVENTS == ["fail"]


async def test_a_timeout_of_the_user_ends_an_ask():
    def body(agent, _):
        return stock_of(agent).options(timeout=2).fail("bug", 12)

    async with family(body) as (_, _, run):
        with pytest.raises(TimeoutError):
            await run


async def test_a_full_queue_still_refuses_a_put():
    async def body(agent, _):
        for job in range(2):
            await agent.agents.queue("q", jobs_max=1).put(job, delivery="exactly_once")

    async with family(body) as (_, _, run):
        with pytest.raises(quorate.Overloaded, match="jobs_max"):
            await run


async def ask_without_waiting(worker):
    worker.ask.work("notice", 10)


async def ask_for_the_id(worker):
    with pytest.raises(quorate.RunStarted) as started:
        await worker.ask.work("notice", 10)
    assert started.value.run


async def tell_through_another_host(_):
    HERE["host"].agents.get(Worker, "worker").tell.work("notice", 10)


async def start_in_a_step(worker):
    async def start():
        await HERE["host"].runs.start(worker.work("notice", 10))
        await note("started")

    await quorate.step("start", start, retry=3)


STARTS = {
    "host.runs": lambda worker: HERE["host"].runs.start(worker.work("notice", 10)),
    "in a step": start_in_a_step,
    "ask": ask_without_waiting,
    "awaited ask": ask_for_the_id,
    "foreign tell": tell_through_another_host,
    "foreign call": lambda _: HERE["host"].agents.get(Worker, "worker").work("notice", 10),
    "foreign start": lambda _: HERE["host"].runs.start(
        HERE["host"].agents.get(Worker, "worker").work("notice", 10)
    ),
}


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("waits_s", [0, 5])
@pytest.mark.parametrize("form", STARTS)
async def test_an_independent_run_starts_once_and_outlives_a_failed_parent(form, waits_s):
    async def body(_, worker):
        await STARTS[form](worker)
        if waits_s:
            await quorate.sleep(waits_s)
        raise ValueError("declined")

    FAILING["started"] = 2
    async with family(body) as (_, host, run):
        await replay(host)
        with pytest.raises(ValueError, match="declined"):
            await run
        await run.retry()
        await pause(15)
        assert EVENTS.count("begin notice") == EVENTS.count("notice") == 1


@pytest.mark.parametrize("is_awaited", [False, True])
@pytest.mark.parametrize("in_step", [False, True])
async def test_a_failed_independent_run_is_retried_only_if_it_is_awaited(in_step, is_awaited):
    async def work(worker):
        other = await HERE["host"].runs.start(worker.work("x"))
        await (other if is_awaited else pause(2))
        await note("rest")

    def body(_, worker):
        return quorate.step("work", work, worker, retry=2) if in_step else work(worker)

    FAILING.update(x=1, rest=int(not is_awaited))
    async with family(body) as (_, host, run):
        if await ended(run) == "failed" and not in_step:
            await run.retry()
        await run
        await pause(2)
        assert [child.status for child in children_of(host)] == ["done" if is_awaited else "failed"]


CALLS = {
    "put": lambda agent: agent.agents.queue("q").put(1, delivery="exactly_once"),
    "put with a timeout": lambda agent: agent.agents.queue("q").put(
        1, delivery="exactly_once", timeout=1
    ),
    "put_many": lambda agent: agent.agents.queue("q").put_many([1], delivery="exactly_once"),
    "ask": lambda agent: stock_of(agent).take(),
    "send": lambda agent: agent.agents.runs.get("p").send("hello"),
    "start": lambda agent: agent.agents.runs.start(agent.me.idle(), delay=1, key="k", key_limit=1),
    "start with an ID": lambda agent: agent.agents.runs.start(agent.me.idle(), request_id="r"),
}


async def outage_delays_the_call(monkeypatch, form, *, in_step=False):
    async def call(agent):
        if not HERE["until"]:
            HERE["until"] = now() + 12
        await CALLS[form](agent)

    async def body(agent, _):
        await stock_of(agent).taken()
        await (quorate.step("call", call, agent) if in_step else call(agent))

    async def lose_the_answer(self, *args, **options):
        answer = await propose(self, *args, **options)
        if now() < HERE["until"]:
            raise quorate.OutcomeUnknown("injected")
        return answer

    now, propose, HERE["until"] = asyncio.get_running_loop().time, Group.propose, 0
    monkeypatch.setattr(Group, "propose", lose_the_answer)
    async with family(body) as (_, host, run):
        await pause(8)
        if form == "put_many":
            assert "injected" in (await run.timeline())["last_error"]
        await run
        await pause(15)
        effects = [
            len(await host.queue("q").list()),
            await stock_of(host).taken(),
            len(await host.runs.list()) - 1,
            len(host.runtime.group.machine.kv_range(ns=retention.MAIL)),
        ]
        assert sum(effects) == 1


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("in_step", [False, True])
@pytest.mark.parametrize("form", CALLS)
async def test_lost_answers_delay_a_call(monkeypatch, form, in_step):
    await outage_delays_the_call(monkeypatch, form, in_step=in_step)


async def test_a_put_that_is_not_repeated_is_found(monkeypatch):
    target = "quorate.hosts.runs.call_scopes.until_answered"
    monkeypatch.setattr(target, lambda call, **_: call())
    with pytest.raises(quorate.OutcomeUnknown):
        await outage_delays_the_call(monkeypatch, "put")


async def test_a_host_that_missed_the_end_of_a_run_does_not_undo_its_retry(monkeypatch):
    async def lose_the_answer(self, name, epoch, writes, *marks, **options):
        answer = await commit(self, name, epoch, writes, *marks, **options)
        if writes and writes[0][0] == retention.RUNS and not retried.is_set():
            await retried.wait()
            raise quorate.OutcomeUnknown("injected")
        return answer

    commit, retried, FAILING["x"] = Bindings.commit, asyncio.Event(), 1
    monkeypatch.setattr(Bindings, "commit", lose_the_answer)
    async with family(lambda *_: quorate.step("x", note, "x")) as (_, _, run):
        assert await ended(run) == "failed"
        await run.retry()
        retried.set()
        assert await run == "x"


async def test_a_tell_reaches_a_new_agent_although_its_sender_dies_at_the_commit(monkeypatch):
    async def body(_, worker):
        worker.options(delivery="exactly_once").tell.hear("x")

    monkeypatch.setattr(GuaranteedSender, "_on_stored", lambda *_: None)
    async with family(body) as (_, _, run):
        await run
        await pause(3)
        assert EVENTS == ["x"]


async def test_a_new_epoch_on_the_same_host_does_not_fail_a_put(monkeypatch):
    async def fence_the_link(self, name, epoch, writes, *marks, **options):
        activation = cluster.hosts["b"].runtime.agents.live["parent"]
        if writes and "~link" in writes[0][1] and not EVENTS:
            EVENTS.append("fenced")
            activation.epoch += 1
            raise quorate.Fenced("injected")
        return await commit(self, name, activation.record.epoch, writes, *marks, **options)

    async def body(agent, _):
        await CALLS["put"](agent)

    commit = Bindings.commit
    async with family(body) as (cluster, _, run):
        monkeypatch.setattr(Bindings, "commit", fence_the_link)
        assert await ended(run) == "done" and EVENTS == ["fenced"]


@pytest.mark.parametrize("kills", [False, True])
async def test_an_ask_that_nobody_awaits_is_answered_before_the_run_is_undone(caplog, kills):
    async def body(agent, _):
        await agent.agents.start(Stock, "stock", on_conflict="use_existing", hints={"host": "c"})
        await quorate.step("charge", note, "charge", undo=lambda _: EVENTS.append("refund"))
        stock_of(agent).ask.fail("bug", 6)
        stock_of(agent).ask.take()
        raise ValueError("declined")

    async with family(body) as (cluster, host, run):
        for other in cluster.hosts.values():
            other.agents.register(Stock)
        await pause(3)
        assert EVENTS == ["charge", "fail"]
        if kills:
            await cluster.kill("b")
        assert await ended(run) == "failed" and EVENTS[-1] == "refund"
        assert await stock_of(host).taken() == 1
        assert caplog.text.count("which nobody awaited, failed") == 1


@pytest.mark.parametrize("form", ["ask", "awaited ask"])
async def test_a_retry_does_not_start_the_deleted_run_of_an_ask_again(form):
    async def body(_, worker):
        await quorate.step("first", note, "first")
        await STARTS[form](worker)
        raise ValueError("declined")

    async with family(body) as (_, host, run):
        await pause(15)
        (notice,) = await host.runs.list(status="done")
        await notice.delete()
        await run.retry("first")
        await pause(15)
        assert EVENTS.count("notice") == 1


@pytest.mark.parametrize("form", ASKS)
async def test_a_retry_from_an_earlier_step_does_not_repeat_an_ask(form):
    async def body(agent, _):
        await quorate.step("first", note, "first")
        return await quorate.step("end", note, (await ASKS[form](agent)).label)

    FAILING["1"] = 1
    async with family(body) as (_, _, run):
        assert await ended(run) == "failed"
        await run.retry("first")
        assert await run == "1"
