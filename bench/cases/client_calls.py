"""Compares calls from another process with those of etcd's faster Python client.

A trial chooses etcd's client for each row. Its bursts also warm both systems up, and are not part
of the result. The rows of quorate's HTTP API are compared only with etcd's JSON gateway.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final

from quorate.bench import paired_ratios
from quorate.bench.cases.context import Context
from quorate.bench.load.closed_loop import Load, summary_of
from quorate.bench.systems.bare import BareCluster
from quorate.bench.systems.base import System
from quorate.bench.systems.etcd_python import EtcdPython
from quorate.bench.systems.processes import run_load
from quorate.bench.systems.quorate_http import QuorateClients

BURST_MAX_S: Final = 0.3
WARMUP_S: Final = 0.02
"""Each burst first fills its pipeline, or the side with the longer latency would lose more."""
ROWS: Final = (
    *(("Client", call, callers) for call in ("put", "get") for callers in (1, 64)),
    ("Client", "put of a 10 KB document", 1),
    ("Client", "put of a 10 KB document", 16),
    ("Client", "get of a 10 KB document", 1),
    ("Client", "put of 100 KB of bytes", 16),
    ("Client", "range of 1,000 keys", 1),
    ("Client", "lease, granted and revoked", 1),
    ("Client", "lock, taken and released", 1),
    ("Client", "lock, taken and released", 16),
    ("Sync API", "put", 16),
    ("HTTP", "put", 1),
    ("HTTP", "put", 64),
    ("HTTP", "get", 64),
    ("HTTP", "range of 1,000 keys", 1),
)
"""(quorate's interface, a name in `load.client_calls.CALLS`, callers)"""


def burst(system: System, via: str, **load: Any) -> Callable[[], Awaitable[Load]]:
    """Return a function that runs `call` with `in_flight` callers for `seconds`."""
    return partial(run_load, system.client, "load", via=via, warmup_s=WARMUP_S, **load)


async def ask(context: Context) -> None:
    """Alternate between the systems in each row."""
    seconds = min(context.plan.seconds, BURST_MAX_S)
    kinds = (kind for kind in context.systems if "client_calls" in kind.only_for)
    async with context.running_together(kinds) as systems:
        etcd = systems.get(EtcdPython.name)
        for via, call, callers in ROWS if QuorateClients.name in systems else ():
            load = partial(burst, call=call, in_flight=callers, seconds=seconds)
            row: dict[str, Any] = {"via": via, "call": call, "in_flight": callers}
            sides = {"quorate": load(systems[QuorateClients.name], via)}
            if BareCluster.name in systems:
                sides["bare"] = load(systems[BareCluster.name], via)
            for warm_up in sides.values():
                await warm_up()
            if etcd is not None:
                names = ("HTTP",) if via == "HTTP" else ("aetcd", "HTTP")
                row["etcd_via"] = await _fastest({name: load(etcd, name) for name in names})
                sides["etcd"] = load(etcd, row["etcd_via"])
            loads = await paired_ratios.alternate(sides, context.plan.pairs, warm_up=False)
            row |= {name: summary_of(each) for name, each in loads.items()}
            rates = {name: paired_ratios.rates(each) for name, each in loads.items()}
            for figure, side in (("ratio", "quorate"), ("bare_ratio", "bare")):
                if {side, "etcd"} <= rates.keys():
                    row[figure] = paired_ratios.ratio(rates[side], rates["etcd"])
            context.found.setdefault("client_calls", []).append(row)
            context.echo(
                f"client_calls: {via}, {call}, {callers}: {row['quorate']['ops_per_s']:,.0f}/s"
            )


async def _fastest(clients: dict[str, Callable[[], Awaitable[Load]]]) -> str:
    """Return the client with the fastest burst that had no error."""
    trials = await paired_ratios.alternate(clients, 2, warm_up=False)
    best = {
        name: max(0 if load.errors else load.ops_per_s for load in loads)
        for name, loads in trials.items()
    }
    return max(best, key=best.__getitem__)
