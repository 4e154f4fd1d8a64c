"""Runs that stop and need an operator's decision, for the tests of each interface."""

import uuid

import quorate

UNDONE = []


class Till(quorate.Agent):
    @quorate.durable
    async def typo(self):
        await quorate.step("charge", str, "receipt", undo=UNDONE.append)
        return {}["parcel"]

    @quorate.durable
    async def clean_up(self):
        await quorate.step("reserve", str, "seat")
        try:
            await quorate.step("charge", int, "blocked")
        finally:
            await quorate.step("release", str, "seat")

    @quorate.durable
    async def random_price(self):
        await quorate.step("quote", str, uuid.uuid4())
        return await quorate.receive("go")


async def suspend(host, run):
    """Make a run of `random_price` replay on its host."""
    async for _ in run.watch():
        break
    runs = host.runtime.agents.parts.local_runs
    runs.on_gone(runs._live[run.id].activation)
    await run.send("go", "paid")
    async for _ in run.watch():  # it ends with the suspension
        pass
