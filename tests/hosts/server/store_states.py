"""States of a host's stores for tests of the API and the command: conflicts and partitions."""

import asyncio
from typing import Any

import pytest

from quorate import Host
from quorate.consistency.store.store import Store
from quorate.hosts.api.partition_view import PartitionEvent, PartitionStatus

REPORT: dict[str, Any] = {
    "number": 1,
    "host": "a",
    "peers": ["c"],
    "outcome": "complete",
    "why": "",
    "pending": [],
    "healed_at": 1_700_000_000.0,
    "apart_s": 12.5,
    "took_s": 0.25,
    "diverged_keys": 2,
    "keys_not_looked_at": 0,
    "shown_keys": 2,
    "diverged": [
        {
            "store": "carts",
            "key": "ann",
            "resolver": "lww",
            "reason": "concurrent",
            "winner": {"host": "c", "actor": 3, "seq": 9, "at_ms": 5, "value": {"qty": 3}},
            "losers": [{"host": "a", "actor": 1, "seq": 7, "at_ms": 4, "value": b"\x01"}],
        },
        {
            "store": "carts",
            "key": "likes",
            "resolver": "crdt pn_counter",
            "reason": "merged",
            "winner": None,
            "losers": [],
        },
    ],
    "traffic": {
        "c": {
            "keys_sent": 4,
            "keys_received": 5,
            "bytes_sent": 400,
            "bytes_received": 500,
            "exchanges": 1,
        }
    },
}


async def open_carts(host: Host, **options: Any) -> Store[Any]:
    """Create the store "carts", and wait until the cluster has agreed on its definition."""
    carts = host.store("carts", **options)
    await carts.get("any key", level="linearizable")
    return carts


async def write_conflict(
    a: Host, b: Host, key: str, values: tuple[Any, Any], *, resolver: str
) -> None:
    """Write a key of "carts" concurrently on two hosts, until `a` has recorded the conflict."""
    stores = [await open_carts(host, resolver=resolver, consistency="eventual") for host in (a, b)]
    for store in stores:
        await store.put("ready", 1, wait_for=2)
    await asyncio.gather(*(s.put(key, value) for s, value in zip(stores, values, strict=True)))
    await anext(stores[0].conflicts())


def record_options(monkeypatch: pytest.MonkeyPatch) -> list[dict[str, Any]]:
    """Return a live list of the options of every store's `put` and `get_entry`."""
    calls: list[dict[str, Any]] = []

    def recorded(real: Any) -> Any:
        def call(*args: Any, **options: Any) -> Any:
            given = {name: value for name, value in options.items() if value is not None}
            given.pop("timeout", None)
            calls.append(given)
            return real(*args, **options)

        return call

    for method in ("put", "get_entry"):
        monkeypatch.setattr(Store, method, recorded(getattr(Store, method)))
    return calls


def report_lag(host: Host) -> None:
    """Make the host report a peer that is behind, a retained log and a problem."""
    lag = {"connected": True, "hints_bytes": 12, "behind_updates": 3, "fresh_age_s": 0.5}
    log = host.runtime.stores.replica.log
    retained = {**log.statistics(), "retained_records": 2, "retained_bytes": 900}
    log.statistics = lambda: retained
    host.runtime.replication.lag = lambda: {"b": lag}
    host.runtime.stores.problems.append("clock of b is ahead")


def report_partition(host: Host) -> None:
    """Make the host report that it is cut off from c, and two earlier heals."""
    since = 1_700_000_000.0
    status = PartitionStatus("a", "majority_side", True, ("b",), ("c",), {"c": "to"}, since)
    event = PartitionEvent(
        number=1, kind="partitioned", peers=("c",), at=since, lasted_s=0.0, status=status
    )
    interrupted = {**REPORT, "number": 0, "diverged": [], "outcome": "interrupted"}
    host.partition.status = lambda: status
    host.partition.recent = lambda: [event]
    host.partition.reports = lambda: [REPORT, interrupted]
