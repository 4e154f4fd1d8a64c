"""Process faults: kills, graceful stops, pauses and restarts.

When a fault ends, stopped hosts restart on their unchanged disks, and paused hosts resume.
"""

import asyncio

from quorate.chaos.live.faults.fault import ActiveFault, Fault, FaultContext, FaultEffect
from quorate.chaos.process.errors import LabError

NO_POWER = "The kernel keeps running, so writes that were not synced are not lost."
DOWN_S = (0.0, 0.6)


class Kill(Fault):
    name = "kill"
    does = "Kills one host, often the leader, with SIGKILL. It restarts when the fault ends."
    cannot = NO_POWER

    async def begin(self, context: FaultContext) -> None:
        host = await context.choose(self.kind.target)
        self.affected.hosts = [host]
        self.affected.facts = {"life": context.cluster.lives(host)}
        await self.take_down(context, host)

    async def take_down(self, context: FaultContext, host: str) -> None:
        await context.cluster.kill(host)

    async def shown(self, context: FaultContext) -> FaultEffect:
        [host] = self.affected.hosts
        down = host not in context.cluster.up
        again = context.cluster.lives(host) > self.affected.facts["life"]
        return FaultEffect(down or again, f"host {host} {'is down' if down else 'was down'}")

    async def end(self, context: FaultContext) -> None:
        for host in self.affected.hosts:
            await context.cluster.start_host(host)


class Stop(Kill):
    name = "stop"
    does = "Stops one host gracefully with SIGTERM. It restarts when the fault ends."
    cannot = "A graceful stop does not test crash recovery."

    async def take_down(self, context: FaultContext, host: str) -> None:
        self.affected.facts["code"] = await context.cluster.terminate(host)


class Pause(Fault):
    name = "pause"
    does = "Pauses one host with SIGSTOP until the fault ends. Its connections stay open."
    cannot = "The host's clocks keep running, whereas suspending a machine stops one of them."

    async def begin(self, context: FaultContext) -> None:
        host = await context.choose(self.kind.target)
        context.cluster.pause(host)
        self.affected.hosts = [host]

    async def shown(self, context: FaultContext) -> FaultEffect:
        [host] = self.affected.hosts
        standing = context.cluster.standing(host)
        return FaultEffect(
            standing, f"the kernel reports host {host} as {'' if standing else 'not '}paused"
        )

    async def end(self, context: FaultContext) -> None:
        for host in self.affected.hosts:
            context.cluster.resume(host)


class RestartAll(Fault):
    name = "restart-all"
    does = "Kills all hosts at once with SIGKILL, and restarts them in a random order."
    cannot = NO_POWER

    async def begin(self, context: FaultContext) -> None:
        cluster = context.cluster
        hosts = list(cluster.hosts)
        self.affected.hosts = hosts
        self.affected.facts = {"lives": {host: cluster.lives(host) for host in hosts}}
        await asyncio.gather(*(cluster.kill(host) for host in hosts))

        async def start(host: str, after_s: float) -> None:
            await context.sleep(after_s)
            await cluster.start_host(host)

        await asyncio.gather(*(start(host, context.rng.uniform(*DOWN_S)) for host in hosts))

    async def shown(self, context: FaultContext) -> FaultEffect:
        lives = self.affected.facts["lives"]
        again = [host for host in lives if context.cluster.lives(host) > lives[host]]
        return FaultEffect(len(again) == len(lives), f"{len(again)} of {len(lives)} restarted")

    async def end(self, context: FaultContext) -> None:
        down = [host for host in self.affected.hosts if host not in context.cluster.up]
        await asyncio.gather(*(context.cluster.start_host(host) for host in down))


class RollingRestart(ActiveFault):
    name = "rolling-restart"
    does = "Restarts the hosts gracefully, each after the previous one serves again."
    cannot = "It waits for each host, so only one is down at a time."
    READY_S = 60.0

    async def act(self, context: FaultContext) -> None:
        cluster = context.cluster
        for host in cluster.hosts:
            await cluster.terminate(host)
            self.acts += 1
            await context.sleep(context.rng.uniform(*DOWN_S))
            await cluster.start_host(host)
            answer = await cluster.order(host, "ready", self.READY_S + 1, within_s=self.READY_S)
            if not answer.get("ok"):
                raise LabError(
                    f"host {host!r} was not ready after its restart: {answer.get('text')}"
                )

    async def end(self, context: FaultContext) -> None:
        try:
            await self.stop_acting()
        finally:
            for host in self.affected.hosts:
                await context.cluster.start_host(host)


class NoFault(Fault):
    name = "none"
    does = "No fault: runs the workload on a healthy cluster."
    cannot = "It finds only bugs that need no fault."
    hosts_min = 1

    async def begin(self, context: FaultContext) -> None:
        return

    async def shown(self, context: FaultContext) -> FaultEffect:
        return FaultEffect(True, "no effect expected")

    async def end(self, context: FaultContext) -> None:
        return
