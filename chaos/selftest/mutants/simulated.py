"""The injected bugs of experiments in virtual time: the simulator's own, and the live ones."""

from quorate.chaos.patches import Change
from quorate.chaos.selftest.mutants.catalogue import live_mutant, virtual_mutants
from quorate.chaos.selftest.mutants.simulator_patches import FOLDER_BUGS


def changes(name: str) -> tuple[Change, ...]:
    """Return the patches of a bug for simulated hosts. `patches.changes_of` calls this."""
    if name in FOLDER_BUGS:
        return FOLDER_BUGS[name]
    simulated = {mutant.name: mutant for mutant in virtual_mutants()}
    return (simulated.get(name) or live_mutant(name)[0]).changes


def virtual_path(name: str) -> str:
    """Return the "module:name" of a bug for simulated hosts.

    Raises:
        UsageError: There is no such bug.
    """
    changes(name)
    return f"{__name__}:{name}"
