"""The rows of one run, read from and written to the group while its agent is on this host.

A row is written under the epoch of the agent's binding, so of two hosts that work on one run only
one succeeds. `keep` returns when the row is committed.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Final

from quorate.core.errors import (
    Fenced,
    LimitExceeded,
    QuorateError,
    Stopped,
    StorageFull,
    UsageError,
)
from quorate.core.machine import commands, results
from quorate.core.machine.large_values import size_of
from quorate.core.machine.write_batch import OPEN_RUNS
from quorate.core.values import codec
from quorate.hosts.runs.rows import (
    ATTEMPT,
    BEGUN,
    FAILED,
    FOREVER_MS,
    PROGRESS,
    RUNS,
    STEP_WARNING,
    STEPS,
    UNDO,
    UNDONE,
    RunRow,
    StepRow,
    kind_of,
    open_key,
    read_run,
    read_step,
    stamped,
    step_key,
)
from quorate.hosts.user_code.value_validation import VALUE_BYTES_MAX, loaded

if TYPE_CHECKING:
    from quorate.core.group.agent_commands import Bindings
    from quorate.core.machine.records import KvRecord
    from quorate.hosts.agents.activation.activation import Activation

KEEP_TRY_S: Final = 5.0
AGAIN_S: Final = 0.1
LARGE_BYTES_MAX: Final = 1 << 30
"""The total size of a run's large step results, until `continue_as_new`."""
Writes = list[list[Any]]


class Journal:
    """The journal of one run, while its agent is on this host."""

    def __init__(self, bindings: Bindings, activation: Activation, id_: str) -> None:
        self._bindings = bindings
        self._activation = activation
        self._group = activation.group
        self._machine = self._group.machine
        self._time = self._group.time
        self.id = id_
        self._recording = f"recording the runs of agent {activation.name!r}"
        self.steps: dict[str, StepRow] = {}
        self.failures: dict[str, tuple[int, int]] = {}
        """Unfinished step -> (the number of failed attempts, when the next one is due)."""
        self.failed_rows: dict[str, StepRow] = {}
        """The `~failed` rows that were loaded, by step."""
        self._large: dict[str, int] | None = None
        """The sizes of the large results, by step. They are counted when the first one is new."""
        self._number = 0
        record = self._machine.kv_get(id_, RUNS)
        assert record is not None, "a run is kept for longer than it is open"
        self._first_record = record
        self._decoded: tuple[int, RunRow] = record.mod_revision, read_run(record.value)
        """The revision and the row of the run, as last read."""
        self._generation = self.run.generation
        self.owner = self._decoded[1].owner(id_)
        self._loaded: list[int] = []
        for row in self._machine.kv_rows(f"{id_}*", STEPS):
            self._loaded.append(row.mod_revision)
            name = row.key[len(id_) + 1 :]
            step = read_step(row.value)
            if step is not None and name.startswith(FAILED):
                count, due_ms = codec.decode_value(step.value)
                self.failures[name.removeprefix(FAILED)] = count, due_ms
                self.failed_rows[name.removeprefix(FAILED)] = step
            elif step is not None:
                self.steps[name] = step
                self._number = max(self._number, step.number)
        self.seen: dict[int, int] = {}
        """The latest `StepRow.seen` of each key."""
        for _, seen in sorted((row.number, row.seen) for row in self.steps.values() if row.seen):
            self.seen |= seen
        self.announced_code = b""
        """The value of a `~begun` row from the run's start, if no other code can have worked."""
        begun = self.steps.get(BEGUN)
        if begun and begun.place == activation.epoch and len(self._loaded) == 1:
            self.announced_code = self.steps.pop(BEGUN).value

    @property
    def run(self) -> RunRow:
        """The run's current row. A deleted run had ended, so it counts as cancelled."""
        if (record := self._record()) is None:
            return read_run(self._first_record.value)._replace(status="cancelled")
        if record.mod_revision != self._decoded[0]:  # every step reads it several times
            self._decoded = record.mod_revision, read_run(record.value)
        return self._decoded[1]

    @property
    def is_deleted(self) -> bool:
        """Whether the run was deleted before this host released it. Its ID may be in use again."""
        return self._record() is None

    def _record(self) -> KvRecord | None:
        record = self._machine.kv_get(self.id, RUNS)
        is_same = record and record.create_revision == self._first_record.create_revision
        return record if is_same else None

    def is_of_earlier_incarnation(self) -> bool:
        """Return whether a dead agent of this name, whose state is gone, did steps of the run."""
        activation = self._activation
        row = self._machine.kv_get(open_key(activation.name, self.id), OPEN_RUNS)
        if row is None or row.create_revision > activation.life or activation.cls.cls.keep_state:
            return False
        steps = self._machine.kv_rows(f"{self.id}*", STEPS)
        old = (
            step.key[len(self.id) + 1 :] for step in steps if step.mod_revision < activation.life
        )
        return any(
            kind_of(name) in ("step", "sleep", "receive") and self.steps[name].until_ms < FOREVER_MS
            for name in old
            if name in self.steps
        )

    def is_current(self) -> bool:
        """Whether the group still has exactly the rows that were loaded."""
        rows = self._machine.kv_rows(f"{self.id}*", STEPS)
        return [row.mod_revision for row in rows] == self._loaded

    def was_woken(self) -> bool:
        """Return whether the run was woken since its row was last written."""
        listed = self._machine.kv_get(open_key(self._activation.name, self.id), OPEN_RUNS)
        run = self._machine.kv_get(self.id, RUNS)
        return listed is not None and run is not None and listed.mod_revision > run.mod_revision

    def request_id(self, name: str) -> str:
        """Return the idempotency key of a step or its undo. An undone step gets a new one."""
        undone = self.steps.get(UNDONE + name.removeprefix(UNDO))
        if undone is None and not self._generation:
            return f"{self.id}/{name}"
        times = 0 if undone is None else codec.decode_value(undone.value)
        attempt = f"~{self._generation}.{times}/" if self._generation or times else ""
        return f"{self.id}/{attempt}{name}"

    def now_ms(self) -> int:
        return self._time.now_ms()

    def load(self, data: bytes) -> bytes:
        """Return a value of a row, or the large value that it refers to."""
        return loaded(self._machine, data)

    # --- writing ----------------------------------------------------------------------------------

    def next_number(self) -> int:
        self._number += 1
        return self._number

    def plain_row(self, value: bytes = b"", before: str = "") -> StepRow:
        """Return a row of bookkeeping, which no body asks for."""
        version = self._activation.cls.cls.version
        return StepRow(self.next_number(), self.now_ms(), version, before, value)

    def reload_step(self, name: str) -> StepRow | None:
        """Reload a step from the Raft group, because a turn of the agent may have written it."""
        record = self._machine.kv_get(step_key(self.id, name), STEPS)
        step = None if record is None else read_step(record.value)
        if step is not None:
            self.steps[name] = step
        return step

    async def keep_step(self, name: str, step: StepRow, *, may_give_up: bool = False) -> None:
        """Commit the row of a step. Raises like `keep`.

        With `may_give_up` or a large value, a cancellation ends the wait for disk space with
        `StorageFull`.
        """

        def writes(reference: bytes) -> Writes:
            stored = step._replace(value=reference) if reference else step
            row = [STEPS, step_key(self.id, name), stored.encode(), 0]
            return [row, *([STEPS, step_key(self.id, old), None, 0] for old in outdated)]

        outdated = self.outdated_by(name, step)
        large = step.value if len(step.value) > VALUE_BYTES_MAX else b""
        reference = await self._commit(writes, large, may_give_up)
        self.steps[name] = step._replace(value=reference) if large else step
        self.on_kept(name, step)

    def on_kept(self, name: str, step: StepRow) -> None:
        """Note what a committed step has seen, and drop the rows that its commit has deleted."""
        self.seen |= step.seen or {}
        for old in self.outdated_by(name, step):
            self.steps.pop(old, None)
        self.failures.pop(name, None)

    def outdated_by(self, name: str, step: StepRow) -> list[str]:
        """Return the names of the rows that the commit of a step's row deletes."""
        of_attempts = (PROGRESS + name, STEP_WARNING + name) if step.value else ()
        names = [old for old in (*of_attempts, ATTEMPT + name) if old in self.steps]
        return [FAILED + name, *names] if name in self.failures else names

    def admit_large(self, name: str, size_bytes: int) -> None:
        """Count a step's large result towards the run's limit. Raises `LimitExceeded`."""
        if self._large is None:
            sizes = ((step, size_of(row.value)) for step, row in self.steps.items())
            self._large = {step: size for step, size in sizes if size > VALUE_BYTES_MAX}
        self._large.pop(name, None)
        if sum(self._large.values()) + size_bytes > LARGE_BYTES_MAX:
            raise LimitExceeded(
                f"step {name!r}: the large results of run {self.id!r} would exceed "
                f"{LARGE_BYTES_MAX} bytes: call quorate.continue_as_new() before that"
            )
        self._large[name] = size_bytes

    async def keep_large(self, value: bytes, writes: Callable[[bytes], Writes]) -> bytes:
        """Upload a value, commit `writes(reference)`, and return the reference. See `keep`."""
        return await self._commit(writes, value)

    async def keep_failures(self, name: str, count: int, wait_s: float, row: StepRow) -> None:
        """Record a step's failed attempts and its backoff in `row`. Raises like `keep`."""
        now_ms = self.now_ms()
        self.failures[name] = count, now_ms + int(wait_s * 1000)
        row = row._replace(at_ms=now_ms, value=codec.encode_value(list(self.failures[name])))
        await self.keep(STEPS, step_key(self.id, FAILED + name), row.encode())

    async def erase_step(self, name: str) -> None:
        """Delete the row of a step. Raises like `keep`."""
        await self.keep(STEPS, step_key(self.id, name), None)
        self.steps.pop(name, None)

    async def forget_step(self, name: str) -> None:
        """Make room for a finished step to be done again, under a new idempotency key."""
        mark = self.steps.get(UNDONE + name) or self.plain_row(codec.encode_value(0))
        times = codec.encode_value(codec.decode_value(mark.value) + 1)
        await self.keep_step(UNDONE + name, mark._replace(value=times))
        await self.erase_step(name)

    async def keep(self, namespace: str, key: str, data: bytes | None) -> None:
        """Write a row, and retry until it is committed.

        Raises:
            Fenced: The agent has left this host.
        """
        await self._commit(lambda _: [[namespace, key, data, 0]])

    async def _commit(
        self, writes: Callable[[bytes], Writes], large: bytes = b"", may_give_up: bool = False
    ) -> bytes:
        activation = self._activation
        error_log = self._group.error_log
        reference = b""
        retries = self._decoded[1].retries
        while activation.alive:
            epoch = activation.epoch
            rows = None
            try:
                if large and not reference:
                    reference = await self._group.large.upload(large)
                rows = writes(reference)
                uploads = [reference] if large else ()
                await self._bindings.commit(
                    activation.name, epoch, rows, timeout=KEEP_TRY_S, uploads=uploads
                )
                error_log.succeeded(self._recording)
                return reference
            except Fenced:
                if activation.epoch == epoch:  # otherwise this host has kept the agent
                    raise
            except Stopped, UsageError:
                raise
            except QuorateError as error:
                error_log.failed(self._recording, error, is_pending=lambda: activation.alive)
                await asyncio.sleep(AGAIN_S)
                if isinstance(error, StorageFull) and (large or may_give_up) and self.run.cancelled:
                    raise
                if error.outcome == "not_applied":  # the upload may have been collected
                    reference = b""
                elif rows and rows[0][0] == RUNS and await self._has_ended(retries):
                    return reference
        raise Fenced(f"agent {activation.name!r} left this host")

    async def _has_ended(self, retries: int) -> bool:
        """Return whether a write with an unknown outcome has ended the run. Raises `Fenced`.

        Any other write can be repeated, but that one would undo a later `retry()` or `delete()`.
        """
        # After a later command of this host, the write has been applied here or never will be.
        while not await self.transact([], [], 0):
            pass
        return self.run.is_over or self.run.retries != retries

    async def transact(
        self,
        compares: Sequence[commands.Command],
        writes: Sequence[commands.Command],
        size_bytes: int,
    ) -> bool:
        """Try a transaction once. After False, read the rows again before the next attempt.

        Raises:
            Fenced: The agent has left this host.
        """
        if not self._activation.holds:
            await self._activation.wait_holds()
            return False
        error_log = self._group.error_log
        try:
            command = commands.txn(compares, writes)
            size_bytes += 500 * len(writes)
            _, _, answer = await self._group.propose(command, size_bytes, KEEP_TRY_S)
            error_log.succeeded(self._recording)
            return bool(results.raise_for(answer, f"run {self.id!r}")[1])
        except Stopped, UsageError:
            raise
        except QuorateError as error:
            error_log.failed(self._recording, error, is_pending=lambda: self._activation.alive)
        await asyncio.sleep(AGAIN_S)
        return False

    async def replace_run(self, run: RunRow) -> bool:
        """Replace the run's row unless it changes meanwhile, as `cancel()` does. See `transact`."""
        record = self._machine.kv_get(self.id, RUNS)
        data = stamped(run.encode())
        same = commands.compare(self.id, "version", "=", record.version if record else -1, ns=RUNS)
        return await self.transact([same], [commands.put(self.id, data, ns=RUNS)], len(data))
