"""A delay that has just passed means now, in every call that takes one."""

import asyncio

import quorate
from tests.hosts.runs.hosts import one_on_b, pause


class Alarm(quorate.Agent):
    async def set(self):
        await self.remind("reminder", after=-1)
        self.timer(lambda: self.on_reminder("timer", None), after=-1)

    async def on_reminder(self, id, data):
        await self.state.put(id, True)

    async def has_rung(self):
        return [await self.state.get(id_) for id_ in ("reminder", "timer")]

    @quorate.durable
    async def ring(self):
        return "rung"


async def test_jobs_runs_reminders_and_timers_start_at_once():
    async with one_on_b(Alarm) as (cluster, alarm):
        host = cluster.hosts["a"]
        queue = host.queue("q")
        await queue.put(1, delay=-0.5)
        await queue.put_many([2], delay=-60)
        ready = queue.take(wait=False)
        jobs = [await anext(ready), await anext(ready)]
        assert [job.value for job in jobs] == [1, 2]
        await jobs[0].release(delay=-1)
        assert (await anext(ready)).value == 1
        run = await host.runs.start(alarm.ring(), delay=-1)
        assert await asyncio.wait_for(run, 1) == "rung"
        await alarm.set()
        await pause(1)
        assert await alarm.has_rung() == [True, True]
