"""The workload of the failover scenario: sequential writers that run as fast as they can.

A history with two lines per write would cost more than the writes themselves. This workload reports
ranges of acknowledged writes instead, in these events:

    acks   acked: [[writer, first, last], ...], unknown: [[writer, n], ...], refused: count
    term   t, term: the first write that was acknowledged in this term
    dump   writer, items: [[n, version, id], ...], from this host's own replica
"""

import asyncio
import itertools
import time
from collections import defaultdict
from typing import TYPE_CHECKING, Any, ClassVar

from quorate.chaos.demo.write_ledger import COUNTER_MARK, Ranges
from quorate.chaos.process.worker import emit
from quorate.chaos.workloads.workload import CALL_S, Workload
from quorate.core.errors import QuorateError

if TYPE_CHECKING:
    from quorate.chaos.workloads.client import Client

REPORT_S = 0.02
REFUSED_PAUSE_S = 0.05
VALUE_BYTES = 100
COUNTER_EVERY = 16
"""One writer in this many overwrites a single key with the number of its attempt."""


def key_of(writer: str, n: int) -> str:
    """Return the key of a writer's n-th write. It is written once, so its version must stay 1."""
    return f"w/{writer}/{n:09d}"


def prefix_of(writer: str, thousand: int) -> str:
    """Return the key prefix of a writer's n-th block of a thousand writes."""
    return f"w/{writer}/{thousand:06d}"


def value_of(writer: str, n: int) -> str:
    """Return the value of a write: its unique ID, padded with dots."""
    return f"{writer}:{n}".ljust(VALUE_BYTES, ".")


class WriteWorkload(Workload):
    """Each client is a writer. It retries a rejected write, but never an unknown outcome."""

    name: ClassVar[str] = "failover"

    def __init__(self) -> None:
        self._writers = itertools.count()
        self._term = 0
        self._acked = defaultdict[str, Ranges](Ranges)
        self._unknown: list[tuple[str, int]] = []
        self._refused = 0
        self._report_due = False

    async def invoke(self, client: Client) -> None:
        if not client.here:
            mark = "" if next(self._writers) % COUNTER_EVERY else COUNTER_MARK
            client.here.update(writer=client.id + mark, n=0)
        writer, n = client.here["writer"], client.here["n"]
        if writer.endswith(COUNTER_MARK):
            key, value = f"c/{writer}", n + 1
        else:
            key, value = key_of(writer, n), value_of(writer, n)
        try:
            receipt = await client.host.kv.put(key, value, timeout=CALL_S)
        except QuorateError as error:
            if error.outcome == "not_applied":
                self._refused += 1
                await asyncio.sleep(REFUSED_PAUSE_S)
                return
            self._unknown.append((writer, n))
        else:
            self._acked[writer].add(n, n)
            if receipt.term > self._term:
                self._term = receipt.term
                emit("term", t=time.monotonic(), term=receipt.term)
        finally:
            if not self._report_due:
                self._report_due = True
                asyncio.get_running_loop().call_later(REPORT_S, self._report)
        client.here["n"] = n + 1

    def _report(self) -> None:
        acked = [[writer, *pair] for writer, ranges in self._acked.items() for pair in ranges.pairs]
        emit("acks", acked=acked, unknown=self._unknown, refused=self._refused)
        self._acked.clear()
        self._unknown, self._refused, self._report_due = [], 0, False

    async def flush(self, client: Client) -> None:
        """Report the outstanding results now."""
        self._report()

    async def dump(self, client: Client, writers: list[str]) -> dict[str, Any]:
        """Report the writers' keys in this host's own replica, and return their counters."""
        kv = client.host.kv
        counters: dict[str, tuple[int, Any]] = {}
        for writer in writers:
            if writer.endswith(COUNTER_MARK):
                if record := await kv.get_record(f"c/{writer}", level="local"):
                    counters[writer] = (record.version, record.value)
                continue
            for thousand in itertools.count():
                records = await kv.range(prefix_of(writer, thousand), limit=1000, level="local")
                if not records:
                    break
                items = [
                    [int(one.key.rpartition("/")[2]), one.version, str(one.value).rstrip(".")]
                    for one in records
                ]
                emit("dump", writer=writer, items=items)
        return {"counters": counters}
