"""The program that submits and executes each kind of work, through the public API only."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

import quorate
from quorate.chaos.selftest.subjects.attempts.configuration import Configuration
from quorate.chaos.selftest.subjects.attempts.history import Outcome, Work

TAKE_TTL_S = 1.0
RUNNERS = 2
"""Runs share this many agents, so that healthy steps run beside poison steps."""

Execute = Callable[[str], Awaitable[None]]


class PlannedFailure(Exception):
    """What failing work raises."""


def agent_classes(
    execute: Execute, configuration: Configuration, armed: set[str]
) -> list[type[quorate.Agent]]:
    """Return the agent classes of one process. Their user code is `execute(work ID)`."""
    retry = configuration.retry

    class Worker(quorate.Agent):
        kind = "attempts.Worker"
        crashes_max = configuration.crashes_max
        consistency = "strong"

        @quorate.durable
        async def run(self, work: str) -> None:
            await quorate.step("work", execute, work, retry=retry)

        async def send(self, work: str) -> None:
            self.agents.get(work).options(delivery="exactly_once", retry=retry).tell.handle(work)

        async def set_reminder(self, work: str) -> None:
            await self.remind(work, after=0.1, retry=retry)

        async def handle(self, work: str) -> None:
            await execute(work)
            await self.state.put("done", True)

        @quorate.on("handled", "*", agent="{key}", retry=retry)
        async def on_message(self, message: quorate.Message[str]) -> None:
            await self.handle(message.value)

        async def on_reminder(self, id: str, data: Any) -> None:
            await self.handle(id)

        async def is_done(self) -> bool:
            return bool(await self.state.get("done", default=False))

    class Child(quorate.Agent):
        kind = "attempts.Child"
        crashes_max = configuration.crashes_max
        consistency = "strong"

        async def on_start(self) -> None:
            # A supervisor's first start is not retried, so the work is the restart that follows.
            work = self.name.partition("/")[0]
            if work in armed:
                await execute(work)
                await self.state.put("done", True)

        async def is_done(self) -> bool:
            return bool(await self.state.get("done", default=False))

    return [Worker, Child]


class WorkProgram:
    """Submits work on one host, executes it there, and asks how it ended.

    All hosts share `armed`, the supervisors whose children have had their first start.
    """

    def __init__(
        self, host: quorate.Host, execute: Execute, configuration: Configuration, armed: set[str]
    ) -> None:
        self._host, self._execute, self._retry = host, execute, configuration.retry
        self._worker, self._child = agent_classes(execute, configuration, armed)
        self._armed = armed
        host.agents.register(self._worker)
        host.agents.register(self._child)
        self._jobs: quorate.Queue[str] = host.queue("jobs", retry=self._retry)

    async def work_on_jobs(self) -> None:
        """Process jobs until the host stops."""
        with suppress(quorate.Stopped):
            await self._jobs.work(self._execute, concurrency=3, ttl=TAKE_TTL_S)

    async def consume(self) -> None:
        """Process messages as a member of the consumer group until the host stops."""
        watch = self._host.topic("grouped").watch(group="workers", after=0, retry=self._retry)

        async def handle(message: quorate.Message[Any]) -> None:
            await self._execute(message.value)

        with suppress(quorate.Stopped):
            await watch.work(handle)

    async def submit(self, work: Work) -> None:
        """Submit the work. The call is idempotent, so it is repeated after a `QuorateError`."""
        host, name = self._host, work.id
        if work.kind == "job":
            await self._jobs.put(name, request_id=name)
        elif work.kind == "step":
            runner = f"runner:{int(name.rpartition('-')[2]) % RUNNERS}"
            await host.runs.start(self._agent(runner).run(name), request_id=name)
        elif work.kind == "message":
            await self._agent(name).is_done()  # starts the receiver
            await self._agent("sender").options(request_id=name).send(name)
        elif work.kind == "reminder":
            await self._agent(name).options(request_id=name).set_reminder(name)
        elif work.kind == "child":
            await self._restart_child(name)
        else:
            topic = host.topic("handled" if work.kind == "handler" else "grouped")
            await topic.publish(name, name, consistency="strong", request_id=name)

    async def _restart_child(self, name: str) -> None:
        host = self._host
        if name not in self._armed:
            plan = quorate.Supervisor({"child": self._child}, retry=self._retry, restarts_max=100)
            supervisor = await host.agents.start(plan, name, on_conflict="use_existing")
            await supervisor.children()
            self._armed.add(name)
        await host.agents.stop(f"{name}/child", request_id=name)

    async def outcome(self, work: Work) -> Outcome | None:
        """Return how the cluster says that the work ended, or None. Raises `QuorateError`."""
        host, name, returned = self._host, work.id, work.count("returned") > 0
        if work.kind in ("job", "step"):
            status = (
                await self._jobs.get(name) if work.kind == "job" else host.runs.get(name)
            ).status
            return "done" if status == "done" else "dead" if status == "failed" else None
        if work.kind == "group":
            return await self._group_outcome(work)
        if work.kind == "child":
            if not await host.agents.list(name):
                return "dead"
            return "done" if returned and await host.agents.get(f"{name}/child").is_done() else None
        if host.agents.dead_letters(name):
            return "dead"
        return "done" if returned and await self._agent(name).is_done() else None

    async def _group_outcome(self, work: Work) -> Outcome | None:
        topic = self._host.topic("grouped")
        groups = (await topic.info())["groups"]
        if any(letter.message.value == work.id for letter in await topic.dead_letters()):
            return "dead"
        idle = not any(group["waiting"] or group["taken"] for group in groups)
        return "done" if idle and work.count("returned") else None

    def _agent(self, name: str) -> Any:
        return self._host.agents.get(self._worker, name)
