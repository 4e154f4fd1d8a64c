"""The program that starts and observes TTLs, delays, retention, a rate limit and a schedule."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import quorate
from quorate.chaos.selftest.subjects.attempts.configuration import Configuration
from quorate.chaos.selftest.subjects.attempts.history import Duration, History, Take

STORED_KINDS = ("key_ttl", "topic_retention", "job_retention")
"""These end by deleting something, which an observer must look for."""
DURATION_KINDS = (*STORED_KINDS, "job_delay", "reminder_delay", "run_delay", "run_sleep")
PATIENT = quorate.Retry(1000, delay=0.05, delay_max=0.05)


class DurationProgram:
    """Runs on one host. `now` returns the simulator's true time."""

    def __init__(
        self,
        host: quorate.Host,
        configuration: Configuration,
        history: History,
        now: Callable[[], float],
    ) -> None:
        self._host, self._configuration = host, configuration
        self._history, self._now = history, now
        self._delayed: quorate.Queue[str] = host.queue("delayed", retry=PATIENT)
        fire = self._fire

        async def tick() -> None:
            history.ticks.setdefault(str(quorate.request_id.get()), now())

        class Timer(quorate.Agent):
            kind = "attempts.Timer"
            crashes_max = 1000
            consistency = "strong"

            async def set_reminder(self, name: str, seconds: float) -> None:
                await self.remind(name, after=seconds)

            async def on_reminder(self, id: str, data: Any) -> None:
                await fire(id)

            @quorate.durable
            async def sleep(self, name: str, seconds: float) -> None:
                if seconds:
                    await quorate.sleep(seconds)
                await quorate.step("fire", fire, name, retry=PATIENT)

            @quorate.durable
            async def tick(self) -> None:
                await quorate.step("tick", tick, retry=PATIENT)

        host.agents.register(Timer)
        self._timer = host.agents.get(Timer, "timer")

    async def _fire(self, name: str) -> None:
        duration = self._history.durations[name]
        duration.ended = min(duration.ended, self._now())

    async def work_on_jobs(self) -> None:
        """Process delayed jobs until the host stops."""
        with suppress(quorate.Stopped):
            await self._delayed.work(self._fire, ttl=1.0)

    async def schedule(self) -> None:
        """Create the schedule. Raises `QuorateError`."""
        every_s = self._configuration.schedule_every_s
        await self._host.runs.schedule("tick", self._timer.tick(), every=every_s)
        self._history.scheduled = min(self._history.scheduled, self._now())

    async def submit(self, duration: Duration) -> None:
        """Start the duration. The call is repeated after a `QuorateError`."""
        host, name, seconds = self._host, duration.id, duration.seconds
        if duration.kind == "key_ttl":
            await host.kv.put(name, True, ttl=seconds)
        elif duration.kind == "topic_retention":
            await host.topic(name, ttl=seconds).publish("kept", True, consistency="strong")
        elif duration.kind == "job_retention":
            await self._finish_job(host.queue(name, ttl=seconds, retry=PATIENT))
        elif duration.kind == "job_delay":
            await self._delayed.put(name, delay=seconds, request_id=name)
        elif duration.kind == "reminder_delay":
            await self._timer.options(request_id=name).set_reminder(name, seconds)
        elif duration.kind == "run_delay":
            await host.runs.start(self._timer.sleep(name, 0), delay=seconds, request_id=name)
        else:
            await host.runs.start(self._timer.sleep(name, seconds), request_id=name)

    async def _finish_job(self, queue: quorate.Queue[Any]) -> None:
        await queue.put(None, request_id="kept")
        if (await queue.get("kept")).status != "done":
            try:
                async with asyncio.timeout(2.0):
                    job = await anext(queue.take(ttl=1.0))
            except TimeoutError:
                raise quorate.Timeout("the job is still with an earlier taker") from None
            await job.done()

    async def observe(self, duration: Duration) -> None:
        """Record whether what the duration keeps is still stored. Raises `QuorateError`."""
        began = self._now()
        if await self._is_stored(duration):
            duration.running = max(duration.running, began)
        else:
            duration.ended = min(duration.ended, self._now())

    async def _is_stored(self, duration: Duration) -> bool:
        host, name = self._host, duration.id
        if duration.kind == "key_ttl":
            return await host.kv.get(name, default=False)
        if duration.kind == "topic_retention":
            return (await host.topic(name).info())["messages"] > 0
        return bool(await host.queue(name).list(status="done"))

    async def take(self) -> None:
        """Take from the rate limit without waiting, and record the answer."""
        amount, per_s = self._configuration.limit_amount, self._configuration.limit_per_s
        take = Take(self._now())
        self._history.takes.append(take)
        try:
            await self._host.limit("api", amount, per=per_s).take(wait=False)
            take.result = "granted"
        except quorate.Overloaded:
            take.result = "refused"
        finally:
            take.ended = self._now()
