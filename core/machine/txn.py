"""Applies transactions atomically, at one revision.

Every check that can reject a write happens before the first write. Reads see the transaction's
earlier writes. A read beyond the size limit returns `too_large` and affects nothing else, unless
its branch has a range without a limit: the whole transaction is then refused.
"""

from collections.abc import Callable
from heapq import merge
from itertools import chain, islice
from typing import Any, Final

from quorate.core.machine import ops
from quorate.core.machine.compares import NotOrdered, compared, holds
from quorate.core.machine.expiry import TTL_LEASE
from quorate.core.machine.kv import KvSpace, stored_key
from quorate.core.machine.limits import SCAN_PAGE_RECORDS, TXN_READ_BYTES_MAX
from quorate.core.machine.results import NOT_ORDERED, TOO_LARGE, Result
from quorate.core.machine.store import KV
from quorate.core.machine.write_batch import AGENT_MESSAGES, OPEN_RUNS, WriteBatch

ROW_OVERHEAD_BYTES: Final = 64


class Transactions:
    """Runs transactions over a key-value space."""

    __slots__ = ("_fx", "_is_held", "_kv", "_run_by_op", "_version")

    def __init__(
        self,
        fx: WriteBatch,
        kv: KvSpace,
        version: Callable[[], int],
        is_held: Callable[[bytes], bool],
    ) -> None:
        self._is_held = is_held
        self._version = version
        self._fx = fx
        self._kv = kv
        self._run_by_op: dict[int, Callable[[list[Any]], Result | None]] = {
            ops.PUT: self._put,
            ops.DELETE: self._delete,
            ops.GET: self._get,
            ops.RANGE: self._range,
            ops.JOB_FINISH: lambda _: [0],  # see `JobApplier.guarding`
        }

    def run(self, command: list[Any]) -> Result:
        """Return `[revision, whether the comparisons were true, [result of each operation]]`.

        A put gives `[version]`, and a delete `[previous version]`. A get gives None or `[value,
        create, mod, version, lease]`. A range gives up to its limit of `[key, value, create, mod,
        version, lease]`. A fourth field, True, confirms that ranges without a limit are complete.
        """
        _, _, compares, then, otherwise = command
        try:
            held = all(self._holds(*compare) for compare in compares)
        except NotOrdered:
            return NOT_ORDERED
        branch = then if held else otherwise
        refused = self._lease_refusal(branch)
        if refused is not None:
            return refused
        is_unlimited = any(operation[0] == ops.RANGE and not operation[4] for operation in branch)
        if is_unlimited and not self._reads_fit(branch):
            return TOO_LARGE
        fx = self._fx
        before = len(fx.events)
        fx.revision += 1
        results = [self._run_by_op[operation[0]](operation) for operation in branch]
        if len(fx.events) == before:
            fx.revision -= 1  # it only read
        return [fx.revision, held, results, True] if is_unlimited else [fx.revision, held, results]

    def _holds(self, ns: str, key: str, target: str, operator: str, operand: Any) -> bool:
        if target == "count":
            return compared(self._count(ns, key, operand + 1), operator, operand)
        if target == "held":
            return compared(self._is_held(operand), operator, True)
        record = self._kv.record_or_tombstone(ns, key)
        return holds(record, target, operator, operand, self._version(), in_txn=True)

    def _reads_fit(self, branch: list[list[Any]]) -> bool:
        """Return whether all reads will fit, each after the writes before it. Changes nothing."""
        written: dict[tuple[str, str], bytes | None] = {}
        left_bytes = TXN_READ_BYTES_MAX - self._fx.carried_bytes
        for op, ns, key, *more in branch:
            if op in (ops.PUT, ops.DELETE):
                written[ns, key] = more[0] if op == ops.PUT else None
            elif op in (ops.GET, ops.RANGE):
                stop, keys_max = more or (key + "\0", 1)
                own = sorted(
                    (name, value)
                    for (space, name), value in written.items()
                    if space == ns and value is not None and key <= name < (stop or name + "\0")
                )
                records = chain.from_iterable(self._kv.pages(ns, key, stop))
                stored = ((row.key, row.value) for row in records if (ns, row.key) not in written)
                for name, value in islice(merge(own, stored), keys_max or None):
                    left_bytes -= len(name) + len(value) + ROW_OVERHEAD_BYTES
                    if left_bytes < 0:
                        return False
        return True

    def _count(self, ns: str, prefix: str, enough: int) -> int:
        """Count the keys with the prefix, stopping at `enough`."""
        count, start = 0, ""
        while count < enough:
            limit = min(enough - count, SCAN_PAGE_RECORDS)
            page = self._kv.range_prefix(ns, prefix, start, limit)
            count += len(page)
            if len(page) < limit:
                break
            start = page[-1].key + "\0"
        return count

    def _lease_refusal(self, branch: list[list[Any]]) -> Result | None:
        keys_by_lease: dict[int, int] = {}
        for operation in branch:
            if operation[0] != ops.PUT or not (lease := operation[4]):
                continue
            if type(lease) is int and lease != TTL_LEASE:
                keys_by_lease[lease] = keys_by_lease.get(lease, 0) + 1
            elif refused := self._kv.put_refusal(operation[1], operation[2], lease):
                return refused
        for lease, more in keys_by_lease.items():
            refused = self._kv.lease_refusal(lease, more)
            if refused is not None:
                return refused
        return None

    def _put(self, operation: list[Any]) -> Result:
        _, ns, key, value, lease = operation
        if ns == OPEN_RUNS:
            self._fx.agent_runs = (*self._fx.agent_runs, key)
        elif ns == AGENT_MESSAGES:
            self._fx.agent_messages = (*self._fx.agent_messages, key)
        return [self._kv.write(self._fx.revision, ns, key, value, lease)]

    def _delete(self, operation: list[Any]) -> Result:
        _, ns, key, _ = operation
        stored = stored_key(ns, key)
        data = self._fx.get(KV, stored)
        return [0 if data is None else self._kv.erase(ns, key, stored, data)]

    def _get(self, operation: list[Any]) -> Result | None:
        _, ns, key = operation
        record = self._kv.record(ns, key)
        if record is None:
            return None
        return list(record[1:]) if self._fits(len(record.value) + ROW_OVERHEAD_BYTES) else TOO_LARGE

    def _range(self, operation: list[Any]) -> Result:
        _, ns, start, stop, keys_max = operation
        rows: list[list[Any]] = []
        for page in self._kv.pages(ns, start, stop):
            for record in page[: keys_max - len(rows)] if keys_max else page:
                if not self._fits(len(record.key) + len(record.value) + ROW_OVERHEAD_BYTES):
                    return TOO_LARGE
                rows.append(list(record))
            if len(rows) == keys_max > 0:
                break
        return rows

    def _fits(self, size_bytes: int) -> bool:
        fx = self._fx
        if fx.carried_bytes + size_bytes > TXN_READ_BYTES_MAX:
            return False
        fx.carried_bytes += size_bytes
        return True
