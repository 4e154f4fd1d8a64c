"""Poison work of one kind does not cause long, healthy work of another kind to fail."""

import asyncio
from contextlib import suppress

import pytest

import quorate
from quorate.hosts.workers import crash_gate
from tests.chaos.virtual.poison import Farm, Worker, real_wait, work

pytestmark = pytest.mark.slow


class Consumers(Farm):
    """Every host also works on a queue and belongs to a consumer group."""

    def boot(self, machine):
        super().boot(machine)
        host = machine.host

        async def do(piece):
            await self.do(host, piece)

        async def handle(message):
            await do(message.value)

        async def keep_working(start):
            while True:
                with suppress(quorate.QuorateError):
                    await start()
                await real_wait(0.5)

        machine.spawn(keep_working(lambda: host.queue("q").work(do, concurrency=4)))
        machine.spawn(keep_working(lambda: host.topic("g").watch(group="g", after=0).work(handle)))

    async def do(self, host, piece):
        await work(piece)

    async def start_piece(self, host, piece):
        if piece.startswith("job:"):
            await host.queue("q").put(piece)
        elif piece.startswith("group:"):
            await host.topic("g").publish("key", piece, consistency="strong")
        else:
            await super().start_piece(host, piece)


def given_up(hosts, kinds, takes_s):
    """Return the healthy pieces that never finish."""
    poison = [f"{kind}:poison" for kind in kinds]
    healthy = [f"{kind}:healthy" for kind in ("job", "step", "message")]
    with Consumers(hosts, poison) as farm:
        farm.takes_s.update(dict.fromkeys(poison, 1) | dict.fromkeys(healthy, takes_s))
        farm.takes_s["message:healthy"] = 20  # a turn has a time limit
        farm.call(lambda host: asyncio.gather(*(farm.start_piece(host, one) for one in healthy)))
        farm.submit(*poison)
        farm.until(lambda: all(farm.done[one] for one in healthy), 400)
        assert all(farm.crashed[one] for one in poison)
        return [one for one in healthy if not farm.done[one]]


@pytest.mark.parametrize(
    ("hosts", "kinds", "takes_s"),
    [
        (1, ["job", "group", "step"], 20),
        (1, ["step"], 45),
        (1, ["job"], 45),
        (3, ["job", "step"], 20),
    ],
)
def test_healthy_work_survives_beside_poison_work(hosts, kinds, takes_s):
    assert given_up(hosts, kinds, takes_s) == []


def test_the_wait_for_another_kind_does_not_use_up_the_isolation_of_a_job():
    pieces = {"job:healthy": 45, "job:poison": 1, "message:slow": 45}  # the turn keeps timing out
    with Consumers(1, ["job:poison"]) as farm:
        farm.takes_s.update(pieces)
        farm.call(lambda host: asyncio.gather(*(farm.start_piece(host, one) for one in pieces)))
        farm.until(lambda: farm.done["job:healthy"], 400)
        assert farm.crashed["job:poison"] and farm.done["job:healthy"]


def test_a_suspect_message_that_waits_for_a_job_does_not_hold_up_its_group():
    async def start_suspect_job(host):
        gate = host.runtime.topics.background.context.crash_gate
        assert gate.try_keep_apart(crash_gate.GateTicket(gate, "job", 2))

    with Consumers(1) as farm:
        farm.takes_s["group:suspect"] = 5
        farm.submit("group:suspect")
        assert farm.until(lambda: farm.started["group:suspect"])
        farm.kill(farm.machine)
        farm.call(start_suspect_job)
        farm.world.go(30)
        farm.submit("group:ordinary")
        assert farm.until(lambda: farm.done["group:ordinary"], 5)
        assert farm.started["group:suspect"] == 1
        assert farm.until(lambda: farm.done["group:suspect"])


class Account(Worker):
    async def on_activate(self):
        """A hook makes the first activation after a crash a suspect."""


class Askers(Consumers):
    delivery = None

    async def do(self, host, piece):
        await work(piece)
        options = {"delivery": self.delivery} if self.delivery else {}
        await host.agents.get("account").options(**options).handle("answer")


def starts_until_answered(piece, delivery=None):
    """Crash the host twice under a piece that then asks an agent, which is a suspect too."""
    with Askers(1, cls=Account) as farm:
        farm.delivery = delivery
        farm.takes_s[piece] = 1
        farm.call(lambda host: host.agents.start(Account, "account"))
        farm.submit(piece)
        for starts in (1, 2):
            assert farm.until(lambda n=starts: farm.started[piece] == n)
            farm.kill(farm.machine)
        assert farm.until(lambda: farm.done["answer"])
        return farm.started[piece]


@pytest.mark.parametrize(
    ("piece", "delivery"), [("job:a", None), ("job:a", "at_least_once"), ("group:a", None)]
)
def test_a_suspect_that_asks_a_suspect_agent_loses_no_attempt(piece, delivery):
    assert starts_until_answered(piece, delivery) == 3


@pytest.mark.parametrize("piece", ["job:a", "group:a"])
def test_injected_bug_a_suspect_keeps_out_the_agent_that_it_asks(monkeypatch, piece):
    monkeypatch.setattr(crash_gate.CrashGate, "note_ask", lambda *_: None)
    assert starts_until_answered(piece) > 3


def test_injected_bug_the_kinds_are_not_kept_apart(monkeypatch):
    monkeypatch.setattr(crash_gate, "APART_MAX_S", 0.0)
    assert given_up(1, ["job", "group", "step"], 20)
