"""All workloads by name. A workload's module is imported only when it is used."""

from quorate.chaos.workloads.workload import Workload
from quorate.core.errors import UsageError
from quorate.core.system.class_loader import load_class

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
    """Create the workload called `name`, or load "module:Class". Raises `UsageError`.

    An empty name gives the base class, which has no operations.
    """
    if not name:
        return Workload()
    place = WORKLOADS.get(name, name)
    if ":" not in place:
        raise UsageError(
            f"there is no workload {name!r}: choose one of {', '.join(WORKLOADS)}, or name a class "
            f"of your own as module:Class"
        )
    return load_class(place, Workload, "quorate.chaos.workloads.workload.Workload")()
