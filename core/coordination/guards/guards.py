"""The registry of the rate limits and circuit breakers that one process uses.

All handles with the same name share one `LocalQuota` or `Circuit`, which is created on first use.
"""

import asyncio
from itertools import islice
from typing import Final

from quorate.core.coordination.guards.circuit import Circuit
from quorate.core.coordination.guards.guard_state import GuardState, Options
from quorate.core.coordination.guards.local_quota import LocalQuota
from quorate.core.coordination.leases import Leases
from quorate.core.errors import Overloaded, Stopped
from quorate.core.group.transport import GroupTransport
from quorate.core.system.tasks import cancel_and_wait

NAMES_MAX: Final = 10_000
"""The maximum number of guards of each kind. Beyond it, the oldest idle ones are discarded."""
WIND_DOWN_S: Final = 0.5


class Guards:
    """The local state of all guards, by name."""

    def __init__(self, transport: GroupTransport, leases: Leases) -> None:
        self.transport = transport
        self._leases = leases
        self._local_quotas: dict[str, LocalQuota] = {}
        self._circuits: dict[str, Circuit] = {}
        self.stopped = False

    def local_quota(self, name: str, options: Options) -> LocalQuota:
        self._check()
        known = self._local_quotas
        local_quota = known.get(name) or _add(
            known, name, LocalQuota(self.transport, self._leases, name)
        )
        local_quota.name_options(options)
        return local_quota

    def circuit(self, name: str, options: Options) -> Circuit:
        self._check()
        circuit = self._circuits.get(name) or _add(
            self._circuits, name, Circuit(self.transport, name)
        )
        circuit.name_options(options)
        return circuit

    async def delete(self, guard_state: LocalQuota | Circuit, timeout: float | None) -> bool:
        """Delete a guard, and then its local state. Return whether the cluster had stored it."""
        existed = await guard_state.delete(timeout)
        self._discard(guard_state)
        return existed

    def _discard(self, guard_state: LocalQuota | Circuit) -> None:
        known = self._circuits if isinstance(guard_state, Circuit) else self._local_quotas
        if guard_state.has_options:  # it is in use again
            return
        if tasks := _at_work([guard_state]):
            tasks[0].add_done_callback(lambda _: self._discard(guard_state))
        elif guard_state.idle and known.get(guard_state.name) is guard_state:
            del known[guard_state.name]

    def on_new_group(self) -> None:
        """The cluster was restored or wiped, and may lack the options of the guards in use."""
        for guard_state in (*self._local_quotas.values(), *self._circuits.values()):
            guard_state.resend_options()

    def _check(self) -> None:
        self.transport.own_loop.check()
        if self.stopped or self.transport.stopped:
            raise Stopped("the host is stopped or stopping")

    async def stop(self, *, give_up: bool) -> None:
        """End all waits. With `give_up`, first return unused quota and report pending outcomes."""
        self.stopped = True
        guard_states = [*self._local_quotas.values(), *self._circuits.values()]
        for guard_state in guard_states:
            guard_state.wind_down()
        if give_up and (tasks := _at_work(guard_states)):
            await asyncio.wait(tasks, timeout=WIND_DOWN_S)
        for guard_state in guard_states:
            guard_state.over = True
        await cancel_and_wait(_at_work(guard_states))


def _at_work(guard_states: list[LocalQuota | Circuit]) -> list[asyncio.Task[None]]:
    return [one.task for one in guard_states if one.task is not None and not one.task.done()]


def _add[E: GuardState](known: dict[str, E], name: str, guard_state: E) -> E:
    if len(known) >= NAMES_MAX:
        for idle in list(islice((key for key, one in known.items() if one.idle), NAMES_MAX // 10)):
            del known[idle]
    if len(known) >= NAMES_MAX:
        raise Overloaded(
            f"{guard_state.rows.what}: this process is already using {NAMES_MAX} others"
        )
    known[name] = guard_state
    return guard_state
