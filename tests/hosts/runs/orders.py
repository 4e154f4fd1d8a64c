"""An order workflow that retries, waits, fails and undoes, for the tests of timelines."""

import asyncio
from collections import Counter

import quorate
from quorate.hosts.agents.model.durable import request_id
from tests.hosts.runs.hosts import pause

CALLS = Counter()


async def reserve(item):
    await pause(0.3)
    return {"item": item, "shelf": "B-12"}


async def release(_):
    await pause(0.2)


async def charge(failures):
    CALLS[request_id.get()] += 1
    await pause(0.1)
    if CALLS[request_id.get()] <= failures:
        raise ConnectionError("the <b>bank</b> did not answer")
    return "receipt-7"


async def ship(mode):
    if mode == "hang":
        await asyncio.Event().wait()
    if mode == "verbose":
        raise ValueError("the carrier answered:\n" + "  <td>error</td>\n" * 12_000)
    if mode == "fail":
        return {"DE": "DHL"}["<img src=x>"]
    return "x" * 50_000 if mode == "large" else "parcel-1"


class Orders(quorate.Agent):
    @quorate.durable(fails_on=KeyError)
    async def place(self, item, *, failures=0, delay=0.4, mode="", approve=None):
        await quorate.step("reserve", reserve, item, undo=release)
        retry = quorate.Retry(20, delay=delay, delay_max=delay)
        await quorate.step("charge", charge, failures, retry=retry)
        await quorate.sleep(0.5)
        if approve is not None:
            await quorate.receive("approved", timeout=approve or None)
        return await quorate.step("ship", ship, mode)

    @quorate.durable
    async def many(self, steps):
        for number in range(steps):
            await quorate.step(f"page {number}", self.note, number)

    @quorate.durable
    async def bundle(self, children):
        await asyncio.gather(*(self.me.many(0) for _ in range(children)))

    async def note(self, number):
        return number
