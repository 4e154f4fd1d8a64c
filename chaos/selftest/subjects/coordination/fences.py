"""The subject `fences`: holders write and ask an agent, and some of their tasks outlive them."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager, suppress
from contextvars import Context
from typing import Any, NamedTuple

import quorate
from quorate.chaos.selftest.subjects.coordination.subject import RepeatedCallSubject
from quorate.chaos.virtual.faults import KINDS
from quorate.chaos.virtual.options import Options
from quorate.chaos.virtual.world import World
from quorate.core.coordination.locks import Lock
from quorate.core.errors import LockLost, QuorateError
from quorate.core.machine import commands
from quorate.core.machine.machine import Machine
from quorate.core.machine.records import LockRecord
from quorate.core.machine.write_batch import STORE_PREFIX, TOPICS
from quorate.core.system.fence import Grant, current_fence
from quorate.hosts.agents.state.keys import NAMESPACE
from quorate.hosts.node.host import Host
from quorate.hosts.topics import rows

NAME = "fenced"
"""The namespace, store, queue and topic of the writes."""
LOCKS = ("lock", "election")
ASKS = ("turn", "turn's put")
WRITE_KINDS = ("put", "update", "store", "job", "publish", *ASKS)
WRITE_S = 8.0
"""Longer than a lease, so that a write which a fault has delayed arrives after the loss."""


class Write(NamedTuple):
    """A write under the grant of a lock with `token`."""

    kind: str
    lock: str
    token: int


class Scribe(quorate.Agent):
    """Writes for a holder after a while, so that the lock may end during the turn."""

    async def write(self, key: str, is_state: bool, after_s: float) -> None:
        await asyncio.sleep(after_s)
        keys = self.state if is_state else quorate.host_of(self).kv.namespace(NAME)
        await keys.put(key, 1)


@asynccontextmanager
async def acquired(lock: Lock) -> AsyncGenerator[None]:
    """Hold a lock with `acquire` and `release`."""
    await lock.acquire()
    try:
        yield
    finally:
        await lock.release()


class FencesSubject(RepeatedCallSubject):
    """Checks that no write is applied after the next grant of its lock, or if it was refused.

    A write that begins after its block has ended is exempt, unless the lock had been revoked. So
    is the turn of an ask whose holder reached its release. A clean release refuses nothing.

    A token is the revision of its grant, and every write stores its revision under its own key.
    """

    name = "fences"
    kinds = tuple(KINDS)

    def __init__(self, world: World, options: Options) -> None:
        super().__init__(world, options)
        self._tokens: dict[str, list[int]] = {lock: [] for lock in LOCKS}
        self._writes: dict[str, Write] = {}
        self._refused: set[str] = set()
        self._may_stay: set[str] = set()
        """The writes of turns whose refused commit had only the result of their request ID."""
        self._late: set[str] = set()
        self._revoked: set[int] = set()
        self._finished: set[int] = set()
        """The tokens of the holders that reached their release without knowing of a loss."""
        self._grants: dict[int, Grant] = {}
        self._tasks: list[asyncio.Task[None]] = []

    def settings(self) -> dict[str, Any]:
        return {**super().settings(), "agents": [f"{__name__}:{Scribe.__name__}"]}

    async def _call(self, host: Host, caller: str) -> None:
        rng, lock = self._rng, self._rng.choice(LOCKS)
        options: dict[str, Any] = {"ttl": rng.choice((None, 0.6)), "timeout": 2}
        campaign = host.election(NAME).campaign
        claim: Any = host.lock(NAME, **options) if lock == "lock" else campaign(**options)
        ended = asyncio.Event()
        async with acquired(claim) if lock == "lock" and rng.random() < 0.5 else claim:
            token = claim.token if lock == "lock" else claim.term
            self._tokens[lock].append(token)
            if (fence := current_fence.get()) is not None:
                self._grants[token] = fence.grants[-1]
            try:
                for _ in range(rng.randint(1, 4)):
                    write = Write(rng.choice(WRITE_KINDS), lock, token)
                    self._tasks.append(asyncio.create_task(self._write(host, write, ended)))
                    await asyncio.sleep(rng.uniform(0.001, 0.05))
                if rng.random() < 0.2 and not self._calm:
                    await self._revoke(host, lock, token)
            finally:
                ended.set()
                if not claim.lost:
                    self._finished.add(token)

    async def _revoke(self, host: Host, lock: str, token: int) -> None:
        """Revoke the lease of a grant through any host, so that its holder may hear of it late."""
        state = host.runtime.group.machine
        record = state.lock(NAME) if lock == "lock" else state.election(NAME)
        if record is None:
            return
        if token != (record.token if isinstance(record, LockRecord) else record.term):
            return  # this host's copy lags, and has the lease of an earlier grant
        operator = self._rng.choice(list(self.world.running()))
        answer = asyncio.get_running_loop().create_future()

        async def revoke() -> None:
            command = commands.lease_revoke(record.lease, by_holder=False)
            with suppress(QuorateError):
                answer.set_result(await operator.live_host.runtime.group.propose(command, 16, None))

        Context().run(operator.spawn, revoke())
        try:
            await asyncio.wait([answer], timeout=1)
        finally:
            if answer.done():
                self._revoked.add(token)

    async def _write(self, host: Host, write: Write, ended: asyncio.Event) -> None:
        key = f"w{len(self._writes)}"
        self._writes[key] = write
        if self._rng.random() < 0.3:
            self._late.add(key)
            await ended.wait()
            await asyncio.sleep(self._rng.choice((0, 0.001, 0.1)))
        options: dict[str, Any] = {"timeout": WRITE_S, "retry": self._rng.choice((None, 3))}
        try:
            if write.kind == "put":
                await host.kv.namespace(NAME).put(key, 1, **options)
            elif write.kind == "update":
                await host.kv.namespace(NAME).update(key, lambda _: 1, **options)
            elif write.kind == "store":
                await host.store(NAME).put(key, 1, **options)
            elif write.kind in ASKS:
                scribe = host.agents.get(Scribe, NAME).options(**options)
                await scribe.write(key, write.kind == "turn", self._rng.choice((0, 0.01, 0.1)))
            elif write.kind == "job":
                await host.queue(NAME).put(1, request_id=key, **options)
            else:
                await host.topic(NAME).publish(key, 1, consistency="strong", **options)
        except QuorateError as error:
            if isinstance(error, LockLost) and error.outcome == "not_applied":
                self._refused.add(key)
                if write.kind == "turn's put" and options["retry"]:
                    self._may_stay.add(key)

    def _revisions(self) -> dict[str, int]:
        """Return the revision of each write that was applied."""
        states = [machine.live_host.runtime.group.machine for machine in self.world.running()]
        state: Machine = max(states, key=lambda machine: machine.revision)
        records = [*state.kv_rows("", NAME), *state.kv_rows("", STORE_PREFIX + NAME)]
        revisions = {record.key: record.create_revision for record in records}
        for record in state.kv_rows("", NAMESPACE):
            if (key := record.key.partition("/")[2]) in self._writes:
                revisions[key] = record.create_revision
        for record in state.kv_rows(rows.key_of(rows.MESSAGE, NAME, ""), TOPICS):
            stored = rows.read_stored(record.value)
            subjects = stored.subjects if isinstance(stored, rows.Pack) else [stored.subject]
            revisions |= dict.fromkeys(subjects, record.create_revision)
        jobs = {key: state.jobs.get(NAME, key) for key in self._writes}
        return revisions | {key: job[0].revision for key, job in jobs.items() if job}

    def judge(self) -> list[str]:
        findings: list[str] = []
        for key, revision in self._revisions().items():
            write = self._writes[key]
            is_fenced = key not in self._late or write.token in self._revoked
            if write.kind in ASKS:  # a release does not wait for its turn
                is_released = write.token in self._finished - self._revoked
                is_fenced = key not in self._late and not is_released
            if is_fenced and any(write.token < t <= revision for t in self._tokens[write.lock]):
                findings.append(f"{write} of a lost lock was applied at revision {revision}")
            if key in self._refused and key not in self._may_stay:
                findings.append(f"{write} raised LockLost, but was applied")
        for key in sorted(self._refused):
            grant = self._grants.get(self._writes[key].token)
            if grant is not None and grant.state == "released":
                findings.append(f"{self._writes[key]} was refused despite a clean release")
        return findings

    def counts(self) -> dict[str, int]:
        return {**super().counts(), "writes": len(self._writes), "refused": len(self._refused)}
