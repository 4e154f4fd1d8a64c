"""Nothing that a turn defers takes effect before its commit, and nothing passes its tells after."""

import asyncio
from contextlib import asynccontextmanager, nullcontext, suppress

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.agents.activation.activation import Activation
from quorate.hosts.agents.messaging import calls, deferred_tells
from quorate.hosts.agents.model.turn import Turn
from quorate.hosts.agents.reminders import timers
from quorate.hosts.agents.state.buffer import TurnBuffer
from quorate.hosts.api import agent_service
from quorate.hosts.queues import queue as queue_module
from tests.async_tests import run_test
from tests.hosts.runs.hosts import pause

pytestmark = pytest.mark.slow

SIZES = pytest.mark.parametrize("size", [1, 3, 5])
script = []
seen = []
tasks = []


class Log(quorate.Agent):
    async def note(self, text):
        seen.append(text)

    async def read(self):
        return list(seen)

    async def lines(self):
        yield list(seen)

    @quorate.durable
    async def order(self):
        return None


class Sender(quorate.Agent):
    async def act(self):
        return await script[-1](self, self.agents.get(Log, "log"))

    async def on_reminder(self, id, data):
        await self.act()

    @quorate.durable
    async def act_in_step(self):
        await quorate.step("act", self.act)

    @quorate.durable
    async def act_in_large_step(self):
        await quorate.step("act", self.act_at_length, timeout=10, retry=2)

    async def act_at_length(self):
        await self.act()
        return bytes(2 << 20)  # it is uploaded between the return and the commit

    async def act_later(self, how):
        if how == "stored tell":
            self.me.tell.act()
        elif how == "timer":
            self.timer(self.act, after=0)
        elif how == "reminder":
            await self.remind("act", after=0)

    async def visit(self):
        await self.state.put("visits", await self.visits() + 1)

    @quorate.shared
    async def visits(self):
        return await self.state.get("visits", default=0)


class SharingSender(Sender):
    share_commits = True


@asynccontextmanager
async def agent_on(size, cls=Sender):
    """Yield a host, and its proxy for an agent whose log is on another host if there is one."""
    seen.clear()
    async with VirtualCluster.local(size) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(cls)
            host.agents.register(Log)
            await host.agents.ready(30)
        home = cluster.hosts["a"]
        await home.agents.start(Log, "log", hints={"host": host.id})
        agent = home.agents.get(cls, "agent", hints={"host": "a"})
        await agent.visit()
        try:
            yield home, agent
        finally:
            while tasks:
                tasks.pop().cancel()


async def run_turn(agent, act):
    script[:] = [act]
    try:
        return await agent.act()
    finally:
        await pause(2)


async def jobs_of(host):
    return [job.value async for job in host.queue("jobs").list()]


# --- waiting for what only the commit sends -------------------------------------------------------


async def read_in_task_group(log):
    try:
        async with asyncio.TaskGroup() as group:
            group.create_task(log.read())
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None


async def read_and_await_later(log):
    task = asyncio.create_task(log.read())
    await pause(0.5)
    async with asyncio.timeout(0.5):
        await task


WAITS = {
    "ask": lambda agent, log, job: log.read(),
    "pending ask": lambda agent, log, job: log.ask.read(),
    "retried ask": lambda agent, log, job: log.options(retry=3).read(),
    "urgent ask": lambda agent, log, job: log.options(priority="high").read(),
    "ask in a task": lambda agent, log, job: asyncio.create_task(log.read()),
    "gather": lambda agent, log, job: asyncio.gather(log.read(), pause(0.1)),
    "task group": lambda agent, log, job: read_in_task_group(log),
    "task that is awaited later": lambda agent, log, job: read_and_await_later(log),
    "stream": lambda agent, log, job: anext(log.lines()),
    "run": lambda agent, log, job: log.order(),
    "stop": lambda agent, log, job: agent.agents.stop("log"),
    "job": lambda agent, log, job: job,
    "get": lambda agent, log, job: agent.agents.queue("jobs").get(job.id),
    "take": lambda agent, log, job: anext(agent.agents.queue("jobs").take()),
}


@pytest.mark.heavy_if(lambda size: size == 5)
@SIZES
async def test_a_wait_for_a_deferred_tell_or_job_is_refused_and_leaves_nothing(size):
    async with agent_on(size) as (host, agent):
        for wait in WAITS.values():

            async def act(agent, log, wait=wait):
                await agent.visit()
                log.tell.note("told")
                await wait(agent, log, await agent.agents.queue("jobs").put("put"))

            with pytest.raises(quorate.UsageError, match=r'commits.*delivery="at_most_once"'):
                await run_turn(agent, act)
            assert (seen, await jobs_of(host), await agent.visits()) == ([], [], 1)


@pytest.mark.parametrize("checker", [calls, agent_service, queue_module])
def test_injected_bug_a_wait_is_not_refused(checker, monkeypatch):
    check = "check_no_deferred_job" if checker is queue_module else "check_no_deferred_tell"
    monkeypatch.setattr(checker, check, lambda *_: None)
    with pytest.raises((pytest.fail.Exception, quorate.Unavailable)):
        run_test(test_a_wait_for_a_deferred_tell_or_job_is_refused_and_leaves_nothing, size=1)


@pytest.mark.heavy_if(lambda size: size == 5)
@SIZES
async def test_a_turn_that_catches_the_refusal_commits_its_tell_and_job_once(size):
    async def act(agent, log):
        log.tell.note("told")
        job = await agent.agents.queue("jobs").put("put")
        for wait in WAITS.values():
            with pytest.raises(quorate.UsageError):
                await wait(agent, log, job)

    async with agent_on(size) as (host, agent):
        await run_turn(agent, act)
        assert (seen, await jobs_of(host)) == (["told"], ["put"])


@pytest.mark.heavy_if(lambda size: size == 5)
@SIZES
async def test_a_wait_that_needs_nothing_deferred_is_not_refused(size):
    async def act(agent, log):
        jobs = agent.agents.queue("jobs")
        await log.note("asked")
        log.options(delivery="at_most_once").tell.note("at once")
        log.options(delivery="exactly_once").tell.note("may be passed")
        assert await log.read() == ["asked", "at once"]
        log.tell.note("deferred")
        agent.me.tell.visit()
        assert await agent.me.visits() == 1
        assert await agent.agents.get(Log, "other log").read() == ["asked", "at once"]
        early = await jobs.put("at once", delivery="at_most_once")
        await (await jobs.put("cancelled")).cancel()
        await (await anext(jobs.take())).done("result")
        await jobs.put("deferred")
        assert await early == "result" and (await jobs.get(early.id)).status == "done"

    async with agent_on(size) as (host, agent):
        await run_turn(agent, act)
        assert seen[2:] == ["may be passed", "deferred"]
        assert [job.value async for job in host.queue("jobs").take(wait=False)] == ["deferred"]


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("cls", [Sender, SharingSender])
@pytest.mark.parametrize("fails", [False, True])
async def test_the_asks_of_background_tasks_wait_for_the_turn_in_order(cls, fails):
    async def act(agent, log):
        log.tell.note("told")
        tasks.append(asyncio.create_task(log.note("first")))
        tasks.append(asyncio.ensure_future(anext(log.lines())))
        await pause(1)
        assert await agent.agents.get(Log, "other log").read() == []
        tasks.append(asyncio.create_task(log.note("second")))
        if fails:
            raise ValueError("declined")

    async with agent_on(3, cls) as (_, agent):
        with pytest.raises(ValueError, match="declined") if fails else nullcontext():
            await run_turn(agent, act)
        assert seen == ["told", "first", "second"][fails:]
        assert tasks[1].result() == seen[:-1]


def test_injected_bug_the_ask_of_a_background_task_is_refused(monkeypatch):
    monkeypatch.setattr(deferred_tells, "_is_awaited", lambda *_: True)
    test = test_the_asks_of_background_tasks_wait_for_the_turn_in_order
    with pytest.raises(AssertionError):
        run_test(test, cls=Sender, fails=False)


async def test_an_ask_that_a_turn_awaits_through_an_event_is_refused_at_its_timeout():
    async def act(agent, log):
        log.tell.note("told")
        ended = asyncio.Event()
        task = asyncio.create_task(log.options(timeout=2).read())
        task.add_done_callback(lambda _: ended.set())
        await ended.wait()
        task.result()

    async with agent_on(1) as (_, agent):
        with pytest.raises(quorate.UsageError, match="commits"):
            await run_turn(agent, act)
        assert not seen


async def test_an_ask_that_a_step_awaits_is_refused_at_once():
    async def act(agent, log):
        log.tell.note("told")
        with pytest.raises(quorate.UsageError):
            async with asyncio.timeout(0.5):
                await asyncio.gather(log.read())

    async with agent_on(1) as (_, agent):
        script[:] = [act]
        await agent.act_in_step()


async def test_a_task_of_a_turn_that_has_returned_waits_for_its_tell_and_job():
    async def follow(log, job):
        seen.append(await log.read())
        seen.append(await job)

    async def act(agent, log):
        log.tell.note("told")
        agent.task = asyncio.create_task(follow(log, await agent.agents.queue("jobs").put(7)))

    async with agent_on(3) as (host, agent):
        worker = asyncio.create_task(host.queue("jobs").work(str))
        await run_turn(agent, act)
        assert seen == ["told", ["told"], "7"]
        worker.cancel()


# --- what a failed turn leaves --------------------------------------------------------------------


async def tick():
    seen.append("tick")


async def change_everything(agent, _):
    agent.ticker.cancel()
    agent.timer(lambda: seen.append("late"), after=0.5)
    await agent.visit()
    await agent.stop()


@pytest.mark.heavy_combinations
@SIZES
@pytest.mark.parametrize("failure", ["raises", "commit", "shared commit"])
async def test_a_failed_turn_neither_stops_its_agent_nor_changes_its_timers(size, failure):
    async def start_ticker(agent, _):
        agent.ticker = agent.timer(tick, every=1)

    async def act(agent, log):
        await change_everything(agent, log)
        if failure == "raises":
            raise ValueError("declined")

    async def refuse(*_):
        raise quorate.NotCommitted("refused")

    async with agent_on(size, SharingSender if failure == "shared commit" else Sender) as (
        _,
        agent,
    ):
        await run_turn(agent, start_ticker)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Activation, "commit", refuse)
            script[:] = [act]
            failed, _ = await asyncio.gather(agent.act(), agent.visits(), return_exceptions=True)
        assert isinstance(failed, ValueError | quorate.NotCommitted)
        seen.clear()
        await pause(3)
        assert (seen, await agent.visits()) == (["tick"] * 3, 1)

        await run_turn(agent, change_everything)
        assert await agent.visits() == 0


@pytest.mark.parametrize("failure", ["raises", "commit", "shared commit"])
def test_injected_bug_a_failed_turn_is_not_taken_back(failure, monkeypatch):
    monkeypatch.setattr(Turn, "take_back", lambda *_, **__: None)
    test = test_a_failed_turn_neither_stops_its_agent_nor_changes_its_timers
    with pytest.raises(AssertionError):
        run_test(test, size=1, failure=failure)


@pytest.mark.parametrize(
    ("cls", "failure"),
    [(Sender, "no answer"), (Sender, "interrupted"), (SharingSender, "no answer")],
)
async def test_a_turn_that_may_have_committed_keeps_its_timers(cls, failure):
    async def start_ticker(agent, _):
        agent.ticker = agent.timer(tick, every=1000)

    async def act(agent, _):
        agent.ticker.cancel()
        agent.timer(lambda: seen.append(agent.ticker.over), after=10)
        await agent.visit()

    commit = TurnBuffer.commit

    async def lose_answer(*args):
        await commit(*args)
        if failure == "interrupted":
            await pause(1000)
        raise quorate.OutcomeUnknown("no answer")

    async with agent_on(1, cls) as (_, agent):
        await run_turn(agent, start_ticker)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(TurnBuffer, "commit", lose_answer)
            patch.setattr(cls, "turn_timeout_s", 2)
            script[:] = [act]
            ahead = [agent.visit()] if cls is SharingSender else []  # the timer waits for it
            calls = *ahead, agent.act()
            *_, failed = await asyncio.gather(*calls, return_exceptions=True)
        assert isinstance(failed, quorate.OutcomeUnknown)
        await pause(11)
        assert (seen, await agent.visits()) == ([True], 2 + len(ahead))


async def test_an_unknown_outcome_that_the_method_raises_takes_its_timers_back():
    async def act(agent, _):
        agent.timer(tick, after=1)
        raise quorate.OutcomeUnknown("of an ask")

    async with agent_on(1) as (_, agent):
        with pytest.raises(quorate.OutcomeUnknown):
            await run_turn(agent, act)
        await pause(2)
        assert not seen


@pytest.mark.parametrize("change", ["cancel", "stop"])
async def test_a_failed_turn_does_not_take_back_what_a_background_task_did(change):
    async def apply(agent):
        if change == "stop":
            await agent.stop()
        else:
            agent.ticker.cancel()

    async def start(agent, _):
        async def apply_later():
            await agent.go.wait()
            await apply(agent)

        agent.go = asyncio.Event()
        agent.ticker = agent.timer(tick, after=10)
        tasks.append(asyncio.create_task(apply_later()))

    async def act(agent, _):
        await apply(agent)
        agent.go.set()
        await pause(1)
        raise ValueError("declined")

    async with agent_on(1) as (_, agent):
        await run_turn(agent, start)
        with pytest.raises(ValueError, match="declined"):
            await run_turn(agent, act)
        await pause(11)
        assert (seen, await agent.visits()) == ([], 0 if change == "stop" else 1)


async def test_a_timer_that_sets_itself_again_outlasts_a_failure():
    async def act(agent, _):
        async def poll():
            await tick()
            agent.timer(poll, after=0.8)
            raise ConnectionError("the service is down")

        agent.timer(poll, after=0)

    async with agent_on(1) as (_, agent):
        await run_turn(agent, act)
        assert seen == ["tick"] * 3


def test_injected_bug_a_failure_ends_a_timer_that_sets_itself_again(monkeypatch):
    monkeypatch.setattr(timers, "_undoing_turn", Activation.undoing_turn)
    with pytest.raises(AssertionError):
        run_test(test_a_timer_that_sets_itself_again_outlasts_a_failure)


async def test_a_timer_that_a_failed_turn_has_set_is_warned_of(usage_log):
    async def act(agent, _):
        agent.timer(tick, after=1)
        raise ValueError("declined")

    async with agent_on(1) as (_, agent):
        with suppress(ValueError):
            await run_turn(agent, act)
        assert not seen and len(usage_log()) == 1


# --- later messages -------------------------------------------------------------------------------

LATER = {
    "tell": lambda log: log.tell.note("closed"),
    "at_most_once": lambda log: log.options(delivery="at_most_once").tell.note("closed"),
    "at_least_once": lambda log: log.options(delivery="at_least_once").tell.note("closed"),
    "exactly_once": lambda log: log.options(delivery="exactly_once").tell.note("closed"),
    "ask": lambda log: log.ask.note("closed"),
}


async def start_closer(agent, log):
    """Start a task that calls each function in `agent.tickets` with the log."""

    async def close_tickets():
        while True:
            (await agent.tickets.get())(log)

    agent.tickets = asyncio.Queue()
    tasks.append(asyncio.create_task(close_tickets()))


@pytest.mark.heavy_if(lambda size: size == 5)
@pytest.mark.heavy_combinations
@SIZES
@pytest.mark.parametrize("cls", [Sender, SharingSender])
async def test_no_message_of_a_task_passes_the_tells_of_a_turn_that_has_returned(size, cls):
    async with agent_on(size, cls) as (_, agent):
        await run_turn(agent, start_closer)
        for close in LATER.values():

            async def act(agent, log, close=close):
                log.tell.note("opened")
                agent.tickets.put_nowait(close)

            await run_turn(agent, act)
            await asyncio.gather(agent.visit(), agent.act(), agent.visit())
            await pause(1)
        assert seen == ["opened", "closed"] * 2 * len(LATER)


@pytest.mark.parametrize("how", ["stored tell", "timer", "reminder", "step", "large step", "job"])
async def test_no_message_passes_the_tells_of_any_kind_of_turn(how):
    async def act(agent, log):
        log.tell.note("opened")
        agent.tickets.put_nowait(LATER["tell"])

    async def handle(_):
        await agent.act()

    async with agent_on(3) as (host, agent):
        await run_turn(agent, start_closer)
        script[:] = [act]
        if how == "job":
            tasks.append(asyncio.create_task(host.queue("jobs").work(handle)))
            await host.queue("jobs").put(0)
        elif "step" in how:
            await (agent.act_in_step() if how == "step" else agent.act_in_large_step())
        else:
            await agent.act_later(how)
        await pause(2)
        assert seen == ["opened", "closed"]


@pytest.mark.parametrize("cls", [Sender, SharingSender])
def test_injected_bug_a_task_does_not_wait_for_the_commit(cls, monkeypatch):
    monkeypatch.setattr(Activation, "uncommitted_teller", lambda *_: None)
    test = test_no_message_of_a_task_passes_the_tells_of_a_turn_that_has_returned
    with pytest.raises(AssertionError):
        run_test(test, size=3, cls=cls)


@pytest.mark.parametrize("cls", [Sender, SharingSender])
async def test_a_task_waits_only_for_tells_to_its_receiver_and_outlasts_their_failure(cls):
    async def act(agent, log):
        log.tell.note("opened")
        agent.tickets.put_nowait(lambda _: agent.agents.get(Log, "other log").tell.note("other"))
        agent.tickets.put_nowait(LATER["tell"])

    commit = Activation.commit

    async def refuse_late(activation, *args):
        if activation.name != "agent":
            return await commit(activation, *args)
        await pause(1)
        seen.append("refused")
        raise quorate.NotCommitted("refused")

    async with agent_on(3, cls) as (host, agent):
        await run_turn(agent, start_closer)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Activation, "commit", refuse_late)
            await asyncio.gather(run_turn(agent, act), agent.visits(), return_exceptions=True)
        assert seen == ["other", "refused", "closed"]
        assert not host.agents.dead_letters()
