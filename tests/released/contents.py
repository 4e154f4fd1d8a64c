"""Writes and reads the contents of the stored cluster.

This file must run unchanged on the release and on every later version. It uses only names that the
release had, and picks the fields of each row explicitly.
"""

import asyncio
import datetime
from typing import Any

import quorate
from quorate import Agent, Cluster, Host, If, Then, delete, put, version

LONG_S = 86_400.0
YEAR_2065_S = 3_000_000_000.0
EVERYWHERE: dict[str, Any] = {"wait_for": 3}
"""Options that make a write wait for all three disks, so that nothing has to wait for it later."""
STORES = ("carts", "notes")
CRDTS = ("g_counter", "pn_counter", "g_set", "two_phase_set", "or_set", "lww_register")
CRDTS += ("mv_register", "flag", "or_map", "sequence", "late")

Row = dict[str, str]
"""The value as a string, which also shows its types."""


class Cart(Agent):
    """An agent with state of every level, a reminder, and arguments."""

    kind = "cart"

    async def add(self, sku: str, qty: int) -> None:
        await self.state.put(f"qty/{sku}", qty, consistency="strong")
        await self.state.put("last", sku)
        await self.state.pn_counter("touched").increment()
        await self.remind("late", at=YEAR_2065_S, data=sku)

    async def everything(self) -> list[Any]:
        found: list[Any] = [self.name, self.life, dict(self.args), self.meta]
        found += [[key, await self.state.get(key)] for key in sorted(await self.state.keys())]
        found.append(await self.state.pn_counter("touched").value())
        return [*found, [list(one)[:4] for one in self.reminders()]]


# --- writing --------------------------------------------------------------------------------------


async def write(cluster: Cluster) -> None:
    """Fill an empty cluster of three."""
    a, b, c = cluster.hosts.values()
    await _write_group(a, b)
    await _write_plain(a, b, c)
    await _write_crdts(a, b)
    log = a.store("carts", consistency="eventual").events("order:7")
    await log.append({"cents": 250}, by="ann", event_id="one", **EVERYWHERE)
    await log.append({"cents": 100}, consistency="strong", correlation_id="c")
    await (
        b.store("carts", consistency="eventual")
        .events("order:7")
        .append({"cents": -1}, **EVERYWHERE)
    )
    for number, host in enumerate((a, b, c)):
        given: dict[str, Any] = {"args": {"n": number}, "meta": {"shop": "north"}}
        cart: Any = await host.agents.start(Cart, f"cart:{number}", **given)
        await cart.add("apple", number)
        await cart.add("pear", number + 1)


async def write_late(a: Host, c: Host) -> None:
    """Write more data to a cluster that is not empty."""
    for number in range(10):
        await a.kv.put(f"late/{number}", number)
        await a.store("carts", consistency="eventual").put(f"late/{number}", number, **EVERYWHERE)
        await c.store("carts", consistency="eventual").pn_counter("late").increment(**EVERYWHERE)


async def _write_group(a: Host, b: Host) -> None:
    values = ["Zoë", 2**70, -0.5, None, True, bytes(range(8)), [1, [2, {"x": ()}]], {"n": {"m": 1}}]
    values.append(datetime.datetime(2026, 12, 18, 3, 0, tzinfo=datetime.UTC))
    for number, value in enumerate(values * 4):
        await a.kv.put(f"values/{number:02}", value)
    await a.kv.delete("values/35")
    await b.kv.txn(
        If(version("values/00") == 1), Then(put("values/00", "new"), delete("values/34"))
    )
    await a.kv.namespace("apart").put("values/00", "elsewhere")
    lease = await b.leases.grant(LONG_S)
    await b.kv.put("leased", 1, lease=lease.id)
    await b.registry.register("printer:1", "b", {"kind": "printer"}, lease=lease)
    await a.registry.register("printer:2", "a", lease=0)
    # Each in a task that has ended when its host stops, which cancels whoever holds something.
    await asyncio.create_task(a.lock("held", ttl=LONG_S).__aenter__())
    await asyncio.create_task(b.election("elected").campaign("b", ttl=LONG_S).__aenter__())


async def _write_plain(a: Host, b: Host, c: Host) -> None:
    carts = a.store("carts", replicas=3, consistency="eventual")
    for number in range(30):
        await carts.put(f"k{number:02}", [number, str(number)], **EVERYWHERE)
    await carts.put("strong", "s", consistency="strong")
    await carts.put("gone", 1, **EVERYWHERE)
    await carts.delete("gone", **EVERYWHERE)
    a.store("notes", replicas=3, resolver="siblings", consistency="eventual")
    for store in STORES:  # repeat until three updates are really concurrent
        while not [
            one async for one in a.store(store, consistency="eventual").conflicts(follow=False)
        ]:
            await asyncio.gather(
                *(h.store(store, consistency="eventual").put("met", h.id) for h in (a, b, c))
            )
        for host in (a, b, c):
            await host.store(store, consistency="eventual").put(
                f"behind-{host.id}", 1, **EVERYWHERE
            )


async def _write_crdts(a: Host, b: Host) -> None:
    for host in (a, b):
        carts, by = host.store("carts", consistency="eventual"), host.id
        for update in (
            carts.g_counter("g_counter").increment(3, **EVERYWHERE),
            carts.pn_counter("pn_counter").decrement(2, **EVERYWHERE),
            carts.g_set("g_set").add(by, **EVERYWHERE),
            carts.two_phase_set("two_phase_set").add(by, **EVERYWHERE),
            carts.two_phase_set("two_phase_set").remove("a", **EVERYWHERE),
            carts.or_set("or_set").add((1, by), **EVERYWHERE),
            carts.lww_register("lww_register").set(by, **EVERYWHERE),
            carts.mv_register("mv_register").set(by, **EVERYWHERE),
            carts.flag("flag").enable(**EVERYWHERE),
            carts.or_map("or_map").counter("sum").increment(1, **EVERYWHERE),
            carts.or_map("or_map").map("in").put("by", by, **EVERYWHERE),
            carts.sequence("sequence").append(by, **EVERYWHERE),
        ):
            await update


# --- reading --------------------------------------------------------------------------------------


async def read(host: Host) -> Row:
    """Read everything through this host."""
    found: Row = {}
    for space in ("", "apart"):
        for record in await host.kv.namespace(space).range(""):
            found[f"kv {space} {record.key}"] = repr(tuple(record)[1:6])
    machine = host.runtime.group.machine
    for name in await host.registry.list():
        found[f"name {name.name}"] = repr(tuple(name)[1:6])
    leases = [lease for lease in machine.leases() if lease.ttl_ms == LONG_S * 1000]
    for lease in leases:  # the others are those of hosts, which end with them
        attached = sorted(_attached(machine, lease.id))
        found[f"lease {lease.id}"] = repr((lease.generation, lease.attached, attached))
    for lock in machine.locks():
        found[f"lock {lock.name}"] = repr((lock.token, lock.lease, lock.owner))
    for one in machine.elections():
        found[f"election {one.name}"] = repr((one.term, one.value, one.lease, one.owner))
    for store in STORES:
        found |= await _read_store(host.store(store, consistency="eventual"))
    for number in range(3):
        cart: Any = host.agents.get(f"cart:{number}")
        found[f"agent {number}"] = repr(await cart.everything())
    return found


async def _read_store(store: quorate.Store) -> Row:
    found: Row = {}
    for key in [*await store.keys(), "gone"]:
        if key in CRDTS:
            kind = "pn_counter" if key == "late" else key
            found[f"{store.name} {key}"] = repr(await getattr(store, kind)(key).value())
            continue
        entry = await store.get_entry(key)
        shown = (entry.exists, entry.value, entry.version, entry.type, entry.siblings)
        found[f"{store.name} {key}"] = repr(shown if entry.exists else entry.exists)
    async for conflict in store.conflicts(follow=False):
        found[f"{store.name} conflict {conflict.position.hex()}"] = repr(tuple(conflict)[1:8])
    for level in (None, "linearizable"):
        for event in await store.events("order:7").read(level=level):
            found[f"{store.name} event {level} {event.position}"] = repr(tuple(event)[3:11])
    found[f"{store.name} strong"] = repr(await store.get("strong", level="linearizable"))
    return found


def _attached(machine: Any, lease: int) -> list[tuple[str, str]]:
    if hasattr(machine, "lease_attached"):  # an earlier release, which cannot import our tests
        return machine.lease_attached(lease)
    from tests.inspection import lease_attached

    return lease_attached(machine, lease)
