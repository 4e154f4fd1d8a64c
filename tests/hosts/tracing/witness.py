"""An agent that records its trace context wherever its code runs."""

import logging
from contextlib import contextmanager
from contextvars import ContextVar
from typing import NamedTuple

import quorate
from tests.hosts.runs.hosts import pause

TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
PARENT = f"00-{TRACE}-00f067aa0ba902b7-01"
HEADERS = {"traceparent": PARENT, "tracestate": "shop=1", "X-Correlation-ID": "order-7"}
ORDER, NOTHING = ("order-7", TRACE, "acme"), ("", "", None)
tenant = ContextVar("tenant")


class Seen(NamedTuple):
    has: tuple
    request_id: str


SEEN: dict[str, list[Seen]] = {}


def see(where):
    trace = quorate.trace_headers().get("traceparent", "")[3:35]
    has = quorate.correlation_id.get(), trace, tenant.get(None)
    SEEN.setdefault(where, []).append(Seen(has, quorate.request_id.get()))
    logging.getLogger("shop").info(where)


def had(where):
    return [one.has for one in SEEN.get(where, ())]


@contextmanager
def an_order():
    quorate.carry(tenant)
    with quorate.traced(HEADERS):
        tenant.set("acme")
        yield


class Witness(quorate.Agent):
    kind = "witness"

    async def on_activate(self):
        see("on_activate")

    async def on_stop(self, reason):
        see("on_stop")

    async def note(self, where):
        see(where)

    async def headers(self):
        return quorate.trace_headers()

    async def stumble(self, where):
        see(where)
        if len(SEEN[where]) == 1:
            raise ValueError("at first")

    async def meddle(self):
        quorate.correlation_id.set("meddled")

    @quorate.shared
    async def look(self, where):
        await pause(0.01)
        see(where)

    @quorate.blocking()
    def block(self):
        see("blocking")

    async def pieces(self):
        yield 1
        see("stream")

    async def hand_on(self, method, where):
        getattr(self.agents.get("two").options(delivery="exactly_once").tell, method)(where)

    async def later(self, *ids, writes=0, **when):
        for id_ in ids:
            await self.remind(id_, **when)
        for number in range(writes):
            await self.state.put(str(number), 1, consistency="strong")

    async def on_reminder(self, id, data):
        see(id)

    async def tick(self, **when):
        self.timer(lambda: see("timer"), **when)

    async def publish(self):
        await self.agents.topic("orders").publish("in a turn", 1)

    async def record(self):
        log = self.state.events("paid")
        await log.append("paid")
        return [[event.correlation_id, event.traceparent[3:35]] for event in await log.read()]

    @quorate.durable
    async def job(self, wait_s):
        await quorate.step("far/1", see, "step", undo=lambda _: see("undo"))
        await quorate.sleep(wait_s)
        see("run")
        await quorate.step("own", self.stumble, "own step")

    @quorate.options(goal=quorate.within(ms=200, ratio=0.9))
    async def take(self, seconds):
        await pause(seconds)
