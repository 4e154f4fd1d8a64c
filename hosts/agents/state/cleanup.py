"""Deletes the state of dead agents incrementally, in the background.

Invariants: a scope is deleted only after the Raft group has ended its incarnation, whose number is
never reused. Deletion is idempotent, so it can be repeated, interrupted, or run on two hosts.
Failures are retried, and the periodic sweep finds any scope that was missed.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from quorate.consistency.replica.states import RegisterState
from quorate.consistency.ring.placement import PARTITIONS
from quorate.consistency.store.keyspace import Keyspace
from quorate.core.calls.retry import backoff_s
from quorate.core.errors import NotCommitted, QuorateError, Stopped
from quorate.core.group.rpc import Reply
from quorate.core.machine import commands
from quorate.core.structures.dicts import totals
from quorate.hosts.agents.state.deduplication import IsUnfinished, forget_old
from quorate.hosts.agents.state.host_resources import SharedState
from quorate.hosts.agents.state.keys import NAMESPACE, STORE, incarnation_of
from quorate.hosts.workers.task_owner import TaskOwner

if TYPE_CHECKING:
    from quorate.hosts.agents.model.context import AgentContext


# --------------------------------------------------------------------------------------------------
# Deletes the state of dead agents incrementally, in the background.

CLEAN: Final = "agent.clean"
WAITING_SCOPES_MAX: Final = 100_000
SCOPES_AT_ONCE: Final = 16
"""Each takes a Raft command, so one at a time would fall behind short-lived agents."""
STEP_KEYS: Final = 64
"""The number of keys that are deleted locally before yielding to the event loop."""
PAUSE_FIRST_S: Final = 0.1
PAUSE_MAX_S: Final = 5.0
CALL_S: Final = 5.0


class Cleanup(TaskOwner):
    """One host's queue of scopes to delete."""

    def __init__(self, shared: SharedState, context: AgentContext) -> None:
        super().__init__(context.group, "agent state cleanup")
        self._shared = shared
        self._waiting: dict[str, None] = {}
        self.idle = asyncio.Event()
        """Set while nothing is to be cleaned."""
        self.idle.set()
        self._counts = dict.fromkeys(("scopes", "keys", "retries", "dropped"), 0)
        context.group.requests.handle(CLEAN, self._on_clean)

    def add(self, scope: str) -> None:
        """Queue a dead agent's scope. If the queue is full, the sweep finds the scope later."""
        if self._stopped or scope in self._waiting:
            return
        if len(self._waiting) >= WAITING_SCOPES_MAX:
            self._counts["dropped"] += 1
            return
        self._waiting[scope] = None
        if self.idle.is_set():
            self.idle.clear()
            self._tasks.spawn(self._run())

    async def _run(self) -> None:
        failures = 0
        with suppress(Stopped):
            while scopes := list(islice(self._waiting, SCOPES_AT_ONCE)):
                has_progressed = any(await asyncio.gather(*map(self._attempt, scopes)))
                failures = 0 if has_progressed else failures + 1
                if failures:
                    await asyncio.sleep(backoff_s(failures, PAUSE_FIRST_S, PAUSE_MAX_S))
        self.idle.set()

    async def _attempt(self, scope: str) -> bool:
        """Delete a scope, or move it to the end of the queue and return False."""
        what = f"the deletion of the state of the stopped agent {scope!r}"
        error_log = self._group.error_log
        try:
            await self._clean(scope)
        except Stopped:
            raise
        except QuorateError as error:
            error_log.ended(what, error)
            self._counts["retries"] += 1
            self._waiting[scope] = self._waiting.pop(scope)
            return False
        del self._waiting[scope]
        self._counts["scopes"] += 1
        error_log.succeeded(what)
        return True

    async def _clean(self, scope: str) -> None:
        """Delete a scope's strong and local keys. Raises `Unavailable` if that is not possible
        now.
        """
        if scope in self._shared.open_here or incarnation_of(scope) is None:
            return
        core = (await self._shared.ready(self._now() + CALL_S)).core
        if core.plane.strong.has_any(core.name):
            await self._clean_strong(scope)
        if core.is_home(scope + "/"):
            await self._clean_local(core, scope)
            return
        for owner in core.plane.nearest(core.homes(scope + "/")):
            await self._group.requests.ask(owner, CLEAN, [scope], CALL_S)
            return
        raise _nobody(scope)

    async def _clean_strong(self, scope: str) -> None:
        prefix = scope + "/"
        more = bool(self._group.machine.kv_range(prefix=prefix, ns=NAMESPACE, limit=1))
        while more:
            command = commands.delete_prefix(prefix, NAMESPACE)
            _, _, answer = await self._group.propose(command, 64, CALL_S)
            self._counts["keys"] += int(answer[1])
            more = bool(answer[2])

    async def _clean_local(self, core: Keyspace, scope: str) -> None:
        """Write tombstones to this host's replica, which replicates them to the other owners."""
        replica = core.plane.replica
        prefix = scope + "/"
        after = ""
        while page := replica.keys_under(STORE, prefix, after, STEP_KEYS):
            core.plane.check()
            for key in page:
                state = replica.read(STORE, key)
                if state is None or state.is_dead:
                    continue
                if isinstance(state, RegisterState):
                    replica.put(STORE, key, None, floor=core.floor(key))
                else:
                    replica.operate(STORE, key, state.kind, "reset", [], floor=core.floor(key))
                self._counts["keys"] += 1
            after = page[-1]
            await asyncio.sleep(0)

    # --- requests from hosts that do not own the keys ---------------------------------------------

    def _on_clean(self, peer: str, args: list[Any], reply: Reply) -> None:
        self._tasks.spawn(self._answer_clean(args, reply))

    async def _answer_clean(self, args: list[Any], reply: Reply) -> None:
        try:
            scope = str(args[0])
            core = (await self._shared.ready(self._now() + CALL_S)).core
            if incarnation_of(scope) is None or not core.is_home(scope + "/"):
                raise _nobody(scope)
            await self._clean_local(core, scope)
            reply(True)
        except QuorateError as error:
            reply(error)
        except IndexError:
            reply(_nobody(""))

    # --- shutdown ---------------------------------------------------------------------------------

    def statistics(self) -> dict[str, object]:
        return {
            "waiting": len(self._waiting),
            **totals(self._counts),
        }


def _nobody(scope: str) -> NotCommitted:
    return NotCommitted(f"scope {scope!r:.60} cannot be cleaned on this host now")


# --------------------------------------------------------------------------------------------------
# Periodically scans for state that dead agents left behind.
#
# A scope is garbage if its incarnation began before the scan and no live agent has that number.
# Incarnation numbers are Raft revisions, so they are never reused. Scopes that belong to names are
# never swept. The leader scans the strong plane, and the first reachable owner of each partition
# scans the local plane. Scans run in small steps.

SWEEP_S: Final = 600.0
PAGE_AGENTS: Final = 512
SCOPES_A_STEP: Final = 64
PAUSE_S: Final = 0.01
_AFTER_SLASH: Final = "0"


class StateSweeper(TaskOwner):
    """One host's sweeper. `on_beat(now)` starts due sweeps, and `found(scope)` reports garbage."""

    def __init__(
        self,
        shared: SharedState,
        context: AgentContext,
        found: Callable[[str], None],
        is_unfinished: IsUnfinished,
    ) -> None:
        super().__init__(context.group, "agent state sweep")
        self._shared = shared
        self._found = found
        self._is_unfinished = is_unfinished
        self._next = self._now() + SWEEP_S * (0.5 + context.group.rng.random())
        self._counts = dict.fromkeys(("sweeps", "found"), 0)
        self._swept_revision = 0

    def on_beat(self, now: float) -> None:
        if now >= self._next and not self._tasks:
            self._next = now + SWEEP_S * (0.5 + self._group.rng.random())
            self._tasks.spawn(self._run())

    async def _run(self) -> None:
        what = "the search for state that stopped agents left behind"
        with self._group.error_log.attempt(what, every_s=1.5 * SWEEP_S):
            await self.sweep()

    async def sweep(self) -> int:
        """Scan everything once, and return the number of scopes to delete."""
        self._counts["sweeps"] += 1
        group = self._group
        before = group.machine.revision
        alive = await self._alive()
        dead: set[str] = set()
        if group.leads:
            await self._check_strong(before, alive, dead)
            await forget_old(group, group.time.now_ms(), self._swept_revision, self._is_unfinished)
        self._swept_revision = before
        await self._check_local(before, alive, dead)
        for scope in dead:
            self._found(scope)
        self._counts["found"] += len(dead)
        return len(dead)

    async def _alive(self) -> set[int]:
        """Return the incarnation numbers of all live agents."""
        lives: set[int] = set()
        after = ""
        while True:
            page = self._group.machine.agents(after=after, limit=PAGE_AGENTS)
            lives.update(record.life for record in page)
            if len(page) < PAGE_AGENTS:
                return lives
            after = page[-1].name
            await asyncio.sleep(PAUSE_S)

    async def _check_strong(self, before: int, alive: set[int], dead: set[str]) -> None:
        """Scan the strong plane, reading one key of each scope."""
        start = ""
        scanned = 0
        while page := self._group.machine.kv_range(start=start, ns=NAMESPACE, limit=1):
            scope = page[0].key.partition("/")[0]
            if is_left(scope, before, alive):
                dead.add(scope)
            start = scope + _AFTER_SLASH
            scanned += 1
            if scanned % SCOPES_A_STEP == 0:
                await asyncio.sleep(PAUSE_S)

    async def _check_local(self, before: int, alive: set[int], dead: set[str]) -> None:
        core = self._shared.core
        replica = core.plane.replica
        plane = core.plane
        for partition in range(PARTITIONS):
            homes = plane.homes(partition, core.definition.replicas)
            here = [h for h in homes if h == plane.host_id or plane.context.is_up(h)]
            if here[:1] != [plane.host_id]:
                continue
            for key in replica.keys(STORE, partition):
                scope = key.partition("/")[0]
                if scope not in dead and is_left(scope, before, alive):
                    state = replica.read(STORE, key)
                    if state is not None and not state.is_dead:
                        dead.add(scope)
            await asyncio.sleep(PAUSE_S)

    def statistics(self) -> dict[str, object]:
        return totals(self._counts)


def is_left(scope: str, before: int, alive: set[int]) -> bool:
    """Return whether a scope's incarnation has ended. The scan began at revision `before`."""
    life = incarnation_of(scope)
    return life is not None and life <= before and life not in alive
