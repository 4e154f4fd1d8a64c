"""Updates every key once more, from a host that does not own it, after the replicas have converged.

No fault is active and nobody else writes, so the outcome is exact: `update(key, fn)` must be given
the owners' value, and a CRDT must keep all it had. Tombstones are collected first, because a host
that has collected some is the one that can mistake fetched data for deleted.
"""

import random
from collections.abc import Callable, Coroutine, Mapping
from contextlib import suppress
from typing import Any

from quorate.chaos.selftest.subjects.stores import recovery_checks
from quorate.chaos.selftest.subjects.stores.host_calls import HostCalls
from quorate.chaos.selftest.subjects.stores.invariants import Oracle
from quorate.chaos.virtual.world import World
from quorate.consistency.store.visible_state import View
from quorate.core.errors import QuorateError, Siblings, StorageFull
from quorate.core.values import codec

SCRATCH_KEYS = 2
"""Deleted by each host, to leave tombstones."""
TIMEOUT_S = 2.0
MARK = 1_000_000
"""What the audit adds to a key. No client writes this number."""


class Audit:
    """Call `leave_tombstones`, later `update_all`, and `check` once the replicas have converged."""

    def __init__(self, world: World, watch: Oracle, hosts: Mapping[str, HostCalls]) -> None:
        self._world, self._watch, self._hosts = world, watch, hosts
        self._rng = random.Random(f"audit {world.seed}")
        self._open: list[str] = []
        self._expected: dict[tuple[str, str], tuple[str, Any]] = {}
        """By store and key: the last update, and the value that the owners must show after it."""

    def pending(self) -> str:
        """Name a call that has not ended, or return ""."""
        return self._open[0] if self._open else ""

    def leave_tombstones(self) -> None:
        """Have every host delete a few keys of its own."""
        for host in self._hosts.values():
            for _ in range(SCRATCH_KEYS):
                store = self._rng.choice(self._watch.stores).name
                key = f"scratch {host.id} {self._rng.randrange(1000)}"
                self._spawn(host, f"delete of {store}/{key}", self._scratch(host, store, key))

    def update_all(self) -> None:
        """Start one update of every plain value, counter and set."""
        for owner, store, key in list(recovery_checks.keys_left(self._watch)):
            owners = owner.data.owners(store, key)
            others = [host_id for host_id in self._hosts if host_id not in owners]
            host = self._hosts[self._rng.choice(others or owners)]
            view = self._view(owner.id, store, key)
            what = f"update of {store}/{key} on {'non-owner' if others else 'owner'} {host.id}"
            if view.type == "register":
                self._spawn(host, what, self._update(host, store, key, view, what))
            elif view.type in ("g_counter", "pn_counter", "or_set"):
                self._spawn(host, what, self._operate(host, store, key, view, what))

    def check(self) -> None:
        """Report the keys whose owners do not show the result of their update."""
        first = recovery_checks.owners_of_data(self._watch)[0]
        for (store, key), (what, expected) in self._expected.items():
            for owner in first.data.owners(store, key):
                shown = _value(self._view(owner, store, key))
                if shown != expected:
                    self._world.find(
                        f"lost value: after the {what}, {owner} shows {shown!r:.80}, "
                        f"not {expected!r:.80}"
                    )

    def _view(self, host_id: str, store: str, key: str) -> View:
        host = self._world.machines[host_id].live_host
        self._hosts[host_id].open_stores()
        return host.runtime.stores.request_handler.parts(store).core.view(key)

    def _spawn(self, host: HostCalls, what: str, work: Coroutine[Any, Any, None]) -> None:
        async def run() -> None:
            try:
                await work
            except QuorateError as error:
                self._world.find(f"the {what} failed in a healthy cluster: {error!r}")
            self._open.remove(what)

        self._open.append(what)
        host.place.machine.spawn(run())

    async def _scratch(self, host: HostCalls, store: str, key: str) -> None:
        with suppress(StorageFull):  # a host notices free space only at its next retry
            await host.open_stores()[store].delete(key, timeout=TIMEOUT_S)

    async def _update(self, host: HostCalls, store: str, key: str, view: View, what: str) -> None:
        held = _value(view)
        try:
            function = self._marking(held, what)
            await host.open_stores()[store].update(key, function, timeout=TIMEOUT_S)
        except Siblings:
            if not view.conflict:
                raise
        else:
            self._expected[store, key] = what, [MARK]

    def _marking(self, held: Any, what: str) -> Callable[[Any], list[int]]:
        def mark(given: Any) -> list[int]:
            if given != held:
                self._world.find(
                    f"lost value: the {what} was given {given!r}; the owners hold {held!r}"
                )
            return [MARK]

        return mark

    async def _operate(self, host: HostCalls, store: str, key: str, view: View, what: str) -> None:
        held, is_set = _value(view), view.type == "or_set"
        operation = "add" if is_set else "increment"
        await host.open_stores()[store].operate(
            key, view.type, operation, [MARK], timeout=TIMEOUT_S
        )
        self._expected[store, key] = what, [*(held or ()), MARK] if is_set else (held or 0) + MARK


def _value(view: View) -> Any:
    value = None if view.value is None else codec.decode_value(view.value)
    return sorted(value) if view.type == "or_set" and value is not None else value
