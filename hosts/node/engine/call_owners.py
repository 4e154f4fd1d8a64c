"""Finds out whether the job, message or run that has made a call can still repeat it."""

from typing import TYPE_CHECKING, Any

from quorate.hosts.runs.rows import RUNS, read_run
from quorate.hosts.topics import rows

if TYPE_CHECKING:
    from quorate.core.machine.machine import Machine


def is_unfinished(machine: Machine, fields: Any) -> bool:
    """Return whether `fields` begin with the `OWNER` of such work. A client may send anything."""
    owner = fields[0] if fields.__class__ is list and fields else None
    match str(owner).split("\0"):
        case "job", queue, id_, put_us:
            job = machine.jobs.get(queue, id_)
            return job is not None and job[0].status != "done" and str(job[0].at_us) == put_us
        case "message", claim:
            keys = (rows.key_of(kind, claim) for kind in (rows.CLAIM, rows.DEAD))
            return any(machine.kv_get(key, rows.NAMESPACE) for key in keys)
        case "run", id_, *_:
            record = machine.kv_get(id_, RUNS)
            run = record and read_run(record.value)
            return run is not None and run.status != "done" and run.owner(id_) == owner
        case _:
            return False
