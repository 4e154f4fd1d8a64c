"""Streams the items that a run emits, from this host's copy of the Raft group."""

from collections import deque
from collections.abc import Awaitable
from itertools import islice
from typing import Any

from quorate.core.calls.caller import Resource, take_over_read
from quorate.core.errors import QuorateError
from quorate.core.values import codec
from quorate.hosts.agents.model.durable import TakenBack
from quorate.hosts.agents.model.envelope import error_of
from quorate.hosts.runs.call_scopes import release_host
from quorate.hosts.runs.rows import PIECES, Piece, events_key, pieces_key, read_events, read_pieces
from quorate.hosts.runs.watch import RunFollower, check_suspension, is_reported
lazy from quorate.core.group.group import Group

BATCH_ROWS = 64
BATCH_BYTES = 64 << 10
"""The limits of the items that are read at once. A body records each batch with one commit."""


class RunPieces(RunFollower):
    """The async iterator of `run.pieces()`. `cursor` is the number of items read.

    If the run failed, the iterator raises its error after the last item. A body records what it
    reads, because the run may be retried, continued or replaced before a replay.
    """

    def __init__(self, group: Group, id_: str, after: int, channel: str = "") -> None:
        super().__init__(group, id_, after)
        self._resource = Resource(id_, is_own=False)
        self._batch: deque[Piece] = deque()
        self._failure: QuorateError | None = None
        self._prefix = f"{id_}*!" if channel else f"{id_}*"
        self._key, self._read = (events_key, read_events) if channel else (pieces_key, read_pieces)

    async def __anext__(self) -> Any:
        if not self._batch:
            query = f"pieces {self._prefix} {self.cursor}"
            record = take_over_read(self, query, self._next_batch_for_body)
            self.cursor, pieces = await (record or self._next_batch())
            if not pieces:
                raise StopAsyncIteration
            self._batch.extend(pieces)
        piece = self._batch.popleft()
        self.cursor += 1
        return TakenBack(piece) if isinstance(piece, int) else codec.decode_value(piece)

    def _next_batch_for_body(self) -> Awaitable[tuple[int, list[Piece]]]:
        release_host()
        return self._next_batch()

    async def _next_batch(self) -> tuple[int, list[Piece]]:
        """Wait for items, and return the cursor before them too. There are none at the end."""
        while True:
            run = await self._run()
            cursor, pieces = self._stored_batch()
            if pieces or (run.is_over and run.error is None):
                return cursor, pieces
            if run.is_over and run.error is not None:
                self._failure = error_of(run.error)
                raise self._failure
            if is_reported(run):
                await check_suspension(self._group, self._id)
            else:
                await self._wait(PIECES)

    def _stored_batch(self) -> tuple[int, list[Piece]]:
        cursor = self.cursor
        batch: list[Piece] = []
        size_bytes = 0
        start = self._key(self._id, cursor + 1)
        rows = self._group.machine.kv_rows(self._prefix, PIECES, start=start, step=1)
        for row in islice(rows, BATCH_ROWS):
            last, _, pieces = self._read(row)
            if not batch:
                cursor = max(cursor, last - len(pieces))  # earlier ones were deleted
            elif last - len(pieces) != cursor + len(batch):
                break
            batch += pieces[cursor + len(batch) - last :]
            if (size_bytes := size_bytes + len(row.value)) >= BATCH_BYTES:
                break
        return cursor, batch


def is_failure_of_run(items: RunPieces, error: QuorateError) -> bool:
    """Return whether the iterator has raised this error as that of its run, and not of its host."""
    return error is items._failure  # pyright: ignore[reportPrivateUsage]
