"""Helpers for the state machine's tests: a growing log, clients with sessions, and state images.

A `MachineHarness` is one machine and the log that it has applied. Nothing here asserts.
"""

from typing import Any

from quorate.core.machine import commands
from quorate.core.machine.commands import Command
from quorate.core.machine.machine import Machine
from quorate.core.machine.records import Event
from quorate.core.machine.write_batch import EVENT_FIELDS as FIELDS
from tests.core.machine.dict_store import DictStore

Tables = dict[str, dict[bytes, bytes]]


class MachineHarness:
    """One machine, one log. `run` proposes on a session that opens by itself and acknowledges
    nothing.
    """

    def __init__(self, machine_class: type[Machine] = Machine, **options: Any) -> None:
        self.machine_class = machine_class
        self.options = options
        self.store = DictStore()
        self.machine = machine_class(self.store, **options)
        self.log: list[list[bytes]] = []
        self.events: list[Event] = []
        """What the entries have emitted, including the events that the history leaves out."""
        self._sequences: dict[int, int] = {}

    def entry(self, *batches: bytes) -> list[Any]:
        """Append one entry; returns its results."""
        self.log.append(list(batches))
        applied = self.machine.apply(len(self.log), 1, list(batches))
        flat = self.machine.entry_events
        self.events += (Event(*flat[at : at + FIELDS]) for at in range(0, len(flat), FIELDS))
        return [result for _, _, result in applied]

    def batch(self, *some: Command, session: int = 1, ack_low: int = 0) -> bytes:
        """A batch with the next sequences; the session opens with its first one."""
        sequence = self._sequences.get(session, 0)
        if not sequence:
            some = (commands.open_session(self.machine.applied_index), *some)
        numbered = [(sequence + at, *command) for at, command in enumerate(some, 1)]
        self._sequences[session] = sequence + len(some)
        return commands.encode_batch(session, ack_low, numbered)

    def run(self, *some: Command, session: int = 1) -> list[Any]:
        """The results of these commands, applied in one entry."""
        return self.entry(self.batch(*some, session=session))[-len(some) :]

    def do(self, command: Command, session: int = 1) -> Any:
        return self.run(command, session=session)[0]

    def restart(self) -> None:
        """Flush, discard what is in memory, and reload from the store."""
        self.machine.before_flush()
        self.store = self.store.copy()
        self.machine = self.machine_class(self.store, **self.options)

    def image(self) -> Tables:
        self.machine.before_flush()
        return self.store.copy().tables


def replay(log: list[list[bytes]], machine_class: type[Machine] = Machine) -> MachineHarness:
    """Another machine, fed the same log."""
    harness = MachineHarness(machine_class)
    for batches in log:
        harness.entry(*batches)
    return harness
