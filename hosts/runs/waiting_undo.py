"""Decides whether the undo of a failed run waits for a person. No I/O.

It waits if the exception suggests a bug, or carries the mark `UNDO_WAITS`. A stored failure records
the decision as that mark, so a parent follows its child. An error class asks for the same with the
class attribute `_undo_waits = True`.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from quorate.core.calls.retry import ErrorClasses, group_members
from quorate.core.errors import AgentError, QuorateError
from quorate.hosts.agents.model.envelope import UNDO_WAITS
from quorate.hosts.runs.child_links import is_open, links_of
from quorate.hosts.runs.rows import UNDO, RunRow, steps_under, stored_run

if TYPE_CHECKING:
    from quorate.core.machine.machine import Machine

MISTAKES: Final = (
    *(NameError, UnboundLocalError, AttributeError, TypeError),
    *(KeyError, IndexError, ImportError, ModuleNotFoundError),
)
"""The classes that suggest a bug. A subclass is raised on purpose."""


def mark_of(error: BaseException) -> bool | None:
    """Return whether the error or its cause makes an undo wait, or None if it has no mark."""
    if any(getattr(cause, UNDO_WAITS, False) is True for cause in origins(error, set())):
        return True
    return False if getattr(error, UNDO_WAITS, None) is False else None


def suggests_bug(error: BaseException, declared: ErrorClasses) -> bool:
    """Return whether the error or a member is one of `MISTAKES` that no run has declared."""
    if mark_of(error) is False:
        return False
    if members := group_members(error):
        return any(suggests_bug(member, declared) for member in members)
    if isinstance(error, declared):
        return False
    if isinstance(error, AgentError):
        return any(error.type == kind.__name__ for kind in MISTAKES)
    return type(error) in MISTAKES


def not_undone(machine: Machine, id_: str, run: RunRow | None) -> list[str]:
    """Return the steps and the children of a run whose undo has failed, waits, or never ran."""
    names = [name for name, undo in steps_under(machine, id_, UNDO) if undo.error is not None]
    if run and run.awaits_decision:
        names += waiting_undos(machine, id_)
    elif run and run.may_be_orphaned:
        names += steps_without_undo_row(machine, id_)
    return names


def owes_undo(machine: Machine, id_: str, run: RunRow) -> bool:
    """Return whether an ended run still has effects that it should have undone."""
    return run.status != "done" and (run.undo_waits or bool(not_undone(machine, id_, run)))


def waiting_undos(machine: Machine, id_: str) -> list[str]:
    """Return the steps and the children of a run that `cancel()` would undo for the first time."""
    children = {
        f"child {link.child}": None
        for _, link in links_of(machine, id_)
        if not link.detached and (child := stored_run(machine, link.child))
        if child.undo_waits or is_open(machine, link)
    }
    return [*steps_without_undo_row(machine, id_), *children]


def steps_without_undo_row(machine: Machine, id_: str) -> list[str]:
    """Return the finished steps with an undo that has neither succeeded nor failed."""
    rows = dict(steps_under(machine, id_))
    return [
        name for name, row in rows.items() if row.undo and row.value and UNDO + name not in rows
    ]


def origins(error: BaseException | None, seen: set[int]) -> Iterator[BaseException]:
    """Yield an exception, its members, and those from which the program's code has raised it."""
    while error is not None and id(error) not in seen:
        seen.add(id(error))
        yield error
        for member in (members := group_members(error)):
            yield from origins(member, seen)
        if members or isinstance(error, QuorateError):
            return  # what was being handled at that time is not the cause
        error = error.__cause__ or error.__context__
