"""The calls that load the cluster in an overload seed, through the public API only."""

import asyncio
import itertools
import random
from typing import Any

import quorate
from quorate.chaos.selftest.subjects.overload.checker import Checker

NAME = "loaded"
"""The name of the agent, namespace, store, queue and topic that get the load."""
RELAY = "relay"
ROUTES = ("at_most_once", "exactly_once", "relayed")
"""A relayed tell is sent by a turn, so the Raft group keeps it instead of the sender's host."""
TURN_LENGTHS = 16
"""Variable turn times repeat after this many turns, so that the measured capacity is exact."""
TOPIC_BYTES_MAX = 2**30
"""The topic must keep every message for the audit."""


class Workload:
    """Makes the calls of one scenario, and records their effects in `checker`."""

    def __init__(self, checker: Checker, rng: random.Random) -> None:
        self._checker, scenario = checker, checker.scenario
        self._value = rng.randbytes(scenario.value_bytes)
        factors = [1.0 if scenario.bottleneck == "constant turns" else 0.0]
        if scenario.bottleneck == "variable turns":
            factors = [rng.expovariate(1) for _ in range(TURN_LENGTHS)]
        turn_factors = itertools.cycle(factors)
        checker.tells = {route: [] for route in ROUTES}

        class Worker(quorate.Agent):
            kind = "overload.Worker"

            async def on_activate(self) -> None:
                checker.activations.append(self.name)

            async def work(self, number: int, value: bytes) -> None:
                checker.applied.append(number)
                await asyncio.sleep(scenario.service_s * next(turn_factors))
                if scenario.work != "agent":
                    level = "strong" if "strong" in scenario.work else "eventual"
                    await self.state.put("last", number, consistency=level)

            async def note(self, route: str, number: int) -> None:
                if self.name == RELAY:
                    self.agents.get(NAME).options(delivery="exactly_once").tell.note(route, number)
                elif route == "at_most_once" or checker.tells[route][-1:] != [number]:
                    checker.tells[route].append(number)  # a turn that cannot commit runs again

        self.agent_class = Worker

    async def call(self, host: quorate.Host, number: int) -> None:
        """Make one call of the load.

        Args:
            host: The calling host.
            number: Identifies the call in its effect.

        Raises:
            QuorateError: The call failed.
        """
        scenario, key, value = self._checker.scenario, str(number), self._value
        retry = scenario.retry
        if scenario.work == "key":
            await host.kv.namespace(NAME).put(key, value, retry=retry)
        elif scenario.work == "strong store":
            await host.store(NAME, consistency="strong").put(key, value, retry=retry)
        elif scenario.work == "eventual store":
            await host.store(NAME, consistency="eventual").put(key, value, wait_for=2, retry=retry)
        elif scenario.work == "job":
            await host.queue(NAME).put([number, value], retry=retry)
        elif scenario.work == "publish":
            topic = host.topic(NAME, bytes_max=TOPIC_BYTES_MAX)
            await topic.publish(key, value, consistency="strong", retry=retry)
        else:
            await host.agents.get(NAME).options(retry=retry).work(number, value)

    async def tell(self, host: quorate.Host) -> None:
        """Send the next tell from `host` to the loaded agent, by each route."""
        for route in ROUTES:
            name, delivery = (RELAY, "exactly_once") if route == "relayed" else (NAME, route)
            agent: Any = host.agents.get(name).options(delivery=delivery)
            agent.tell.note(route, self._checker.tells_sent)
        self._checker.tells_sent += 1

    async def audit(self, host: quorate.Host) -> None:
        """Read through `host` which writes took effect. The agent records its calls itself."""
        work, applied = self._checker.scenario.work, self._checker.applied
        if work == "key":
            applied += [int(record.key) async for record in host.kv.namespace(NAME).range()]
        elif work.endswith("store"):
            applied += [int(key) async for key in host.store(NAME, consistency="eventual").keys("")]
        elif work == "job":
            applied += [job.value[0] async for job in host.queue(NAME).list()]
        elif work == "publish":
            await host.topic(NAME).publish("end", b"", consistency="strong")
            async for message in host.topic(NAME).watch(after=0):
                if message.subject == "end":
                    break
                applied.append(int(message.subject))
