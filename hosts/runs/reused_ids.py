"""Recognises a start whose ID belongs to a run with other arguments."""

from typing import TYPE_CHECKING

from quorate.core.group.fingerprints import FINGERPRINT, is_reused, reuse_error
from quorate.hosts.agents.model.envelope import decode_call
from quorate.hosts.user_code.value_validation import loaded

if TYPE_CHECKING:
    from quorate.core.machine.machine import Machine
    from quorate.hosts.runs.rows import RunRow


def refuse_reuse(machine: Machine, id_: str, run: RunRow, body: bytes, fingerprint: bytes) -> None:
    """Raise `UsageError` unless a start with this body and fingerprint may repeat that of `run`."""
    if is_reused(run.carried, {FINGERPRINT: fingerprint}) and has_other_arguments(
        machine, run, body
    ):
        raise reuse_error(f"agent {run.agent!r}, {run.method}", id_)


def has_other_arguments(machine: Machine, run: RunRow, body: bytes) -> bool:
    """Return whether a run is known to have been started with other arguments than `body`."""
    if run.generation or not body or (stored := loaded(machine, run.body)) in (b"", body):
        return False
    calls = sorted(map(decode_call, (stored, body)), key=lambda call: len(call[0]))
    (args, kwargs), (more_args, fewer_kwargs) = calls
    # One call may pass by position what the other passes by name.
    moved = [kwargs.pop(name) for name in list(kwargs) if name not in fewer_kwargs]
    return ([*args, *moved], kwargs) != (list(more_args), fewer_kwargs)
