"""Decides where a job continues when a deploy has changed the stages of its pipeline.

A worker lists its stages and marks those that it works, as in `stages *fetch parse`. The queue
records these lists, and a job keeps that of its last taker. Only a name that is worked is evidence
of a change, because processes may fill in each other's stages with stubs of any name.

The state machine applies these rules, so changing one requires a new `COMMAND_VERSION`.
"""

import re
from collections.abc import Container, Iterable, Sequence
from typing import Any, Final

from quorate.core.machine.jobs.job_rows import JobRow

PREFIX: Final = "stages "
"""It tells a list from the name of an option in `Queue.named`."""
NAME_CHARS_MAX: Final = 60
LIST_BYTES_MAX: Final = 16_384
LISTS_MAX: Final = 256
"""A queue forgets its lists when it has this many. Each worker's next take records its own."""


def list_stages(stages: Iterable[Any], worked: Container[int]) -> str:
    """Return a worker's list, in which the names are distinct. `worked` holds positions."""
    inner = (getattr(stage.fn, "func", stage.fn) for stage in stages)  # of a `partial`
    given = (str(getattr(fn, "__name__", type(fn).__name__))[:NAME_CHARS_MAX] for fn in inner)
    names = [re.sub(r"[^\w<>]|^$", "_", name) for name in given]
    labels: list[str] = []
    for at, name in enumerate(names):
        if name == "<lambda>":  # lambdas of two programs share nothing but their position
            name += f"@{at}"
        elif (count := names.count(name)) > 1:  # "the second" means nothing if the count changes
            name += f"#{names[:at].count(name)}/{count}"
        labels.append("*" * (at in worked) + name)
    return PREFIX + " ".join(labels)


def names_of(listed: str = "", *finished: str) -> list[str]:
    """Return the names in a list, or in `*row.stage_names`. The name of an option has none."""
    return listed.replace("*", "").split()[1:]


def _worked(own: str, recorded: Iterable[str]) -> set[str]:
    """Return the names that a worker with the same stages as `own` has worked."""
    same = " ".join(listed for listed in (own, *recorded) if names_of(listed) == names_of(own))
    return {*re.findall(r"\*(\S+)", same)}


def placed(row: JobRow, listed: str, recorded: Sequence[str]) -> JobRow | None:
    """Return the job at its position in a taker's list, or None if it cannot continue there.

    Its status is "done" if it has finished its last stage, and waits only because of a longer list.
    """
    last, *finished = row.stage_names or [listed]
    old = names_of(last)
    new = names_of(listed)
    at = row.stage
    if old != new:
        old_worked = _worked(last, recorded)
        new_worked = _worked(listed, recorded)
        # Lists that differ only in stubs are parts of one pipeline, even if each calls its own
        # function `handle`.
        if len(old) != len(new) or any(
            was != now and was in old_worked and now in new_worked
            for was, now in zip(old, new, strict=True)
        ):
            passed = {*old[:at]}
            # A later deploy may bring back a stage that this one has removed.
            finished += sorted(passed & old_worked - {*new, *finished})
            shared = (old_worked | new_worked).intersection(old, new)
            if any(old.index(name) != new.index(name) for name in shared):
                if at >= len(old):
                    return row._replace(status="done")
                awaited = old[at]
                # A stage that was renamed or inserted at the job's position takes the job, unless
                # the awaited stage has already used the idempotency key.
                is_new_here = new[:at] == old[:at] and {*new[at : at + 1]} - {*old, *finished}
                if not is_new_here or (awaited in new and row.token not in row.accepted):
                    if awaited not in new:
                        return None
                    at = new.index(awaited)
                    if passed & {*new} != {*new[:at]} & {*old}:  # another stage has changed sides
                        return None
            if {*finished} & {*new[at:]}:
                return None
    return row._replace(stage=at, stage_names=[listed, *finished]) if at < len(new) else None
