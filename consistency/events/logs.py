"""The open event logs of one store on one host.

A strand must have a single writer, so all `EventLog` objects with one name share one `LogParts`.
The parts of up to `LOGS_KEPT` recently opened logs stay cached.
"""

from collections import OrderedDict
from weakref import WeakValueDictionary

from quorate.consistency.events.event import check_log_name
from quorate.consistency.events.log import SNAPSHOT_EVERY_EVENTS, EventLog, LogParts
from quorate.consistency.events.log_storage import LogStorage
from quorate.core.structures.dicts import drop_oldest

LOGS_KEPT = 10_000


class Logs:
    """Implements `store.events(name)`."""

    def __init__(self) -> None:
        self._kept: OrderedDict[str, LogParts] = OrderedDict()
        self._used: WeakValueDictionary[str, LogParts] = WeakValueDictionary()

    def open(
        self,
        name: str,
        storage: LogStorage,
        *,
        consistency: str | None,
        snapshot_every: int = SNAPSHOT_EVERY_EVENTS,
        weak_option: str = "",
    ) -> EventLog:
        """Open a log. `storage` is the store with the caller's defaults. Raises `UsageError`."""
        parts = self._used.get(check_log_name(name))
        if parts is None:
            parts = self._used[name] = LogParts(storage, name)
        self._kept[name] = parts
        self._kept.move_to_end(name)
        drop_oldest(self._kept, LOGS_KEPT)
        return EventLog(
            storage,
            name,
            parts=parts,
            consistency=consistency,
            snapshot_every=snapshot_every,
            weak_option=weak_option,
        )
