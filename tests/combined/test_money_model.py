"""With no option named, money moves between agents, runs, jobs and topics, and the total stays.

The hosts crash, lose their disks, are cut off and get new code meanwhile. Each default of the
previous release is an injected bug.
"""

import asyncio
import random
from contextlib import suppress
from itertools import product

import pytest

import quorate
from quorate.hosts.agents.messaging import guaranteed_tells
from quorate.hosts.agents.model.repeated_attempts import IdempotentAttempt
from quorate.hosts.queues import outbox
from quorate.hosts.runs import seen_values, waiting_undo
from quorate.hosts.runs.replay import body
from quorate.hosts.runs.steps import StepCall
from quorate.hosts.testing.cluster_programs import HostPrograms
from quorate.hosts.testing.rolling_restart import restart_when_safe
from quorate.hosts.topics import retention, rows
from quorate.hosts.topics.topic import Topic
from tests.combined.levels.support import SEEDS, uneven_cluster
from tests.consistency.store.sides import pass_time
from tests.scenarios import run_scenario

pytestmark = pytest.mark.slow

NAMES = [f"account:{number}" for number in range(4)]
OPENING_CENTS = 1_000_000
ROUTES = ("tell", "job", "topic")
FAULTS = ("crash", "partition", "lost disk", "lost disk", "deploy")
CALLS = 8
UNLOADED_S = 70
DEPLOYED = {}
"""What the deploy adds to the code."""


async def send(agents, route, to, cents):
    """Have `cents` credited to an account."""
    if route == "tell":
        agents.get(Account, to).tell.credit(cents)
    elif route == "job":
        await agents.queue("payments").put([to, cents])
    else:
        await agents.topic("payments").publish("paid", [to, cents])


class Account(quorate.Agent):
    async def balance(self):
        return await self.state.get("cents", default=OPENING_CENTS)

    async def set_balance(self, cents):
        await self.state.put("cents", cents)

    async def credit(self, cents):
        await self.set_balance(await self.balance() + cents)

    async def debit(self, cents):
        await self.credit(-cents)
        return cents

    async def deposit(self, cents):
        await self.credit(cents)
        await self.state.put(f"deposit/{cents}", cents)

    async def totals(self):
        deposits = [await self.state.get(key) for key in await self.state.keys("deposit/")]
        return await self.balance(), deposits

    async def pay(self, route, to, cents):
        await self.debit(cents)
        await send(self.agents, route, to, cents)
        if cents % 3 == 0:
            raise ValueError("declined")

    @quorate.durable
    async def transfer(self, route, to, cents):
        """Two of these may read the same balance, and one of them then fails."""
        balance = await quorate.step("read", self.balance)
        await quorate.sleep(0.1)
        await quorate.step("write", self.set_balance, balance - cents)
        await quorate.sleep(0.1)
        if route == "tell":
            await send(self.agents, route, to, cents)
        else:
            await quorate.step("send", send, self.agents, route, to, cents, retry=100)
        await quorate.sleep(UNLOADED_S)

    @quorate.durable
    async def order(self, route, to, cents):
        """Its last line has a mistake until the deploy."""
        await quorate.step("charge", self.debit, cents, undo=self.credit)
        await quorate.step("ship", self.pay_out, route, to, cents)
        return DEPLOYED["receipt"]

    async def pay_out(self, route, to, cents):
        await send(self.agents, route, to, cents)

    @quorate.durable
    async def reserve(self, to, cents):
        other = self.agents.get(Account, to)

        async def charge():
            await other.debit(cents)
            await pass_time(1)

        await quorate.step("charge", charge, undo=lambda _: other.credit(cents))


class Bank:
    """The workers of every host, and the deposits, which are the only source of money."""

    def __init__(self, rng):
        self.rng = rng
        self.deposits = set()
        self.is_consuming = asyncio.Event()
        self.attempted = set()
        self.amounts = iter(range(1, OPENING_CENTS))

    async def serve(self, host):
        async def credit(payment):
            to, cents, *is_deposit = payment
            account = host.agents.get(Account, to)
            if cents % 2:
                await (account.deposit if is_deposit else account.credit)(cents)
            else:
                (account.tell.deposit if is_deposit else account.tell.credit)(cents)
            if cents not in self.attempted:
                self.attempted.add(cents)
                raise ConnectionError("the first attempt fails")

        async def on_message(message):
            await credit(message.value)

        async def consume():
            await self.is_consuming.wait()
            await host.topic("payments").watch(group="bank").work(on_message)

        host.agents.register(Account)
        await asyncio.gather(host.queue("payments").work(credit), consume())

    async def call(self, host, kind):
        rng, cents = self.rng, next(self.amounts)
        account, payment = host.agents.get(Account, rng.choice(NAMES)), rng.choice(ROUTES)
        arguments = payment, rng.choice(NAMES), cents
        with suppress(quorate.QuorateError, ValueError):
            if kind == "pay":
                await account.pay(*arguments)
            elif kind == "deposit":
                await host.topic("payments").publish("paid", [rng.choice(NAMES), cents, True])
                self.deposits.add(cents)
            else:
                calls = [getattr(account, kind)(*arguments)]
                if kind == "transfer":
                    calls.append(account.transfer(*arguments[:2], next(self.amounts)))
                await asyncio.gather(*map(host.runs.start, calls), return_exceptions=True)

    async def make_calls(self, cluster):
        for _ in range(CALLS):
            if not cluster.hosts:
                return
            kinds = "pay", "deposit", self.rng.choice(("transfer", "order", "pay"))
            hosts = self.rng.choices(list(cluster.hosts.values()), k=len(kinds))
            await asyncio.gather(*map(self.call, hosts, kinds, strict=False))

    async def cancel_during_a_step(self, host):
        """No fault may interrupt the step, or it is reported instead of being undone."""
        own, other = self.rng.sample(NAMES, 2)
        run = await host.runs.start(host.agents.get(Account, own).reserve(other, 1))
        await pass_time(0.8)
        await run.cancel()
        await asyncio.gather(run, return_exceptions=True)


async def inject(cluster, bank, fault):
    rng, network = bank.rng, cluster.world.network
    victim = rng.choice(sorted(cluster.hosts))
    calls = asyncio.create_task(bank.make_calls(cluster))
    await pass_time(rng.uniform(0, 0.3))
    if fault == "deploy":
        DEPLOYED["receipt"] = "paid"
        for host in list(cluster.hosts.values()):
            await restart_when_safe(cluster, host)
        return await calls
    if fault != "crash":
        network.block_all(network.of(victim), rng.choice((0, 1)))
        await pass_time(rng.choice((0.5, 8)))
    if fault != "partition":
        await cluster.kill(victim)
    if fault == "lost disk":
        cluster.world.machines[victim].disk.wipe(rng)
    network.heal()
    await calls
    if fault != "partition":
        await cluster.restart(victim)
    return await pass_time(8)


async def finish(host):
    """Wait for all work, and retry what has run out of attempts, as an operator would."""
    queue, topic = host.queue("payments"), host.topic("payments")
    for run in await host.runs.list(status="failed"):
        if run.describe()["undo_waits"]:  # the deploy has fixed its mistake
            await run.retry()
    quiet_rounds = 0
    while quiet_rounds < 3:
        await pass_time(5)
        for letter in await topic.dead_letters():
            await topic.retry(letter.id)
        for job in await queue.list(status="failed"):
            await job.retry()
        (group,) = (await topic.info())["groups"]
        is_busy = group["waiting"] or group["taken"] or await host.runs.list(status="open")
        quiet_rounds = 0 if is_busy or (await queue.describe())["depth"] else quiet_rounds + 1


async def move_money(size, seed):
    rng = random.Random(f"{size}/{seed}")
    DEPLOYED.clear()
    bank, programs = Bank(rng), HostPrograms()
    async with uneven_cluster(size, rng) as cluster:
        cluster._programs = programs
        programs.add(bank.serve)
        for host in cluster.hosts.values():
            programs.on_started(host)
        await host.agents.ready()
        host.topic("payments").watch(group="bank")  # its workers start late
        await pass_time(1)
        faults = FAULTS if size > 1 else ("crash", "deploy")
        for number, fault in enumerate(rng.sample(faults, len(faults))):
            await inject(cluster, bank, fault)
            if number == 1:
                bank.is_consuming.set()
        host = await cluster.leader()
        await finish(host)
        await bank.cancel_during_a_step(host)
        totals = [await host.agents.get(Account, name).totals() for name in NAMES]
        programs.check()
    deposits = [cents for _, some in totals for cents in some]
    assert bank.deposits
    total = sum(balance for balance, _ in totals) - sum({*deposits, *bank.deposits})
    assert total == len(NAMES) * OPENING_CENTS, "the total has changed"


SHORT_RUNS = ((1, 0), (1, 1))
"""The sizes and seeds that find most bugs, in a fraction of the time of three hosts."""


@pytest.fixture(autouse=True)
def small_topics(monkeypatch):
    monkeypatch.setitem(rows.KEPT, "messages_max", 15)


@pytest.mark.heavy_if(lambda size: size == 5)
@pytest.mark.parametrize(
    ("size", "seed"), sorted({*product((1, 3, 5), SEEDS[: max(1, len(SEEDS) - 2)]), *SHORT_RUNS})
)
def test_the_total_never_changes(size, seed):
    run_scenario(move_money(size, seed), 1000)


async def publish_eventually(topic, subject, value, publish=Topic.publish):
    return await publish(topic, subject, value, consistency="eventual")


FORMER_DEFAULTS = {
    "eventual state": (Account, "consistency", "eventual"),
    "tells leave at once": (guaranteed_tells, "strong_turn", lambda: None),
    "jobs leave at once": (outbox, "strong_turn", lambda: None),
    "a replay repeats calls": (body.Body, "record_plain_calls", lambda *_: None),
    "a retry repeats calls": (IdempotentAttempt, "is_current", lambda _: False),
    "a mistake undoes": (waiting_undo, "MISTAKES", ()),
    "a cancel stops a step": (StepCall, "finishes_for_undo", False),
    "runs overwrite": (seen_values, "SEEN_KEYS_MAX", 0),
    "eventual publishes": (Topic, "publish", publish_eventually),
    "topics drop": (retention, "default_limits", lambda *_: {}),
}


@pytest.mark.parametrize("bug", FORMER_DEFAULTS)
def test_the_model_finds_a_former_default(bug, monkeypatch):
    monkeypatch.setattr(*FORMER_DEFAULTS[bug])
    with pytest.raises(AssertionError, match="the total has changed"):
        for size, seed in (*SHORT_RUNS, *product([3], range(10))):
            run_scenario(move_money(size, seed), 1000)
