"""Faults that overwrite the files of a stopped host, in place, with an older copy.

- `detectable`: the file system shows that the files were replaced.
- `restored`: a volume snapshot, which cannot be detected. The host is started with `restored`.
- `stores`: a volume snapshot of the stores alone. Nobody tells the host.

None of them may lose a write that another host has.
"""

import random
from collections.abc import Callable
from functools import partial
from typing import Literal

from quorate.chaos.virtual.machine import Machine
from quorate.chaos.virtual.nemesis import Kind, Nemesis

How = Literal["detectable", "restored", "stores"]


def take_copy(nemesis: Nemesis, machine: Machine, how: How) -> Callable[[], None]:
    """Copy the files of a stopped machine. The returned function rolls them back to the copy."""
    nemesis.note("copy the files of", machine.id)
    put_back = nemesis.copy(machine, detectable=how == "detectable", stores_only=how == "stores")

    def roll_back() -> None:
        nemesis.note(f"roll {machine.id} back ({how})")
        nemesis.world.reached("rollback")
        put_back()
        if how == "restored":
            machine.next_start["restored"] = True

    return roll_back


def rollback(how: How, nemesis: Nemesis, rng: random.Random) -> None:
    """Copy the files of a host, let it run for a while, and roll it back."""
    machine = nemesis.loser(rng)
    if machine is None or not machine.running:
        return
    nemesis.kill(machine)
    roll_back = take_copy(nemesis, machine, how)
    nemesis.later(0.05, 0.3, rng, lambda: nemesis.start(machine))

    def replace_files() -> None:
        nemesis.kill(machine)
        roll_back()
        nemesis.later(0.1, 1.5, rng, lambda: nemesis.start(machine))

    nemesis.later(0.6, 3.0, rng, replace_files)


ROLLBACKS: dict[str, Kind] = {
    "put_back": partial(rollback, "detectable"),
    "rollback_restored": partial(rollback, "restored"),
    "rollback_stores": partial(rollback, "stores"),
}
"""By their names in a plan."""
