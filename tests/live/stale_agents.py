"""The demo's agent scenario, extended with agents that keep acting after they were replaced."""

from collections.abc import Iterable, Iterator
from functools import partial

from quorate.chaos.demo import agent_workload
from quorate.chaos.demo.agent_workload import AgentWorkload, record_sale
from quorate.chaos.demo.agents import AgentScenario


class Herald(agent_workload.Shop):
    """Acts without checking its fencing token, so the recipients must reject a replaced one."""

    kind = "demo.Herald"
    turn_timeout_s = None

    async def proclaim(self, listener: str, times: int) -> list[int]:
        """Perform side effects and notify the listener, `times` times. Then record a sale."""
        proxy = self.agents.get(listener)
        for number in range(times):
            await self.act()
            proxy.tell.note(number)
        return await self.sell()


class Listener(agent_workload.Scribe):
    kind = "demo.Listener"

    async def note(self, number: int) -> None:
        """Record a number from another agent, with that agent's name and epoch."""
        if self.caller is not None:
            self.lines.append([self.caller.name, self.caller.epoch, number])


class HeraldWorkload(AgentWorkload):
    agents = (agent_workload.Shop, Herald, Listener)

    async def proclaim(self, client, name, times, within_s):
        proxy = client.host.agents.get(name).options(timeout=within_s)
        await record_sale(client, name, partial(proxy.proclaim, "listener", times))

    async def heard(self, client):
        proxy = client.host.agents.get("listener").options(timeout=agent_workload.CALL_S)
        return {"notes": await proxy.read()}

    async def drain(self, client, host, within_s):
        return {"moved": await client.host.agents.drain(host, timeout=within_s)}

    async def list_on(self, client, host):
        return {"names": [agent.name for agent in await client.host.agents.list(host=host)]}

    async def undrain(self, client, host):
        await client.host.agents.undrain(host, timeout=agent_workload.CALL_S)


class StaleAgentScenario(AgentScenario):
    calls_per_client = 1.0
    """Many slow clients, so that the load continues while some wait for a failed host."""

    def __init__(self, folder, **settings):
        super().__init__(folder, HeraldWorkload, **settings)
        self.sales = 0

    def _on_event(self, host, event):
        super()._on_event(host, event)
        self.sales += event.get("witness", [0])[0] > 0  # only a sale has an epoch there

    async def __aenter__(self):
        await super().__aenter__()
        try:
            await self.wait_ready()
        except BaseException:
            await self.__aexit__()
            raise
        return self


def check_heard(notes: Iterable[tuple[str, int, int]]) -> Iterator[str]:
    """Yield the violations among (sender, epoch, number), which must increase for each sender."""
    last: dict[str, tuple[int, int]] = {}
    for sender, epoch, number in notes:
        before = last.get(sender, (-1, -1))
        if (epoch, number) <= before:
            yield f"{sender}: (epoch, number) {epoch, number} was accepted after {before}"
        last[sender] = max(before, (epoch, number))
