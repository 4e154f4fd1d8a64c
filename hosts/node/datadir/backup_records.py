"""What the Raft group stores about backups: the time of the last one, and a restore's pause."""

from quorate.consistency.catalog import NAMESPACE, stored_value
from quorate.core.machine.machine import Machine

PAUSED_KEY = "paused"
BACKUP_KEY = "last_backup"


def is_paused(machine: Machine) -> bool:
    """Return whether the cluster was restored with `paused=True`, and has not been resumed."""
    return machine.kv_get(PAUSED_KEY, NAMESPACE) is not None


def last_backup_s(machine: Machine) -> float:
    """Return the Unix time of the last complete backup, or 0."""
    return stored_value(machine, BACKUP_KEY) or 0.0
