"""Moves the dead letters that arise on a host into the Raft group in batches, and out again."""

import asyncio
from collections.abc import Callable
from contextvars import Context
from functools import partial
from itertools import islice
from typing import Any, Final, NamedTuple

from quorate.core.calls.retry import Backoff, OutcomeTracker
from quorate.core.errors import OutcomeUnknown, QuorateError, Unavailable
from quorate.core.group.group import Group
from quorate.core.machine import commands
from quorate.core.machine.limits import TXN_OPS_MAX
from quorate.core.machine.results import raise_for
from quorate.core.machine.write_batch import AGENT_MESSAGES
from quorate.core.values import codec
from quorate.core.version import CALL_RULES_VERSION
from quorate.hosts.agents.model.durable_message import DEAD, DurableMessage, list_as_dead
from quorate.hosts.agents.model.message import MESSAGE_BYTES
from quorate.hosts.workers.task_owner import TaskOwner

BATCH_LETTERS: Final = TXN_OPS_MAX // 2
BATCH_BYTES: Final = 128 << 10
"""The size at which a batch ends. Larger arguments are a large value."""
PAUSE_S: Final = 0.05
"""The time before each batch, which limits the load from a flood of failures."""
BACKOFF_MAX_S: Final = 1.0
REFUSED_PAUSE_S: Final = 10.0
"""The time between the attempts to store a letter that the group has refused."""
STORING: Final = "the storing of dead letters"
REFUSED: Final = "the storing of a dead letter that is only in this host's memory"


class LetterRow(NamedTuple):
    """A dead letter as the group will store it. `kind` is its agent's class."""

    key: str
    message: DurableMessage
    kind: str
    on_stored: Callable[[], None]

    @property
    def size_bytes(self) -> int:
        message = self.message
        keys_bytes = 3 * len(self.key)
        body_bytes = min(len(message.body), BATCH_BYTES)
        why_bytes = len(message.why.encode())
        return MESSAGE_BYTES + keys_bytes + body_bytes + why_bytes + len(message.start)


class DeadLetterWriter(TaskOwner):
    """Has one batch in flight at a time. It waits for command version 13."""

    def __init__(self, group: Group) -> None:
        super().__init__(group, "dead letters")
        self._waiting: dict[str, LetterRow] = {}
        self._batch: dict[str, LetterRow] = {}
        self._refused: dict[str, LetterRow] = {}
        """They stay listed on this host, and health reports them until they are stored."""
        self._removals: set[asyncio.Task[bool]] = set()
        self._is_running = False
        self.stored_total = 0

    @property
    def _may_write(self) -> bool:
        return self._group.machine.command_version >= CALL_RULES_VERSION

    def is_busy(self) -> bool:
        """Return whether letters are about to be stored or removed."""
        return bool(self._removals or ((self._waiting or self._batch) and self._may_write))

    def add(self, row: LetterRow) -> None:
        """Store a letter soon."""
        self._waiting[row.key] = row
        if not (self._is_running or self._stopped):
            self._is_running = True
            Context().run(self._tasks.spawn, self._run())

    async def wait_settled(self, key: str) -> None:
        """Wait while a letter may or may not be stored. Raises `Unavailable`."""
        until = self._now() + self._group.timeout_s
        while key in self._batch:
            if self._now() >= until:
                raise Unavailable(
                    "the dead letter is being stored, and the cluster has not answered"
                )
            await asyncio.sleep(PAUSE_S)

    def withdraw(self, key: str) -> None:
        """Forget a letter that is not in flight."""
        self._waiting.pop(key, None)
        self._refused.pop(key, None)

    async def remove(
        self, txn: commands.Command, size_bytes: int, what: str, on_removed: Callable[[], None]
    ) -> bool:
        """Propose the deletion of a stored letter, and return whether its comparison held.

        `on_removed` is called once if it did, even after this call has ended with an unknown
        outcome or was cancelled.
        """
        request_id = self._new_request_id()

        async def propose_until_known() -> bool:
            outcome = OutcomeTracker()

            def is_final(error: Unavailable) -> bool:
                outcome.record(error)
                return self._stopped or not outcome.may_be_applied

            backoff = Backoff(PAUSE_S, max_s=BACKOFF_MAX_S, gives_up=is_final)
            is_removed = None
            with outcome, self._group.error_log.retries(what) as on_error:
                backoff.on_error = [on_error]
                while is_removed is None:
                    async with backoff:
                        is_removed = bool(
                            (await self._propose(request_id, txn, size_bytes, what))[1]
                        )
            if is_removed:
                on_removed()
            return is_removed

        removal = self._spawn_quietly(propose_until_known())
        self._removals.add(removal)
        removal.add_done_callback(self._removals.discard)
        await asyncio.wait([removal], timeout=self._group.timeout_s + BACKOFF_MAX_S)
        if not removal.done() or removal.cancelled():
            raise OutcomeUnknown(f"{what}: the cluster has not answered")
        return removal.result()

    def _new_request_id(self) -> str:
        return self._group.rng.randbytes(15).hex()

    async def _propose(
        self, request_id: str, command: commands.Command, size_bytes: int, what: str
    ) -> Any:
        """Return the result of a command that takes effect once, or raise its failure."""
        *_, result = await self._group.once.propose(DEAD, command, size_bytes, None, request_id)
        return raise_for(result, what)

    async def _run(self) -> None:
        retry_at = 0.0
        try:
            while self._waiting or self._refused:
                await asyncio.sleep(PAUSE_S if self.is_busy() else BACKOFF_MAX_S)
                if not self._refused or self._now() >= retry_at:
                    self._waiting |= self._refused
                    retry_at = self._now() + REFUSED_PAUSE_S
                if self._waiting and self._may_write:
                    await self._store(self._next_batch())
        finally:
            self._is_running = False

    def _next_batch(self) -> list[LetterRow]:
        size_bytes = 0
        for row in list(islice(self._waiting.values(), BATCH_LETTERS)):
            self._batch[row.key] = self._waiting.pop(row.key)
            if (size_bytes := size_bytes + row.size_bytes) >= BATCH_BYTES:
                break
        return list(self._batch.values())

    async def _store(self, rows: list[LetterRow]) -> None:
        """Store letters of the batch. After a refusal, halve them to find those that caused it."""
        try:
            await self._write_until_answered(rows)
        except QuorateError as error:
            if half := len(rows) // 2:
                await self._store(rows[:half])
                await self._store(rows[half:])
            else:
                self._refused[rows[0].key] = self._batch.pop(rows[0].key)
                self._group.error_log.failed(REFUSED, error, is_pending=lambda: bool(self._refused))
            return
        self.stored_total += len(rows)
        for row in rows:
            del self._batch[row.key]
            self._refused.pop(row.key, None)
            row.on_stored()

    async def _write_until_answered(self, rows: list[LetterRow]) -> None:
        # A repeat must not bring back a letter that was retried or discarded meanwhile.
        request_id = self._new_request_id()
        error_log = self._group.error_log
        on_error = [partial(error_log.failed, STORING)]
        backoff = Backoff(PAUSE_S, max_s=BACKOFF_MAX_S, on_error=on_error)
        try:
            while True:  # until the host stops
                async with backoff:
                    return await self._write(rows, request_id)
        finally:
            error_log.succeeded(STORING)

    async def _write(self, rows: list[LetterRow], request_id: str) -> None:
        writes: list[commands.Command] = []
        uploads: list[bytes] = []
        for key, message, kind, _ in rows:
            body = message.body
            if len(body) > BATCH_BYTES:
                uploads.append(body := await self._group.large.upload(body))
            value = codec.dumps([0, message._replace(body=body).encode()])
            writes += [
                list_as_dead(message, key, kind),
                commands.put(key, value, ns=AGENT_MESSAGES),
            ]
        command = commands.with_uploads(uploads, commands.txn([], writes))
        await self._propose(request_id, command, sum(row.size_bytes for row in rows), STORING)
