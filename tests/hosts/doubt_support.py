"""An agent and handlers whose retries may or may not be in doubt."""

import quorate


class Show(quorate.Agent):
    async def reserve(self, who):
        await self.note(f"reserve {who}")

    async def release(self, who):
        await self.note(f"release {who}")

    async def note(self, text):
        await self.state.put("log", [*await self.log(), text])

    async def log(self):
        return await self.state.get("log", default=[])


class Outage:
    """Fails the first attempts that reach it."""

    def __init__(self, count=1):
        self.left = count

    def __call__(self):
        self.left -= 1
        if self.left >= 0:
            raise ConnectionError("the bank is down")


def seller(show, outage):
    """Return a handler that takes its reservation back if it fails."""

    async def sell(_=None):
        await show.reserve("ann")
        try:
            outage()
        except ConnectionError:
            await show.release("ann")
            raise

    return sell


TAKEN_BACK = ["reserve ann", "release ann"]
CHOICES = {"exactly_once": TAKEN_BACK, "at_least_once": [*TAKEN_BACK, "reserve ann"]}
"""The log of the show after a `seller` was retried with each choice."""
