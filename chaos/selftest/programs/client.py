"""The client of a generated run. It starts the run, sends messages, cancels, retries, and records
each ending. It uses the public API through any host that is up, and survives every fault.
"""

import asyncio
import random
import re
from ast import literal_eval
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from quorate.chaos.selftest.programs.calls import Ledger
from quorate.chaos.selftest.programs.history import LATE, Ending, History, NamedRetry, Row, Wait
from quorate.chaos.selftest.programs.interpreter import DRAIN_S, END, Runner
from quorate.chaos.selftest.programs.syntax import ALWAYS, Sender
from quorate.chaos.virtual.machine import Machine
from quorate.core.errors import QuorateError, Refused, StepsChanged
from quorate.hosts.node.host import Host

ENDED = ("done", "failed", "cancelled")
AGAIN_S = 0.1
CHECK_S = 0.5
LATE_WITHIN_S = 0.02
REPAIR_S = 30.0
NEEDS_STEP = re.compile(r"while it handled its failure.* retry\((.+)\)$")
"""Finds the step from which a refusal advises to continue."""


class Client:
    """Drives one run to its last ending."""

    def __init__(self, history: History) -> None:
        self._history = history
        self._program = history.program
        self._id = history.run_id
        self._rng = random.Random(f"client {history.program.seed}")
        self._event = asyncio.Event()
        self._ended = False
        self.doing = "starting the run"
        """What the client waits for, to explain a run that does not end."""
        history.on_event = self._event.set

    async def run(self) -> None:
        """Return when the run has ended for the last time, or is suspended."""
        history = self._history
        await self._start()
        while True:
            self._ended = False
            helpers = [asyncio.create_task(self._send_all()), asyncio.create_task(self._cancel())]
            ending = await self._ending()
            while ending.status not in ENDED and history.changed_rounds - history.accepted_rounds:
                await self._accept_arguments()
                ending = await self._ending()
            self._ended = True
            self._event.set()
            await asyncio.gather(*helpers)
            if ending.status not in ENDED:
                history.violated("unchanged", f"the run is {ending.status}: {ending.error}")
                return None
            ending = await self._repair_undo(ending)
            await self._inspect(ending)
            if ending.status == "done" or history.era == self._program.retries:
                return await self._read_effects()
            await self._retry(ending)

    async def _accept_arguments(self) -> None:
        """Let a run that is suspended for other arguments go on with its recorded results."""
        history = self._history
        history.accepted_rounds |= history.changed_rounds
        request_id = f"accept-{max(history.accepted_rounds)}"
        history.note("client: retry(), to accept the other arguments")
        self.doing = "accepting other arguments"
        await self._call(lambda host: host.runs.get(self._id).retry(request_id=request_id))

    async def _retry(self, ending: Ending) -> None:
        """Retry the run, from a step if a bare `retry()` is refused."""
        history = self._history

        async def retry(step: str, host: Host) -> str:
            try:
                await host.runs.get(self._id).retry(step, request_id=f"retry-{history.era}")
            except Refused as error:
                if step or (advice := NEEDS_STEP.search(str(error))) is None:
                    raise
                return literal_eval(advice[1])
            return ""

        ends = [one for one in history.executions if one.era == history.era and one.outcome]
        has_cleaned_up = bool(ends) and all(one.has_cleaned_up for one in ends)
        history.era += 1
        history.note("client: retry()")
        self.doing = "calling retry()"
        advised = await self._call(partial(retry, ""))
        if not advised:
            if has_cleaned_up:
                text = "retry() was accepted after a step had handled the failure"
                history.violated("retry", text)
            return
        if not history.has_handlers:
            history.violated("retry", "retry() was refused, but the body has handled no exception")
        step = self._choose_step(ending, advised)
        history.note(f"client: retry() was refused, so retry({step!r})")
        self.doing = f"calling retry({step!r})"
        await self._call(partial(retry, step))

    def _choose_step(self, ending: Ending, advised: str) -> str:
        """Continue from the failure or go back to the first step, and record what must follow."""
        history = self._history
        steps = [row for row in ending.rows if row.name in history.steps and row.token]
        named = failure = next((row for row in ending.rows if row.name == advised), None)
        if failure and steps and steps[0].cursor < failure.cursor and self._program.seed % 2:
            named = steps[0]
        later = [row for row in steps if named and (row is named or row.cursor > named.cursor)]
        earlier = [row for row in ending.rows if named and row.cursor < named.cursor]
        goes_back = named is not failure
        has_failed_step = ending.status == "failed" and failure is not None and not failure.token
        retry = NamedRetry(
            era=history.era,
            repeated={row.token for row in later if row.token},
            kept={part for row in earlier for part in (row.name, row.token) if part},
            goes_back=goes_back,
            renews_keys=goes_back and has_failed_step,
        )
        history.named_retries.append(retry)
        return named.name if named else advised

    async def _call[T](self, request: Callable[[Host], Awaitable[T]]) -> T:
        """Make an idempotent request on a random host, and repeat it until it succeeds."""
        world = self._history.world
        while True:
            up = [machine for machine in world.serving() if machine.awake]
            if up:
                machine = self._rng.choice(up)
                answer: asyncio.Future[list[T]] = asyncio.get_running_loop().create_future()
                incarnation = machine.incarnation
                assert incarnation is not None
                incarnation.call_soon(partial(_submit, request, machine, answer))
                while not answer.done() and not incarnation.over:
                    await asyncio.wait([answer], timeout=CHECK_S)
                if answer.done() and answer.result():
                    return answer.result()[0]
            await asyncio.sleep(AGAIN_S)

    async def _until(self, holds: Callable[[], bool], seconds: float | None = None) -> None:
        """Wait until a condition on the history holds, for at most `seconds`."""
        try:
            async with asyncio.timeout(seconds):
                while not holds():
                    self._event.clear()
                    await self._event.wait()
        except TimeoutError:
            return

    # --- while the run is open --------------------------------------------------------------------

    async def _start(self) -> None:
        history, program = self._history, self._program

        async def start(host: Host) -> None:
            runner = await host.agents.start(Runner, history.agent, on_conflict="use_existing")
            if any(step.body_call == "run.send" for step in history.steps.values()):
                inbox = host.agents.get(Ledger, history.ledger).inbox()
                await host.runs.start(inbox, request_id=history.ledger)
            call = runner.body(program.seed, 0)
            wait.begun_at.append(history.now)
            await host.runs.start(call, request_id=self._id, delay=program.delay_s)

        history.note("client: start()")
        wait = history.waits[0, 0, "start"] = Wait(program.delay_s, durable=True)
        await self._call(start)

    async def _send_all(self) -> None:
        history = self._history
        if not self._program.senders:
            return

        def drains() -> bool:
            return self._ended or any(era == history.era for era, _, _ in history.asked[END])

        async def send_each(sender: Sender) -> None:
            name, delays_s = sender.name, sender.delays_s
            unasked = history.sent[name] + sender.early

            def wanted() -> bool:
                asked = sum(era == history.era for era, _, _ in history.asked[name])
                return history.sent[name] < unasked + asked

            while True:
                await self._until(lambda: drains() or wanted())
                await self._until(drains, delays_s[history.sent[name] % len(delays_s)])
                if drains() or not await self._send(name):
                    return

        await asyncio.gather(*map(send_each, self._program.senders))
        if not self._ended:
            await self._send(END)
        await self._until(lambda: self._ended or bool(history.asked[LATE]))
        await asyncio.sleep(DRAIN_S + self._rng.uniform(0, LATE_WITHIN_S))
        if not history.era:
            await self._send(LATE)

    async def _send(self, name: str) -> bool:
        """Send the next message of this name. Return False if the run has ended."""
        history = self._history
        number = history.sent[name]

        async def send(host: Host) -> bool:
            run = host.runs.get(self._id)
            try:
                await run.send(name, number, request_id=f"{name}{number}")
            except Refused:
                if run.status in ENDED:
                    return False
                raise
            return True

        sent = await self._call(send)
        history.sent[name] += sent
        history.note(f"client: send({name}{number}) {'returned' if sent else 'was refused'}")
        return sent

    async def _cancel(self) -> None:
        history = self._history
        if self._program.cancel is None or history.era:
            return
        wait, seconds = self._program.cancel

        def has_begun() -> bool:
            if isinstance(wait, int):
                return len(history.waits) > wait
            return (0, 0, wait) in history.waits

        await self._until(lambda: self._ended or has_begun())
        await self._until(lambda: self._ended, seconds)
        if self._ended:
            return

        async def cancel(host: Host) -> str:
            run = host.runs.get(self._id)
            await run.cancel()
            return run.status

        history.cancel_tick = history.note("client: cancel()")
        status = await self._call(cancel)
        history.note(f"client: cancel() returned, and the run is {status}")
        if status not in ENDED:
            history.cancelled_at = history.now

    # --- when it has ended ------------------------------------------------------------------------

    async def _ending(self) -> Ending:
        history = self._history

        async def wait(host: Host) -> Ending:
            run, answer, text = host.runs.get(self._id), None, ""
            await host.kv.get(self._id)  # a linearizable read, so this host knows of any retry
            try:
                answer = await run
            except Exception as error:
                if run.status not in ENDED and not isinstance(error, StepsChanged):
                    raise
                text = f"{type(error).__name__}: {error}"
                if isinstance(error, StepsChanged) and run.status in ENDED:
                    history.violated("unchanged", text)
            if not text and run.status not in ENDED:
                raise Refused("the run was opened again")
            return Ending(history.era, 0, run.status, answer, text)

        self.doing = "awaiting the run"
        ending = await self._call(wait)
        ending.tick = history.note(f"client: {ending.status}, {ending.error or ending.answer}")
        return ending

    async def _repair_undo(self, ending: Ending) -> Ending:
        """If an undo has failed for good, let it succeed and ask for it again."""
        history = self._history
        stuck = [one for one in history.attempts if one.undoes and one.step.undo_failures == ALWAYS]
        if not stuck:
            return ending
        if repr(stuck[0].step.label) not in ending.error:
            history.violated("undo", f"the error does not name the failed undo: {ending.error}")
        history.undo_repaired = True
        history.note("client: cancel(), to retry the failed undo")
        self.doing = "retrying a failed undo"
        await self._call(lambda host: host.runs.get(self._id).cancel())

        def undone() -> bool:
            return any(one.undoes and one.returned for one in history.attempts[-1:])

        await self._until(undone, REPAIR_S)
        return await self._ending()

    async def _inspect(self, ending: Ending) -> None:
        history = self._history

        async def read(host: Host) -> None:
            ending.written = await host.agents.get(Runner, history.agent).entries(f"written/{seed}")
            await host.kv.get(self._id)
            ending.children = {id_: _status(host, id_) for id_ in history.children}
            run = host.runs.get(self._id)
            ending.warning, ending.not_undone = run.describe()["warning"] or "", run.not_undone()
            ending.rows = [
                Row(step.cursor, step.step, step.value if isinstance(step.value, str) else None)
                async for step in run.watch()
            ]
            ending.listed = [row.token for row in ending.rows if row.token is not None]

        seed, self.doing = self._program.seed, "reading the agent's state and watch()"
        await self._call(read)
        # A host that is behind could still start the body, or believe that it has the agent.
        self.doing = "waiting until every host knows that the run has ended"
        for machine in history.world.machines.values():
            while machine.host and _status(machine.host, self._id) not in ENDED:  # noqa: ASYNC110
                await asyncio.sleep(AGAIN_S)
        ending.undisturbed = [
            one.token
            for one in history.attempts
            if one.returned and not one.undoes and not one.step.own
            if one.activation is not None and one.activation.alive and not one.loop.is_closed()
        ]
        history.endings.append(ending)

    async def _read_effects(self) -> None:
        """Wait until every call has taken effect. A lost call thus violates `ends`."""
        history = self._history

        async def read(host: Host) -> list[str]:
            jobs = [job.value async for job in host.queue(history.ledger).list()]
            return jobs + await host.agents.get(Ledger, history.ledger).entries()

        while missing := history.calls.difference(history.effects):
            self.doing = f"waiting for the effects of the calls {sorted(missing)}"
            await asyncio.sleep(CHECK_S)  # a duplicate may still be on its way
            history.effects = await self._call(read)


def _status(host: Host, run_id: str) -> str:
    """Return the status of a run, or the name of the error that the host raises instead."""
    try:
        return host.runs.get(run_id).status
    except QuorateError as error:
        return type(error).__name__


def _submit(
    request: Callable[[Host], Awaitable[Any]], machine: Machine, answer: asyncio.Future[list[Any]]
) -> None:
    """Make the request on the host's own loop. An empty answer means that it failed."""
    host = machine.live_host

    async def submit() -> None:
        try:
            answer.set_result([await request(host)])
        except QuorateError:
            answer.set_result([])
        except Exception as error:
            answer.set_exception(error)

    machine.spawn(submit())
