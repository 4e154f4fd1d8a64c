"""All workloads by name, and those of users by "module:Class".

The law of this file: a table; to add a workload, add a line. What a workload imports is loaded only
when it is asked for.
"""

from __future__ import annotations

from quorate.chaos.workloads.workload import Workload
from quorate.core.errors import UsageError
from quorate.core.loading import load_class

WORKLOADS: dict[str, str] = {
    name: f"quorate.chaos.workloads.{name}:{name.capitalize()}Workload"
    for name in (
        *("register", "append", "sets", "names", "locks", "leases", "sessions"),
        *("limits", "barriers"),
        *("staleness", "crdts", "mixed", "agents", "messages", "runs", "queue", "availability"),
        "jobs",
        "topics",
    )
}
"""Name -> module and class: `register` is `RegisterWorkload` in `register.py`, and so on."""


def workload_of(name: str) -> Workload:
    """The workload of that name, or of the class at "module:Class"; of "" one that asks for
    nothing. Raises `UsageError`."""
    if not name:
        return Workload()
    place = WORKLOADS.get(name, name)
    if ":" not in place:
        raise UsageError(
            f"there is no workload {name!r}: choose one of {', '.join(WORKLOADS)}, or name a class "
            f"of your own as module:Class"
        )
    return load_class(place, Workload, "quorate.chaos.workloads.workload.Workload")()
