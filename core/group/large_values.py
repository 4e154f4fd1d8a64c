"""Uploads and loads values of more than 1 MiB, on a member or a client.

A value travels as ordinary commands of one chunk each. A process has only a few chunks in flight,
so heartbeats and unrelated writes pass between them. `core/machine/large_values.py` has the chunks.
"""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from hashlib import sha256
from typing import Final, Protocol

from quorate.core.calls.retry import Backoff, Retry
from quorate.core.errors import (
    LimitExceeded,
    NotCommitted,
    OutcomeUnknown,
    Overloaded,
    SessionExpired,
    Stopped,
    Timeout,
    Unavailable,
    Unreadable,
    UsageError,
)
from quorate.core.group.idempotency import IdempotentProposer, ProposalTransport
from quorate.core.group.namespaces import is_reserved
from quorate.core.machine import commands, limits, ops, results
from quorate.core.machine.commands import Command
from quorate.core.machine.large_values import chunk_keys, is_reference, reference_to, size_of
from quorate.core.machine.machine import Machine
from quorate.core.machine.records import KvRecord
from quorate.core.system.clock import Clock, countdown
from quorate.core.system.tasks import start_task
from quorate.core.telemetry.error_logging import PersistentErrors
from quorate.core.values import codec

INLINE_BYTES_MAX = limits.VALUE_BYTES_MAX
"""A larger value is stored in chunks."""
CHUNK_BYTES = 256 * 1024
CHUNKS_IN_FLIGHT: Final = 4
CHUNK_OVERHEAD_BYTES: Final = 32
READ_BYTES_MAX = 128 * 1024 * 1024
"""The size of the values in a page of records, or in a `get_many`."""
AGAIN_S: Final = 0.05
WATCH_AGAIN_S: Final = 0.5
TOO_LATE: Final = "a large value was not uploaded before the deadline. Nothing was changed"
ALL_KEYS: Final = "\0all"
"""Stands for the keys of a write by prefix."""
THIS_ITERATION: Final = "\0now"
"""A key of every write that begins in the same iteration of the event loop as a large one."""

OrderKey = tuple[object, str]
"""A flow, such as a namespace or a queue, and a key in it."""
Left = Callable[[], float]
"""Returns the seconds that the next request may take."""


class Collected(Unreadable):
    """A large value was overwritten or deleted, and its chunks have been deleted since."""


class UploadTransport(ProposalTransport, Protocol):
    """The part of a group transport that this module uses."""

    clock: Clock
    error_log: PersistentErrors

    @property
    def once(self) -> IdempotentProposer: ...
    def new_id(self) -> int: ...
    def read[*Ts, T](
        self, level: str, timeout: float | None, query: Callable[[Machine, *Ts], T], *args: *Ts
    ) -> Awaitable[T]: ...


def is_large(encoded: object) -> bool:
    """Return whether an encoded value must be stored in chunks."""
    return isinstance(encoded, bytes) and len(encoded) > INLINE_BYTES_MAX


def _stored_bytes(value: bytes) -> int:
    """Like `size_of`, but with the marks, which the size in a reference omits."""
    full_chunks = len(chunk_keys(value)) - 1 if is_reference(value) else 0
    return max(size_of(value), full_chunks * CHUNK_BYTES)


def fitting(rows: Sequence[KvRecord]) -> Sequence[KvRecord]:
    """Return the first rows whose values fit in a page, and at least one."""
    size_bytes = 0
    for at, row in enumerate(rows):
        size_bytes += _stored_bytes(row.value)
        if at and size_bytes > READ_BYTES_MAX:
            return rows[:at]
    return rows


def all_fitting(rows: Sequence[KvRecord]) -> Sequence[KvRecord]:
    """Return the rows. Raises `LimitExceeded` if their values do not fit in one read."""
    if len(fitting(rows)) < len(rows):
        raise LimitExceeded(
            f"the values of these {len(rows)} keys exceed {READ_BYTES_MAX} bytes: "
            "read fewer keys at a time"
        )
    return rows


def unreadable(why: str, reference: bytes) -> bytes:
    """Return bytes that decode to an `Unreadable`, in place of a value that was not loaded."""
    return codec.recode(Unreadable(why, reference))


def _as_rows(row: KvRecord | None) -> Sequence[KvRecord]:
    return () if row is None else (row,)


def _check_size(encoded: bytes) -> None:
    if len(encoded) > limits.LARGE_VALUE_BYTES_MAX:
        raise LimitExceeded(
            f"the value has {len(encoded)} bytes, {limits.LARGE_VALUE_BYTES_MAX} at most: make it "
            "smaller"
        )


def _chunks(encoded: bytes) -> Iterator[bytes]:
    return (encoded[at : at + CHUNK_BYTES] for at in range(0, len(encoded), CHUNK_BYTES))


@asynccontextmanager
async def _slot(
    slots: asyncio.Semaphore, seconds: float | None, late: Unavailable
) -> AsyncGenerator[None]:
    try:
        async with asyncio.timeout(seconds):
            await slots.acquire()
    except TimeoutError:
        raise late from None
    try:
        yield
    finally:
        slots.release()


class LargeValueTransfer:
    """The large values of one process.

    A `timeout` covers a whole call. With None, each chunk has the default timeout instead, because
    that default is meant for a single command.
    """

    def __init__(self, transport: UploadTransport) -> None:
        self._transport = transport
        self._in_flight = asyncio.Semaphore(CHUNKS_IN_FLIGHT)
        self._loading = asyncio.Semaphore(CHUNKS_IN_FLIGHT)
        """Without it, a burst of readers would all hold most of their values at once."""
        self.order = dict[OrderKey, set[asyncio.Future[None]]]()
        """By flow and key, the large writes after which its last write is submitted."""

    def countdown(self, timeout: float | None) -> Left:
        """Start the `timeout` of a call."""
        seconds = self._transport.seconds(timeout)
        return (lambda: seconds) if timeout is None else countdown(self._transport.clock, seconds)

    # --- writing ----------------------------------------------------------------------------------

    @asynccontextmanager
    async def in_order(
        self, flow: object, keys: Iterable[object], timeout: float | None, is_large: bool
    ) -> AsyncGenerator[Left]:
        """Keep the place of a write while the block uploads its values, if it has any.

        The block ends once the earlier writes of these keys are submitted, and the caller must
        then submit its own at once. The tasks of a `gather` share no identity, but begin in one
        iteration of the event loop, so those of one `flow` keep their order whatever their keys.

        Raises `Timeout`. Without a `timeout`, those of the earlier uploads limit the wait.
        """
        order, left, together = self.order, self.countdown(timeout), (flow, THIS_ITERATION)
        loop = asyncio.get_running_loop()
        names = [(flow, str(key)) for key in keys]  # the keys have not been validated yet
        if (flow, ALL_KEYS) in names:
            names += [name for name in order if name[0] == flow]
        if is_large:
            loop.call_soon(order.pop, together, None)
        if is_large or together in order:
            names.append(together)
        earlier = [order[name] for name in (*names, (flow, ALL_KEYS)) if name in order]
        # A small write waits only for large ones, and not for its predecessor, so any number of
        # them leave in one iteration. asyncio wakes them in the order in which they began to wait.
        ahead = {write for writes in earlier for write in writes if not write.done()}
        submitted = loop.create_future()
        if earlier and not ahead:  # the earlier writes are just being woken
            ahead = earlier[0]
        if place := ahead | {submitted} if is_large else set(ahead):
            order.update(dict.fromkeys(names, place))
            start_task(loop, self._leave(names, place))
        try:
            yield left
            if ahead and (await asyncio.wait(ahead, timeout=timeout and left()))[1]:
                raise Timeout(TOO_LATE)
        finally:
            submitted.set_result(None)

    async def _leave(self, names: list[OrderKey], place: set[asyncio.Future[None]]) -> None:
        """Free the keys of a write, even of a cancelled one, only after the writes before it."""
        await asyncio.wait(place)
        for name in names:
            if self.order.get(name) is place:
                del self.order[name]

    async def store(
        self,
        flow: object,
        keys: Iterable[object],
        values: Sequence[bytes],
        inline_bytes_max: int,
        timeout: float | None = None,
        retry: Retry | int | None = None,
    ) -> tuple[Sequence[bytes], float | None]:
        """Upload the values that exceed a size, `in_order`.

        Returns each value or its reference, and what is left of `timeout`.
        """
        is_large = max(map(len, values), default=0) > inline_bytes_max
        if not (is_large or self.order):
            return values, timeout
        async with self.in_order(flow, keys, timeout, is_large) as left:
            stored = [
                await self.upload(value, timeout and left(), retry)
                if len(value) > inline_bytes_max
                else value
                for value in values
            ]
        return stored, timeout and left()

    async def upload(
        self,
        encoded: bytes,
        timeout: float | None = None,
        retry: Retry | int | None = None,
        compared: bytes | None = None,
    ) -> bytes:
        """Upload a value, and return the reference to write with `commands.with_uploads`.

        The reference has the size and the hash of `compared`, or else those of the value.

        Raises:
            LimitExceeded: The value has more than 32 MiB.
            NotCommitted: The upload failed.
        """
        _check_size(encoded)
        transport, left = self._transport, self.countdown(timeout)
        upload = transport.new_id().to_bytes(8) + transport.new_id().to_bytes(8)
        count = -(-len(encoded) // CHUNK_BYTES)
        content = await _content(compared or encoded)
        unsent = enumerate(_chunks(encoded))

        async def send_all() -> None:
            while True:
                async with _slot(self._in_flight, left(), NotCommitted(TOO_LATE)):
                    if (following := next(unsent, None)) is None:
                        return
                    send = partial(self._send, commands.put_chunk(upload, count, *following))
                    await transport.once.again(send, timeout=left(), retry=retry)

        senders = [asyncio.ensure_future(send_all()) for _ in range(CHUNKS_IN_FLIGHT)]
        try:
            await asyncio.gather(*senders)
        finally:
            for sender in senders:
                sender.cancel()
        return reference_to(upload, count, *content)

    async def _send(self, command: Command, seconds: float) -> None:
        """Send one chunk. It can be repeated, and no reader sees it, so no outcome is unknown."""
        left = self.countdown(seconds)
        size_bytes = len(command[-1]) + CHUNK_OVERHEAD_BYTES
        unanswered = OutcomeUnknown, SessionExpired
        try:
            while True:
                async with Backoff(AGAIN_S, on=unanswered, gives_up=lambda _: left() <= AGAIN_S):
                    _, _, answer = await self._transport.propose(command, size_bytes, left())
                    results.raise_for(answer, "the upload of a large value")
                    return
        except unanswered as error:
            raise NotCommitted(TOO_LATE) from error

    async def prepare(
        self,
        ns: str,
        command: Command,
        size_bytes: int,
        timeout: float | None,
        retry: Retry | int | None,
    ) -> tuple[Command, int, float | None]:
        """Replace the large values and operands of a write of keys by references, `in_order`.

        Returns the command to submit at once, its size, and what is left of `timeout`.
        """
        # quorate reads its own rows directly, so they are never stored in chunks.
        is_large = size_bytes > INLINE_BYTES_MAX and not is_reserved(ns)
        if not (is_large or self.order):
            return command, size_bytes, timeout
        references = list[bytes]()

        async def check(encoded: bytes) -> bytes:
            _check_size(encoded)
            return b""

        async def upload(encoded: bytes) -> bytes:
            compared = codec.without_details(encoded, keeps_zones=True)
            references.append(await self.upload(encoded, timeout and left(), retry, compared))
            return references[-1]

        async with self.in_order(ns, _keys_of(command), timeout, is_large) as left:
            if is_large:
                command = await _with_short_operands(command)
                commands.validate(await _with_values(command, check))  # before anything is uploaded
                command = commands.with_uploads(references, await _with_values(command, upload))
                size_bytes = len(codec.dumps(command))
        return command, size_bytes, timeout and left()

    # --- reading ----------------------------------------------------------------------------------

    async def load(self, data: bytes, timeout: float | None = None) -> bytes:
        """Return the value that `data` refers to, or `data` itself if it is not a reference.

        Raises:
            Collected: The value is no longer stored. Read its owner again.
            Unavailable: The cluster did not answer in time.
        """
        return (await self._load_all([data], timeout))[0] if is_reference(data) else data

    async def _load_all(self, values: list[bytes], timeout: float | None) -> list[bytes]:
        left, late = self.countdown(timeout), Overloaded("other large values are being loaded")
        async with _slot(self._loading, timeout, late):
            return [await self._load(data, left) if is_reference(data) else data for data in values]

    async def _load(self, data: bytes, left: Left) -> bytes:
        read, chunks = self._transport.read, list[bytes]()
        for key in chunk_keys(data):
            chunk = await read("local", left(), Machine.large_chunk, key)
            if chunk is None:  # this host may be behind the one that gave the reference
                chunk = await read("linearizable", left(), Machine.large_chunk, key)
            if chunk is None:
                raise Collected(
                    "this large value was overwritten or deleted, and is no longer stored: read "
                    "the key again",
                    data,
                )
            chunks.append(chunk)
            await asyncio.sleep(0)
        return b"".join(chunks)

    async def show(self, data: bytes, timeout: float | None = None) -> bytes:
        """Like `load`, but a value that is gone becomes an encoded `Unreadable`."""
        try:
            return await self.load(data, timeout)
        except Collected as error:
            return unreadable(str(error), data)

    async def show_when_available(self, data: bytes) -> bytes:
        """Like `show`, for a watch, which waits for as long as the cluster is unavailable."""
        with self._transport.error_log.retries("loading a large value for a watch") as failed:
            while True:
                async with Backoff(WATCH_AGAIN_S, unless=Stopped, on_error=[failed]):
                    return await self.show(data)

    async def current[T, *Ts](
        self,
        found: T,
        rows_of: Callable[[T], Sequence[KvRecord]],
        timeout: float | None,
        query: Callable[[Machine, *Ts], T],
        *args: *Ts,
    ) -> tuple[T, Sequence[KvRecord]]:
        """Load the large values in `found`, the result of `query`. Read again if one is gone.

        Returns the last result, and its rows with their values. If the same rows are read twice,
        their chunks are damaged, and they keep their references, which cannot be decoded.
        """
        left, rows = self.countdown(timeout), rows_of(found)
        while any(is_reference(row.value) for row in rows):
            try:
                values = await self._load_all([row.value for row in rows], timeout and left())
                return found, [
                    row._replace(value=new) for row, new in zip(rows, values, strict=True)
                ]
            except Collected:
                found = await self._transport.read("linearizable", left(), query, *args)
            before, rows = rows, rows_of(found)
            if rows == before:
                break
        return found, rows

    async def current_row(self, row: KvRecord, ns: str, timeout: float | None) -> KvRecord | None:
        """Like `current`, for one key. Returns None if the key has been deleted."""
        _, rows = await self.current(row, _as_rows, timeout, Machine.kv_get, row.key, ns)
        return rows[0] if rows else None


def _keys_of(command: Command) -> list[str]:
    """Return the keys that a command writes, reads or compares."""
    if command[0] != ops.TXN:
        return [ALL_KEYS if command[0] in (ops.DELETE_PREFIX, ops.RANGE) else command[2]]
    compared = [ALL_KEYS if one[2] == "count" else one[1] for one in command[1]]
    return compared + [key for step in (*command[2], *command[3]) for key in _keys_of(step)]


async def _operand(operator: str, encoded: bytes) -> bytes:
    """Return a reference without an upload, which equals the references to the same value."""
    if operator not in ("=", "!="):
        raise UsageError("a value of more than 1 MiB can only be compared with == or !=")
    _check_size(encoded)
    return reference_to(b"", 0, *await _content(codec.without_details(encoded, keeps_zones=True)))


async def _content(encoded: bytes) -> tuple[int, bytes]:
    """Return the size and the hash by which the group compares a large value."""
    digest = sha256()
    for chunk in _chunks(encoded):
        digest.update(chunk)
        await asyncio.sleep(0)
    return len(encoded), digest.digest()


async def _with_short_operands(command: Command) -> Command:
    async def short(one: Command) -> Command:
        return (*one[:-1], await _operand(*one[-2:])) if is_large(one[-1]) else one

    if command[0] == ops.TXN:
        return commands.txn([await short(one) for one in command[1]], *command[2:])
    return await short(command) if command[0] == ops.COMPARE_AND_SET else command


async def _with_values(command: Command, new: Callable[[bytes], Awaitable[bytes]]) -> Command:
    """Return the command with `new(encoded)` in place of each large value."""
    if command[0] == ops.TXN:
        then = [await _with_values(one, new) for one in command[2]]
        return commands.txn(command[1], then, [await _with_values(one, new) for one in command[3]])
    if command[0] in (ops.PUT, ops.COMPARE_AND_SET) and is_large(command[3]):
        return (*command[:3], await new(command[3]), *command[4:])
    return command
