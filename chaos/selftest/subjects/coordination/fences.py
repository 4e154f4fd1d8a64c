"""The subject `fences`: tasks write inside locks and campaigns, and some outlive their block."""

import asyncio
from contextlib import suppress
from contextvars import Context
from typing import Any, NamedTuple

from quorate.chaos.selftest.subjects.coordination.subject import RepeatedCallSubject
from quorate.chaos.virtual.faults import KINDS
from quorate.chaos.virtual.options import Options
from quorate.chaos.virtual.world import World
from quorate.core.errors import LockLost, QuorateError
from quorate.core.machine import commands
from quorate.core.machine.machine import Machine
from quorate.core.machine.records import LockRecord
from quorate.core.machine.write_batch import STORE_PREFIX, TOPICS
from quorate.hosts.node.host import Host
from quorate.hosts.topics import rows

NAME = "fenced"
"""The namespace, store, queue and topic of the writes."""
LOCKS = ("lock", "election")
WRITE_KINDS = ("put", "update", "store", "job", "publish")
WRITE_S = 8.0
"""Longer than a lease, so that a write which a fault has delayed arrives after the loss."""


class Write(NamedTuple):
    """A write under the grant of a lock with `token`."""

    kind: str
    lock: str
    token: int


class FencesSubject(RepeatedCallSubject):
    """Checks that no write is applied after the next grant of its lock, or if it was refused.

    A write that begins after its block has ended is exempt, unless the lock had been revoked.

    A token is the revision of its grant, and every write stores its revision under its own key.
    """

    name = "fences"
    kinds = tuple(KINDS)

    def __init__(self, world: World, options: Options) -> None:
        super().__init__(world, options)
        self._tokens: dict[str, list[int]] = {lock: [] for lock in LOCKS}
        self._writes: dict[str, Write] = {}
        self._refused: set[str] = set()
        self._late: set[str] = set()
        self._revoked: set[int] = set()
        self._tasks: list[asyncio.Task[None]] = []

    async def _call(self, host: Host, caller: str) -> None:
        rng, lock = self._rng, self._rng.choice(LOCKS)
        options: dict[str, Any] = {"ttl": rng.choice((None, 0.6)), "timeout": 2}
        campaign = host.election(NAME).campaign
        claim: Any = host.lock(NAME, **options) if lock == "lock" else campaign(**options)
        ended = asyncio.Event()
        async with claim:
            token = claim.token if lock == "lock" else claim.term
            self._tokens[lock].append(token)
            try:
                for _ in range(rng.randint(1, 4)):
                    write = Write(rng.choice(WRITE_KINDS), lock, token)
                    self._tasks.append(asyncio.create_task(self._write(host, write, ended)))
                    await asyncio.sleep(rng.uniform(0.001, 0.05))
                if rng.random() < 0.2 and not self._calm:
                    await self._revoke(host, lock, token)
            finally:
                ended.set()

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
            elif write.kind == "job":
                await host.queue(NAME).put(1, request_id=key, **options)
            else:
                await host.topic(NAME).publish(key, 1, consistency="strong", **options)
        except QuorateError as error:
            if isinstance(error, LockLost) and error.outcome == "not_applied":
                self._refused.add(key)

    def _revisions(self) -> dict[str, int]:
        """Return the revision of each write that was applied."""
        states = [machine.live_host.runtime.group.machine for machine in self.world.running()]
        state: Machine = max(states, key=lambda machine: machine.revision)
        records = [*state.kv_rows("", NAME), *state.kv_rows("", STORE_PREFIX + NAME)]
        revisions = {record.key: record.create_revision for record in records}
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
            if is_fenced and any(write.token < t <= revision for t in self._tokens[write.lock]):
                findings.append(f"{write} of a lost lock was applied at revision {revision}")
            if key in self._refused:
                findings.append(f"{write} raised LockLost, but was applied")
        return findings

    def counts(self) -> dict[str, int]:
        return {**super().counts(), "writes": len(self._writes), "refused": len(self._refused)}
