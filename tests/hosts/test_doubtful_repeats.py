"""A retry stops where it cannot tell a repeat from a new call, and only there."""

import asyncio
import random
from collections import Counter
from contextlib import asynccontextmanager, suppress
from typing import ClassVar

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.hosts.agents.model.retried_attempt import RetriedAttempt
from quorate.hosts.workers import doubt_records
from tests.amounts import amount
from tests.async_tests import run_test
from tests.hosts.doubt_support import CHOICES, TAKEN_BACK, Outage, Show, seller
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST

pytestmark = pytest.mark.slow

KINDS = ["job", "group", "step"]
STOPPED = "repeats an earlier call or is a new one"


class Flow(quorate.Agent):
    steps: ClassVar = {}

    @quorate.durable
    async def go(self, name):
        await quorate.step("work", self.steps[name], retry=3)


class Work:
    """One piece of work of any kind, with three attempts."""

    def __init__(self, host, kind, handler, name="work"):
        self.host, self.kind, self.handler, self.name = host, kind, handler, name
        self.worker = None
        self.is_done = False

    async def _attempt(self, _=None):
        await self.handler()
        self.is_done = True

    async def start(self):
        host, name = self.host, self.name
        if self.kind == "step":
            Flow.steps[name] = self._attempt
            self.handle = await host.runs.start(host.agents.get(Flow, name).go(name))
        elif self.kind == "job":
            self.handle = await host.queue(name, retry=3).put(1)
        else:
            await host.topic(name).publish("paid", 1)
        self.serve()
        return self

    def serve(self):
        if self.kind != "step":
            group = self.host.topic(self.name).watch(group="g", after=0, retry=3)
            source = self.host.queue(self.name) if self.kind == "job" else group
            self.worker = asyncio.create_task(source.work(self._attempt))

    async def error(self):
        """Wait for the work to end, and return the text of its error, or ""."""
        await pause(3)
        if self.kind == "group":
            letters = await self.host.topic(self.name).dead_letters()
            return letters[0].why if letters else ""
        (result,) = await asyncio.gather(self.handle, return_exceptions=True)
        return " ".join([str(result), *getattr(result, "__notes__", ())]) if result else ""

    async def retry(self, **choice):
        if self.kind != "group":
            return await self.handle.retry(**choice)
        topic = self.host.topic(self.name)
        return await topic.retry((await topic.dead_letters())[0].id, **choice)

    async def stop(self):
        if self.worker:
            self.worker.cancel()
            await asyncio.wait([self.worker])


@asynccontextmanager
async def started(count=1):
    """Yield the cluster, its show, and a function that starts work on host a."""
    works = []
    async with VirtualCluster.local(count, **FAST) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Show)
            host.agents.register(Flow)
            await host.agents.ready()
        host = cluster.hosts["a"]
        await host.agents.start(Show, "show", hints={"host": max(cluster.hosts)})

        async def start(kind, handler):
            works.append(Work(host, kind, handler, f"work-{len(works)}"))
            return await works[-1].start()

        try:
            yield cluster, host.agents.get(Show, "show"), start
        finally:
            for work in works:
                await work.stop()


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("delivery", CHOICES)
@pytest.mark.parametrize(("kind", "hosts"), list(zip(KINDS, (3, 5, 1), strict=True)))
async def test_a_call_that_was_taken_back_stops_the_retry_until_an_operator_chooses(
    kind, hosts, delivery
):
    async with started(hosts) as (_, show, start):
        work = await start(kind, seller(show, Outage()))
        for _ in range(2):
            error = await work.error()
            for part in (STOPPED, "reserve() of agent 'show'", "release()", *CHOICES):
                assert part in error
            assert await show.log() == TAKEN_BACK and not work.is_done
            await work.retry()  # that is no choice
        await work.error()
        with pytest.raises(quorate.UsageError, match="at_most_once"):
            await work.retry(delivery="at_most_once")
        await work.retry(delivery=delivery)
        assert await work.error() == "" and work.is_done
        assert await show.log() == CHOICES[delivery]


async def test_the_undo_of_a_run_waits_for_the_choice():
    async with started() as (cluster, show, _):
        host, refunds = cluster.hosts["a"], []

        class Shop(quorate.Agent):
            @quorate.durable
            async def order(self):
                await quorate.step("charge", str, "paid", undo=refunds.append)
                await quorate.step("sell", sell, retry=2)

        sell = seller(show, Outage())
        run = await host.runs.start(host.agents.get(Shop, "shop").order())
        with pytest.raises(quorate.UsageError, match=STOPPED):
            await run
        await pause(5)
        await run.retry(delivery="at_least_once")
        await run
        assert refunds == []


@pytest.mark.parametrize("kind", KINDS)
async def test_a_choice_is_refused_for_work_that_has_failed_otherwise(kind):
    async with started() as (_, show, start):

        async def fail():
            await show.reserve("ann")
            raise ConnectionError("the bank is down")

        work = await start(kind, fail)
        error = await work.error()
        assert "the bank is down" in error and STOPPED not in error
        assert "results of an earlier attempt: reserve() of agent 'show'" in error
        with pytest.raises(quorate.Refused, match="nothing to choose"):
            await work.retry(delivery="at_least_once")
        assert await show.log() == ["reserve ann"]


async def tell(show, method, *args, **options):
    getattr(show.options(**options).tell, method)(*args)


async def ask(show, method, *args, **options):
    await getattr(show.options(**options), method)(*args)


async def pending(show, method, *args, **options):
    await getattr(show.options(**options).ask, method)(*args)


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("is_in_except", [False, True])
@pytest.mark.parametrize("delivery", [None, "at_most_once", "at_least_once", "exactly_once"])
@pytest.mark.parametrize("send", [ask, tell, pending])
async def test_any_later_message_that_may_take_a_call_back_is_a_doubt(send, delivery, is_in_except):
    async with started() as (_, show, start):
        outage = Outage()

        async def sell():
            await send(show, "reserve", "ann")
            if not is_in_except:
                await send(show, "release", "ann", delivery=delivery)
            try:
                outage()
            except ConnectionError:
                if is_in_except:  # the same method
                    await send(show, "reserve", "nobody", delivery=delivery)
                raise

        assert STOPPED in await (await start("job", sell)).error()


@pytest.mark.parametrize("source", ["queue", "topic"])
async def test_a_job_or_a_publish_that_follows_an_error_is_a_doubt(source):
    async with started() as (cluster, _, start):
        host, outage = cluster.hosts["a"], Outage()
        queue, topic = host.queue("stock"), host.topic("stock")

        async def change(by):
            await (queue.put(by) if source == "queue" else topic.publish("change", by))

        async def sell():
            await change(-1)
            try:
                outage()
            except ConnectionError:
                await change(1)
                raise

        assert f"of {source} 'stock' {STOPPED}" in await (await start("job", sell)).error()


async def test_a_clean_up_is_a_doubt_although_the_attempt_reported_no_error():
    async with started() as (_, show, start):

        async def sell():
            await show.reserve("ann")
            try:
                await pause(20)
            finally:
                await show.release("ann")

        work = await start("job", sell)
        await pause(1)
        await work.stop()
        await pause(1)
        work.serve()
        assert STOPPED in await work.error()
        assert await show.log() == TAKEN_BACK


@pytest.mark.parametrize("send", [ask, tell])
@pytest.mark.parametrize("done_rows", [1, 3])
async def test_a_handler_that_resumes_in_a_loop_of_equal_calls_stops(send, done_rows):
    async with started() as (cluster, show, start):
        kv = cluster.hosts["a"].kv

        async def load():
            for row in range(await kv.get("position", default=0), 6):
                await send(show, "note", "row")
                await kv.put("position", row + 1)
                await pause(1)

        work = await start("job", load)
        await pause(done_rows - 0.5)
        await work.stop()
        work.serve()
        assert "in the middle of a loop" in await work.error()
        assert len(await show.log()) == done_rows
        # A single earlier call is no doubt, so the first row after it gets its result.
        assert await kv.get("position") == max(done_rows, 2)


@pytest.mark.parametrize("send", [ask, tell])
@pytest.mark.parametrize("calls_max", [1, 200])
async def test_a_loop_puts_every_stored_result_in_doubt(monkeypatch, send, calls_max):
    monkeypatch.setattr(doubt_records, "CALLS_MAX", calls_max)
    async with started() as (_, show, start):
        rows, outage = ["seven", "five", "five", "seven"], Outage()

        async def load():
            while rows:
                if len(rows) == 1:
                    await pause(0.1)
                    outage()
                await send(show, "note", rows[0])
                del rows[0]

        assert STOPPED in await (await start("job", load)).error()


@pytest.mark.parametrize("kind", KINDS)
async def test_a_handler_cannot_hide_the_error(kind):
    async with started() as (_, show, start):
        sell = seller(show, Outage())

        async def careless():
            with suppress(quorate.UsageError):
                await sell()

        assert STOPPED in await (await start(kind, careless)).error()


@pytest.mark.parametrize("kind", KINDS)
async def test_different_calls_and_reads_are_no_doubt(kind):
    async with started(3) as (cluster, show, start):
        host, outage = cluster.hosts["a"], Outage(2)
        other = host.agents.get(Show, "other")

        async def fan_out():
            for who in ("ann", "bob"):
                await show.reserve(who)
                await host.queue("mail").put(who)
                await host.topic("news").publish("sold", who)
            await asyncio.gather(show.log(), show.log())
            await other.release("ann")
            outage()

        assert await (await start(kind, fan_out)).error() == ""
        assert await show.log() == ["reserve ann", "reserve bob"]
        assert await other.log() == ["release ann"]
        assert len(await host.queue("mail").list()) == 2


async def test_a_call_with_new_arguments_is_no_doubt():
    async with started() as (_, show, start):
        outage = Outage()

        async def sell():
            await show.reserve(outage.left)
            await show.release(outage.left)
            outage()

        assert await (await start("job", sell)).error() == ""
        assert await show.log() == ["reserve 1", "release 1", "reserve 0", "release 0"]


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("send", [ask, tell])
@pytest.mark.parametrize("kind", ["job", "step"])
@pytest.mark.parametrize("choice", [*CHOICES, "request_id"])
async def test_a_call_that_names_its_choice_never_stops(send, kind, choice):
    async with started() as (_, show, start):
        outage = Outage()

        async def sell():
            for method in ("reserve", "release")[: 1 + outage.left]:
                named = {"request_id": method} if choice == "request_id" else {"delivery": choice}
                await send(show, method, "ann", **named)
            await pause(0.1)
            outage()

        assert await (await start(kind, sell)).error() == ""
        assert await show.log() == CHOICES.get(choice, TAKEN_BACK)


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("send", [ask, tell])
@pytest.mark.parametrize("kind", ["job", "step"])
@pytest.mark.parametrize("delivery", CHOICES)
async def test_a_deploy_can_make_the_choice(send, kind, delivery):
    async with started() as (_, show, start):
        named, outage = {}, Outage()

        async def sell():
            await send(show, "reserve", "ann", **named)
            if outage.left > 0:
                await send(show, "release", "ann", **named)
            await pause(0.1)
            outage()

        work = await start(kind, sell)
        assert STOPPED in await work.error()
        named["delivery"] = delivery
        await work.retry()
        assert await work.error() == ""
        assert await show.log() == CHOICES[delivery]


@pytest.mark.parametrize("send", [ask, tell])
@pytest.mark.parametrize("kind", ["job", "step"])
async def test_a_deploy_that_names_exactly_once_repeats_no_message(send, kind):
    async with started() as (_, show, start):
        named, outage = {}, Outage()

        async def load():
            await send(show, "reserve", "ann", delivery="exactly_once")
            for row in ("ten", "ten", "seven"):
                await send(show, "note", row, **named)
            await pause(0.1)
            outage()

        work = await start(kind, load)
        assert STOPPED in await work.error()
        named["delivery"] = "exactly_once"
        await work.retry()
        assert await work.error() == ""
        assert sorted(await show.log()) == ["reserve ann", "seven", "ten", "ten"]


@pytest.mark.parametrize("kind", KINDS)
async def test_a_position_does_not_pass_a_tell_at_which_the_retry_stops(kind):
    async with started(3) as (cluster, show, start):
        kv, outage, rows = cluster.hosts["a"].kv, Outage(), [10, 10, 20, 20, 5]

        async def load():
            for row in range(await kv.get("position", default=0), len(rows)):
                if row == 3:
                    outage()
                show.tell.note(rows[row])
                await kv.put("position", row + 1)

        work = await start(kind, load)
        assert STOPPED in await work.error()
        await work.retry(delivery="at_least_once")
        assert await work.error() == ""
        assert await show.log() == rows


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("releases", [False, True])
async def test_a_read_while_an_error_is_handled_is_no_doubt(kind, releases):
    async with started() as (_, show, start):
        outage = Outage()

        async def sell():
            await show.note(1)
            try:
                outage()
            except ConnectionError:
                await show.log()
                if releases:
                    await show.note(-1)
                    await show.log()
                raise

        assert (STOPPED in await (await start(kind, sell)).error()) == releases
        assert await show.log() == [1, -1][: 1 + releases]


class Generated:
    """A handler that fans out, and may resume from a position or take its calls back."""

    def __init__(self, seed, host):
        rng = self.rng = random.Random(seed)
        self.shape = rng.choice(["fans out", "compensates", "resumes"])
        self.shows = [host.agents.get(Show, f"show-{seed}-{number}") for number in range(3)]
        self.send = rng.choice([ask, tell, pending])
        count = rng.randint(3, 7)
        are_equal = self.shape == "resumes" and rng.random() < 0.7
        self.calls = [(0, "row") if are_equal else (rng.randrange(3), n) for n in range(count)]
        # After a single one of equal calls, a resumed handler cannot be told from a repeated one.
        self.fails_at = [rng.randint(2, count) for _ in range(rng.randint(1, 2))]
        self.position = 0
        self.never_stops = self.shape != "compensates" and not are_equal

    async def __call__(self):
        fails_at, made = self.fails_at.pop() if self.fails_at else None, []
        try:
            for number in range(self.position, len(self.calls) + 1):
                if number == fails_at:
                    await pause(0.1)
                    raise ConnectionError("the bank is down")
                for show, who in self.calls[number : number + 1]:
                    await self.send(self.shows[show], "reserve", who)
                    made.append((show, who))
                    self.position += self.shape == "resumes"
        except ConnectionError:
            for show, who in made if self.shape == "compensates" else ():
                await self.send(self.shows[show], "release", who)
            raise

    async def held(self):
        held = Counter()
        for number, show in enumerate(self.shows):
            for line in await show.log():
                verb, who = line.split()
                held[number, who] += 1 if verb == "reserve" else -1
        return +held


@pytest.mark.parametrize(("kind", "hosts"), list(zip(KINDS, (1, 3, 5), strict=True)))
async def test_generated_handlers_give_the_result_of_one_execution_or_stop(kind, hosts):
    async with started(hosts) as (cluster, _, start):
        first = 1000 * hosts
        seeds = range(first, first + amount(20, soak=200))
        handlers = [Generated(seed, cluster.hosts["a"]) for seed in seeds]
        works = [await start(kind, handler) for handler in handlers]
        errors = await asyncio.gather(*(work.error() for work in works))
        for seed, handler, error in zip(seeds, handlers, errors, strict=True):
            if error:
                assert STOPPED in error and not handler.never_stops, seed
            else:
                expected = Counter((show, str(who)) for show, who in handler.calls)
                assert await handler.held() == expected, seed
        assert any(errors) and not all(errors)


async def do_nothing(*_, **__):
    pass


GENERATED = (test_generated_handlers_give_the_result_of_one_execution_or_stop, {"hosts": 1})
BUGS = {
    "no doubt is stored": ("_save", do_nothing, *GENERATED),
    "equal calls are not counted": ("_on_effect", do_nothing, *GENERATED),
    "every call is in doubt": (
        "_followed_calls",
        lambda self: [(stem, "why") for stem in self._effects],
        *GENERATED,
    ),
    "another method is no doubt": (
        "_followed_calls",
        lambda _: [],
        test_any_later_message_that_may_take_a_call_back_is_a_doubt,
        {"send": ask, "delivery": None, "is_in_except": False},
    ),
    "a clean-up is no doubt": (
        "_number",
        lambda self, *_: next(self._numbers),
        test_a_clean_up_is_a_doubt_although_the_attempt_reported_no_error,
        {},
    ),
}


@pytest.mark.parametrize("bug", BUGS)
def test_an_injected_bug_is_found(monkeypatch, bug):
    name, replacement, test, arguments = BUGS[bug]
    monkeypatch.setattr(RetriedAttempt, name, replacement)
    with pytest.raises(AssertionError):
        run_test(test, kind="job", **arguments)
