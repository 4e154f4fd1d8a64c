"""Applies the first log entry of a restored or recovered group.

The changes are ordinary commands, so revisions, events and the digest stay consistent. `session`
must be a client session number that was never used; otherwise the commands would be dropped as
duplicates.
"""

from typing import Final

from quorate.consistency.catalog import NAMESPACE, stored_value
from quorate.consistency.guarantees.keyring import KEY_NAME
from quorate.consistency.ring.placement import Ring
from quorate.core.machine import commands
from quorate.core.machine.commands import Command
from quorate.core.machine.machine import Machine
from quorate.core.values import codec
from quorate.hosts.agents.directory import host_overrides
from quorate.hosts.node.backup.info import Recovery
from quorate.hosts.node.datadir.backup_records import PAUSED_KEY
from quorate.hosts.node.stores.stores import RING_KEY

ADMIN_NAMESPACE: Final = "quorate.admin"
RINGS_MISSED_MAX: Final = 1000
"""An upper bound on the ring changes that the lost hosts made without the survivor."""


def ring_of(machine: Machine) -> Ring | None:
    """Return the ring that assigns store keys to hosts, or None if there is none yet."""
    plain = stored_value(machine, RING_KEY)
    return None if plain is None else Ring.from_plain(plain)


def begin_new_group(machine: Machine, hosts: tuple[str, ...], session: int, paused: bool) -> None:
    """Apply the first entry of a restored group.

    The new hosts own all keys, and the old hosts' admin addresses are deleted. The key for session
    tokens is replaced, because the old group continued after the backup.
    """
    edits = [commands.delete_prefix("", ADMIN_NAMESPACE), commands.delete(KEY_NAME, NAMESPACE)]
    if paused:
        edits.append(commands.put(PAUSED_KEY, codec.encode_value(True), ns=NAMESPACE))
    ring = ring_of(machine)
    if ring is not None:
        edits.append(_own_all(Ring.of(ring.epoch + 1, hosts)))
    _apply(machine, machine.applied_index + 1, machine.applied_term, edits, session)


def go_alone(machine: Machine, plan: Recovery, term: int, session: int) -> None:
    """Apply the first entry of a recovered group.

    The survivor becomes the owner of all keys, and the other hosts' admin addresses are deleted.
    """
    edits = [commands.delete(other, ADMIN_NAMESPACE) for other in plan.lost]
    ring = ring_of(machine)
    if ring is not None:
        edits.append(_own_all(Ring.of(ring.epoch + RINGS_MISSED_MAX, [plan.host])))
    _apply(machine, plan.last_index + 1, term, edits, session)


def _own_all(ring: Ring) -> Command:
    return commands.put(RING_KEY, codec.encode_value(ring.to_plain()), ns=NAMESPACE)


def _apply(machine: Machine, index: int, term: int, edits: list[Command], session: int) -> None:
    # A drain relied on other hosts of the old group to take the agents.
    undrains = [
        commands.delete(key, host_overrides.NAMESPACE) for key in host_overrides.drain_keys(machine)
    ]
    batch = [commands.open_session(index - 1), *edits, *undrains, commands.close_session()]
    numbered = [(number, *command) for number, command in enumerate(batch, 1)]
    machine.apply(index, term, [commands.encode_batch(session, 0, numbered)])
    machine.before_flush()
