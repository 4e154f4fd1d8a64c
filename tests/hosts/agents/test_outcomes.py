"""No error says `not_applied` after an attempt or a part of its call may have been applied."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.calls.retry import OutcomeTracker
from quorate.core.coordination.guard_and_barrier_rows import Rows
from quorate.core.group.agent_commands import Bindings
from quorate.core.telemetry.error_logging import PersistentErrors
from quorate.hosts.client.values import pack, unpack
from quorate.hosts.queues.request_retries import with_retries
from tests.hosts.agents.conftest import AgentCluster, until
from tests.hosts.runs.hosts import one_on_b, pause
from tests.scenarios import FAST, run_scenario

pytestmark = pytest.mark.slow


class Checkout(quorate.Agent):
    async def pay(self) -> None:
        await self.stop("paid")


class Order(quorate.Agent):
    @quorate.durable
    async def place(self) -> None:
        await quorate.receive("go")
        raise quorate.NotFound("no such item")


class SlowStarter(quorate.Agent):
    async def on_start(self) -> None:
        await asyncio.sleep(2)  # tidy-ok: in virtual time

    async def ping(self) -> None:
        pass


class Broken(quorate.Agent):
    async def on_start(self) -> None:
        raise ValueError("no database")


def failing(*errors: Exception) -> Callable[..., Awaitable[None]]:
    left = list(errors)

    async def attempt(*_: object) -> None:
        raise left.pop(0)

    return attempt


def error_of(call: Any) -> quorate.QuorateError:
    with pytest.raises(quorate.QuorateError) as raised:
        run_scenario(call)
    return raised.value


async def register(harness: AgentCluster, cls: type[quorate.Agent]) -> None:
    for host in harness.hosts:
        host.agents.register(cls)
    await asyncio.sleep(0.5)  # tidy-ok: in virtual time


@pytest.mark.parametrize(
    ("last", "expected"),
    [
        (quorate.NoQuorum("no majority"), quorate.OutcomeUnknown),
        (quorate.Cancelled("not started"), quorate.OutcomeUnknown),
        (quorate.AgentNotFound("it stopped"), quorate.AgentNotFound),
        (quorate.UnknownClass("not here"), quorate.UnknownClass),
        (quorate.AgentError("it raised"), quorate.AgentError),
    ],
)
def test_the_last_error_of_a_retried_call_is_unknown(last: Exception, expected: type) -> None:
    attempt = failing(quorate.OutcomeUnknown("lost", request_id="r"), quorate.NoLeader(""), last)
    error = error_of(quorate.Retry(3).call(attempt))
    assert (type(error), error.outcome) == (expected, "unknown")


def test_attempts_without_effect_stay_not_applied() -> None:
    attempt = failing(quorate.NoLeader(""), quorate.AgentNotFound(""))
    assert error_of(quorate.Retry(2).call(attempt)).outcome == "not_applied"


def test_no_attempt_starts_after_the_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    sleep = asyncio.sleep
    monkeypatch.setattr(asyncio, "sleep", lambda seconds: sleep(seconds and seconds + 10))
    attempt = failing(lost := quorate.OutcomeUnknown("lost"), quorate.UsageError("no time is left"))
    call = quorate.Retry(2).request(attempt, request_id="r", timeout_s=5, chance=lambda: 0)
    assert error_of(call) is lost


def test_a_report_of_a_job_is_unknown_when_its_host_stops() -> None:
    attempt = failing(quorate.OutcomeUnknown("lost"), stopped := quorate.Stopped("stopped"))
    error = error_of(
        with_retries(PersistentErrors(time.monotonic, lambda: True), "report", attempt)
    )
    assert (type(error), error.outcome) == (quorate.Stopped, "unknown")
    assert stopped.outcome == "not_applied", "other calls get the same error object"


def test_a_client_receives_the_outcome_of_any_class() -> None:
    with pytest.raises(quorate.NotFound) as raised, OutcomeTracker(may_be_applied=True):
        raise quorate.NotFound("gone")
    error = unpack(pack(raised.value, "the error"))
    assert (type(error), error.outcome) == (quorate.NotFound, "unknown")


@pytest.mark.runner(fixture="harness")
async def test_a_retry_finds_no_agent_because_the_first_attempt_stopped_it(
    harness: AgentCluster,
) -> None:
    await register(harness, Checkout)
    a, name = harness.hosts[0], harness.name()
    await a.agents.start(Checkout, name, hints={"host": "b"})
    await a.agents.describe(name)  # its host knows the agent from now on
    calls = a.runtime.agents.parts.calls
    asked = a.agents.get(name).options(retry=quorate.Retry(5, delay=1)).ask.pay()
    await until(lambda: any(one.target == name for one in calls.router.pending.values()))
    calls.on_peer_down("b")
    with pytest.raises(quorate.AgentNotFound) as raised:
        await asked
    assert raised.value.outcome == "unknown"


@pytest.mark.runner(fixture="harness")
async def test_a_start_that_times_out_may_still_succeed(harness: AgentCluster) -> None:
    await register(harness, SlowStarter)
    agents, name = harness.hosts[0].agents, harness.name()
    with pytest.raises(quorate.Timeout) as raised:
        await agents.start(SlowStarter, name, timeout=0.5)
    assert raised.value.outcome == "unknown"
    await agents.get(name).ping()
    with pytest.raises(quorate.Timeout) as raised:
        await agents.get(SlowStarter, harness.name()).options(timeout=0.5).ping()
    assert raised.value.outcome == "not_applied", "the message was never sent"


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("expected", [quorate.Stopped, quorate.NotFound])
@pytest.mark.parametrize("streams", [False, True])
def test_a_call_whose_run_has_started_may_be_applied(expected: type, streams: bool) -> None:
    async def scenario() -> None:
        async with VirtualCluster.local(3, **FAST) as cluster:
            for host in cluster.hosts.values():
                host.agents.register(Order)
                await host.agents.ready(30)
            a = cluster.hosts["a"]
            order = await a.agents.start(Order, "order", hints={"host": "b"})
            call = asyncio.ensure_future(anext(order.place()) if streams else order.place())
            await pause(10)  # the call now waits for the run, no longer for the agent's reply
            (run,) = await a.runs.list()
            await (cluster.stop_host("a") if expected is quorate.Stopped else run.send("go"))
            await call

    error = error_of(scenario())
    assert isinstance(error, expected)
    assert error.outcome == "unknown"


@pytest.mark.parametrize(("stage", "outcome"), [("before", "not_applied"), ("after", "unknown")])
def test_a_barrier_times_out_around_the_arrival(stage: str, outcome: str) -> None:
    async def scenario() -> None:
        async with VirtualCluster.local(3, **FAST) as cluster:
            if stage == "before":
                await cluster.kill("b")
                await cluster.kill("c")
            await cluster.hosts["a"].barrier("two", 2).wait(timeout=2)

    error = error_of(scenario())
    assert (type(error), error.outcome) == (quorate.Timeout, outcome)


def test_a_barrier_times_out_while_the_arrival_is_in_flight(monkeypatch) -> None:
    write = Rows.write

    async def unanswered(*args: Any, **options: Any) -> None:
        await write(*args, **options)
        await pause(3)

    monkeypatch.setattr(Rows, "write", unanswered)
    test_a_barrier_times_out_around_the_arrival("after", "unknown")


@pytest.mark.parametrize(("policy", "outcome"), [("fail", "not_applied"), ("replace", "unknown")])
def test_a_failed_start_may_have_replaced_an_agent(policy: Any, outcome: str) -> None:
    async def scenario() -> None:
        async with one_on_b(Checkout, Broken) as (cluster, _):
            name = "one" if policy == "replace" else "two"
            await cluster.hosts["a"].agents.start(Broken, name, on_conflict=policy)

    error = error_of(scenario())
    assert (type(error), error.outcome) == (quorate.StartFailed, outcome)


@pytest.mark.parametrize("caller", ["a", "b"])
def test_a_move_loses_its_answer_and_the_agent_then_stops(caller: str, monkeypatch) -> None:
    bind = Bindings.bind

    async def unanswered(bindings: Bindings, name: str, *args: Any, **options: Any) -> None:
        await bind(bindings, name, *args, **options)
        await bindings.stop(name)
        raise quorate.OutcomeUnknown("the answer was lost")

    async def scenario() -> None:
        async with one_on_b(Checkout) as (cluster, _):
            monkeypatch.setattr(Bindings, "bind", unanswered)
            await cluster.hosts[caller].agents.move("one", "c")

    assert error_of(scenario()).outcome == "unknown"


@pytest.mark.parametrize(("is_cut_off", "outcome"), [(False, "not_applied"), (True, "unknown")])
@pytest.mark.parametrize("ttl", [None, 20])
def test_a_lock_times_out_in_the_queue(ttl: float | None, is_cut_off: bool, outcome: str) -> None:
    async def scenario() -> None:
        async with VirtualCluster.local(3, **FAST) as cluster:
            await cluster.hosts["b"].lock("doc").acquire()
            waiting = asyncio.ensure_future(
                cluster.hosts["a"].lock("doc", ttl=ttl, timeout=1).acquire()
            )
            await pause(0.9)
            for name in "bc" if is_cut_off else "":
                await cluster.kill(name)
            await waiting

    error = error_of(scenario())
    assert (type(error), error.outcome) == (quorate.Timeout, outcome)


def test_a_failed_revocation_still_ends_the_lease() -> None:
    async def scenario() -> None:
        async with VirtualCluster.local(3, **FAST) as cluster:
            lease = await cluster.hosts["a"].leases.grant(30)
            for name in "bc":
                await cluster.kill(name)
            await pause(5)
            await lease.revoke(timeout=1)

    assert error_of(scenario()).outcome == "unknown"


def test_a_repeated_grant_of_an_ended_lease_does_not_deny_the_grant() -> None:
    async def scenario() -> None:
        async with VirtualCluster.local(3, **FAST) as cluster:
            leases = cluster.hosts["a"].leases
            await (await leases.grant(30, request_id="grant")).revoke()
            await leases.grant(30, request_id="grant")

    error = error_of(scenario())
    assert (type(error), error.outcome) == (quorate.LeaseExpired, "unknown")


def test_a_start_that_is_marked_as_failed_has_taken_its_name() -> None:
    async def scenario() -> None:
        async with one_on_b(Checkout, SlowStarter) as (cluster, _):
            host = cluster.hosts["a"]
            starting = asyncio.ensure_future(host.agents.start(SlowStarter, "two"))
            await pause(1)
            await host.runtime.agents.parts.bindings.update("two", 0, status="failed")
            await starting

    error = error_of(scenario())
    assert (type(error), error.outcome) == (quorate.StartFailed, "unknown")


def test_injected_bug_a_started_run_or_an_arrival_is_forgotten(monkeypatch) -> None:
    monkeypatch.setattr(OutcomeTracker, "__exit__", lambda *_: None)
    for expected in (quorate.Stopped, quorate.NotFound):
        with pytest.raises(AssertionError, match="not_applied"):
            test_a_call_whose_run_has_started_may_be_applied(
                expected, streams=expected is quorate.Stopped
            )
    with pytest.raises(AssertionError, match="not_applied"):
        test_a_barrier_times_out_around_the_arrival("after", "unknown")
