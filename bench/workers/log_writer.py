"""Writes a long log directly into a host's journal, to prepare the `restart` benchmark.

The log matches what a single-host leader would write: one committed 100-byte put per entry, all
from one session.

Run by the harness: `python -m quorate.bench.workers.log_writer '{"data", "address", "entries"}'`.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
from pathlib import Path
from typing import Any

from quorate.chaos.process.worker import serve
from quorate.core.machine import commands
from quorate.core.raft.entries import pack_batches
from quorate.core.raft.journal import Journal
from quorate.core.raft.members import Configuration, Member
from quorate.core.values import codec
from quorate.hosts.node.datadir.folder import DataFolder
from quorate.hosts.settings.config import Settings

HOST = "a"
SESSION = 7
TERM = 1
KEYS = 100_000
FLUSH_ENTRIES = 50_000


async def write(folder: Path, address: str, entries: int) -> None:
    """Write `entries` entries to the journal in `folder`."""
    loop = asyncio.get_running_loop()
    data = DataFolder(folder, HOST, Settings(), loop)
    journal = data.journal
    journal.bootstrap(Configuration.of([Member(HOST, address)]))
    journal.setCurrentTerm(TERM, HOST)
    value = codec.encode_value(os.urandom(100))
    opening = commands.encode_batch(SESSION, 0, [(1, *commands.open_session(1))])
    first = journal.last_index + 1
    journal.add(pack_batches([opening]), first, TERM)
    for n in range(1, entries):
        put = commands.put(f"bench/{n % KEYS:06d}", value)
        batch = commands.encode_batch(SESSION, n + 1, [(n + 1, *put)])
        journal.add(pack_batches([batch]), first + n, TERM)
        if n % FLUSH_ENTRIES == 0:
            await _flush(journal, loop)
    await _flush(journal, loop)
    journal.setRaftCommitIndex(journal.last_index)
    await _flush(journal, loop)
    data.close(flush=False)


async def _flush(journal: Journal, loop: asyncio.AbstractEventLoop) -> None:
    durable: asyncio.Future[None] = loop.create_future()

    def done(error: Exception | None) -> None:
        durable.set_exception(error) if error else durable.set_result(None)

    if journal.dirty and journal.flush(done):
        await durable


async def main(settings: dict[str, Any]) -> None:
    await write(Path(settings["data"]), settings["address"], settings["entries"])
    await serve({})


if __name__ == "__main__":
    asyncio.run(main(json.loads(sys.argv[1])))
