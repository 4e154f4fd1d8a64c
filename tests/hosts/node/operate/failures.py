"""Work that fails or gets stuck, and a fixture that collects the log of failures."""

import asyncio
import inspect
import logging
from logging.handlers import BufferingHandler

import pytest

import quorate

AGAIN = quorate.Retry(20)


@pytest.fixture
def failures():
    """Return a function that lists the formatted records of one level."""
    log, handler = logging.getLogger("quorate.failures"), BufferingHandler(1_000_000)
    log.addHandler(handler)
    yield lambda level="ERROR": [
        handler.format(record) for record in handler.buffer if record.levelname == level
    ]
    log.removeHandler(handler)


async def charge(*_):
    raise ConnectionError("the bank is down")


class Stuck(quorate.Agent):
    @quorate.durable
    async def failing(self, tries=1000):
        await quorate.step("charge", charge, retry=quorate.Retry(tries, delay_max=1))

    @quorate.durable
    async def hanging(self):
        await asyncio.Event().wait()

    @quorate.durable
    async def misspelt(self):
        await quorate.receive("approved")

    @quorate.durable
    async def slow(self):
        await quorate.step("ship", asyncio.sleep, 3600)

    @quorate.durable
    async def parent(self):
        await self.agents.runs.start(self.agents.get(Stuck, self.name).misspelt())
        raise ValueError("no stock")

    async def pay(self):
        await charge()


def line_of(method):
    number = inspect.unwrap(getattr(Stuck, method)).__code__.co_firstlineno + 2
    return f"failures.py:{number} in Stuck.{method}"


async def start_stuck(host):
    agent = await host.agents.start(Stuck, "stuck", retry=AGAIN)
    for id_ in ("failing", "hanging", "slow", "misspelt"):
        run = await host.runs.start(getattr(agent, id_)(), request_id=id_, retry=AGAIN)
    await run.send("aproved", True, retry=AGAIN)
    return agent
