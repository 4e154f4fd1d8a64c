"""The workload of the consistency level scenario.

Each method calls the public API once, without retries, so that the scenario sees every error.
"""

import json
from typing import Any, ClassVar

from quorate.chaos.workloads.client import Client
from quorate.chaos.workloads.workload import Workload
from quorate.consistency.guarantees.levels import bounded
from quorate.consistency.store.receipts import Receipt

STORE, KEY, COUNTER = "carts", "ann", "likes"
BOUND_MS = 500
RECEIPT_FIELDS = ("achieved", "version", "term", "index", "replicas", "durable", "epoch")
Answer = dict[str, Any]


class LevelWorkload(Workload):
    """One key and one CRDT counter in a store, and one session per host."""

    name: ClassVar[str] = "levels"

    async def open(self, client: Client) -> None:
        """Open the store and the session. Call this first, on every host."""
        self._store = client.host.store(STORE, resolver="lww", consistency="eventual")
        self._likes = self._store.pn_counter(COUNTER)
        self._session = client.host.session()
        await self._session.ready()

    async def write(self, client: Client, level: Any, value: Any, within_s: float) -> Answer:
        """Write the key at `level`. The level `crdt` increments the counter instead."""
        if level == "crdt":
            return _fields(await self._likes.increment(value, timeout=within_s))
        session = self._session if level == "session" else None
        return _fields(
            await self._store.put(KEY, value, consistency=level, session=session, timeout=within_s)
        )

    async def read(self, client: Client, level: Any, within_s: float, token: str = "") -> Answer:
        """Read the key at `level`. The level `crdt` reads the counter locally instead.

        A `token` selects another host's session.
        """
        if level == "crdt":
            read = self._likes.value(timeout=within_s)
        elif level == "session":
            session = client.host.session(bytes.fromhex(token)) if token else self._session
            read = self._store.get(KEY, level=level, session=session, timeout=within_s)
        elif level == "bounded":
            # "pause" demands the bound for all members, not only for the reachable ones.
            bound = bounded(ms=BOUND_MS)
            read = self._store.get(KEY, level=bound, on_partition="pause", timeout=within_s)
        else:
            read = self._store.get(KEY, level=level, on_partition="continue", timeout=within_s)
        return {"value": await read}

    async def token(self, client: Client) -> Answer:
        return {"token": self._session.token.hex()}

    async def promote(self, client: Client, within_s: float) -> Answer:
        return _fields(await self._store.promote(KEY, timeout=within_s))

    async def detect(self, client: Client, unreachable: list[str]) -> Answer:
        """Wait until exactly these hosts are unreachable.

        The answer includes the number of this host's newest report, which may date from startup.
        """
        partition = client.host.partition
        async for _ in partition.events(after=0):
            if set(partition.status().unreachable) == set(unreachable):
                break
        newest = max((report["number"] for report in partition.reports()), default=0)
        return {"state": partition.state, "report": newest}

    async def report(self, client: Client, after: int) -> Answer:
        """Wait for the first complete reconciliation report after number `after`.

        An interrupted report is skipped, because the next report continues it.
        """
        number = after + 1
        while (report := await client.host.partition.wait_report(number))["outcome"] != "complete":
            number += 1
        return {"report": json.loads(json.dumps(report, default=str))}


def _fields(receipt: Receipt) -> Answer:
    return {name: getattr(receipt, name) for name in RECEIPT_FIELDS}
