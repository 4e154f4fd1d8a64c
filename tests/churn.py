"""Creates, uses and deletes one thing of each feature. Nothing that a function makes should remain.

Each function takes a host or a client, and a name that has not been used before.
"""

import asyncio

import quorate
import quorate.ai

RETENTION_S = 60
LEVELS = ("eventual", "session", "strong")
LARGE = bytes(1_100_000)


class Tenant(quorate.Agent):
    async def write(self, value, consistency):
        await self.state.put("value", value, consistency=consistency)

    async def erase(self, consistency):
        await self.state.delete("value", consistency=consistency)

    async def use_cache(self, name):
        """Only a host has caches, so a client reaches them through an agent."""

        async def compute():
            return 1

        cache = quorate.host_of(self).cache("churn", ttl=5)
        await cache.get_or_compute(name, compute)
        await cache.invalidate(name)

    @quorate.durable
    async def report(self):
        await quorate.step("first", int)
        return await quorate.receive("go")


async def prepare(host):
    for cls in (Tenant, quorate.ai.Chat):
        host.agents.register(cls)
    await host.agents.ready(30)


async def keys(host, name):
    await host.kv.put(f"{name}/plain", 1, request_id=name)
    await host.kv.put(f"{name}/expiring", 1, ttl=5)
    await host.kv.put(f"{name}/large", LARGE)
    await host.kv.delete(f"{name}/plain")
    await host.kv.delete_prefix(f"{name}/l")


async def leases(host, name):
    lease = await host.leases.grant(60)
    await host.kv.put(f"leased/{name}", 1, lease=lease.id)
    await lease.revoke()


async def locks(host, name):
    async with host.lock(name, ttl=60), host.election(name).campaign(1, ttl=60):
        pass


async def stores(host, name):
    """A store cannot be deleted, so only its keys come and go."""
    for level in LEVELS:
        store = host.store(level, consistency=level)
        await store.put(name, 1)
        await store.delete(name)


async def agents(host, name):
    agent = await host.agents.start(Tenant, f"tenant:{name}")
    for value, level in ((1, "eventual"), (1, "strong"), (LARGE, "strong")):
        await agent.write(value, level)
    await host.agents.stop(f"tenant:{name}")


async def runs(host, name):
    """One run is deleted, and one expires."""
    agent = await host.agents.start(Tenant, f"author:{name}")
    for _ in range(2):
        run = await host.runs.start(agent.report(), key=name, key_limit=1)
        await run.send("go", 1)
        await run
    await run.delete()
    await host.runs.schedule(name, agent.report(), every=3600)
    await host.runs.forget(name)
    await host.agents.stop(f"author:{name}")


async def queues(host, name):
    queue = host.queue(name, ttl=RETENTION_S)
    await queue.put_many([1, 2])
    job = await anext(queue.take(ttl=60))
    await job.done()
    await queue.delete()


async def topics(host, name):
    topic = host.topic(name)
    watch = topic.watch("*", group="readers", after=0)
    for level in ("eventual", "strong"):
        await topic.publish("result", 1, consistency=level)
        await anext(watch)
        await watch.done()
    await topic.delete()


async def guards(host, name):
    await host.limit(name, 100, per=1).take()
    async with host.breaker(name, failures=3):
        pass
    await asyncio.gather(host.limit(name).delete(), host.breaker(name).delete())


async def chats(host, name):
    await host.agents.get(quorate.ai.Chat, f"chat:{name}", args={"model": "test"}).say("Hello")
    await host.agents.stop(f"chat:{name}")


async def caches(host, name):
    await host.agents.get(Tenant, f"reader:{name}").use_cache(name)
    await host.agents.stop(f"reader:{name}")


FEATURES = (keys, leases, locks, stores, agents, runs, queues, topics, guards, chats, caches)
