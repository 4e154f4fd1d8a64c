"""Operations on agents that record what they did in one strong key, their *book*.

The workloads `messages` and `runs` start such agents on demand, move them, and read their books.
"""

import asyncio
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any

from quorate.chaos.workloads.workload import CALL_S
from quorate.core.calls.retry import Retry
from quorate.core.machine.timestamped_records import read_stamped
from quorate.core.values import codec
from quorate.hosts.agents.state.keys import NAMESPACE, Keys, scope_of

if TYPE_CHECKING:
    from quorate.chaos.workloads.client import Client

BOOK = "book"
"""The key of an agent's book."""
RETRY = Retry(20, delay=0.05, delay_max=0.5)
READERS = 8
"""More concurrent reads would exceed the smallest limits that the simulator draws."""


async def start_missing(
    client: Client, kind: str, names: Iterable[str], timeout_s: float = CALL_S
) -> None:
    """Start those of the agents that the client's host does not know."""
    agents = client.host.agents
    for name in names:
        if agents.look(name) is None:
            await agents.start(kind, name, on_conflict="use_existing", timeout=timeout_s)


async def move(client: Client, name: str) -> None:
    """Move an agent to a random host."""
    to = client.rng.choice(client.peers)
    async with client.op("move", name, to) as op:
        place = await client.host.agents.move(name, to, timeout=CALL_S)
        op.ok([place.host, place.epoch])


def committed_books(client: Client, names: Iterable[str]) -> dict[str, Any]:
    """Return the books in the host's copy of the Raft group's state, as of one moment."""
    state = client.host.runtime.group.machine
    books: dict[str, Any] = {}
    for record in filter(None, map(state.agent, names)):
        keys = Keys(record.name, scope_of(record.name, record.life, kept=False))
        row = state.kv_get(keys.full(BOOK), NAMESPACE)
        data = None if row is None else read_stamped(row.value)[1]
        if data is not None:
            books[record.name] = codec.decode_value(data)
    return books


async def read_books(client: Client, names: Sequence[str]) -> dict[str, Any]:
    """Ask the agents that exist for their books, and return those that have one."""
    agents, books = client.host.agents, dict[str, Any]()

    async def read(some: Sequence[str]) -> None:
        for name in filter(agents.look, some):
            agent: Any = agents.get(name)
            books[name] = await agent.options(timeout=4 * CALL_S, retry=RETRY).read()

    await asyncio.gather(*(read(names[first::READERS]) for first in range(READERS)))
    return {name: book for name, book in books.items() if book}
