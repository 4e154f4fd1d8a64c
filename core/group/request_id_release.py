"""Finds out when a generated request ID is no longer needed, and has its records deleted.

An ID that `retry=` generated is released when its call ends, provided that every attempt had a
definite outcome. No copy of an attempt can be applied after that, and no `OutcomeUnknown` has
shown the ID to the program. Every other ID keeps its full lifetime, as does one whose release is
lost.
"""

from collections import OrderedDict
from collections.abc import Callable, Generator, Iterable
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any, Final

from quorate.core.errors import QuorateError
from quorate.core.machine.limits import REQUESTS_SWEPT_ROWS
from quorate.core.system.clock import Scheduler

TRACKED_IDS_MAX: Final = 32_768
"""Beyond this, the oldest ID is no longer tracked, and so keeps its full lifetime."""
AGING_FROM_IDS: Final = 1024
TRACKED_S: Final = 120.0
"""Beyond `AGING_FROM_IDS`, the same happens to the IDs that are still tracked this much later.
Their callers have probably gone without releasing them."""
FORGET_DELAY_S: Final = 0.25
"""Records are collected for this long, so that one command or message deletes many."""
FORGET_TIMEOUT_S: Final = 60.0

Forget = Callable[[list[Any]], object]
"""Starts to delete a batch of records."""


@dataclass(slots=True)
class _Request:
    users: int
    """How many nested calls are using the ID."""
    records: list[tuple[Forget, Any]]


class RequestTracker:
    """The request IDs that a host or a client may still release, each with its records."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._requests = OrderedDict[str, _Request]()
        self._due: dict[Forget, list[Any]] = {}
        self._aging: list[str] = []
        """The IDs that were tracked when the current period began."""

    def track(self, request_id: str | None, *, is_remote: bool = False) -> None:
        """Start to track a request ID, so that its records can be deleted early.

        Args:
            request_id: A newly generated ID, or one that a remote caller sent. None is ignored.
            is_remote: Whether the caller is on another host or a client. Only `release` then ends
                the tracking.
        """
        if request_id and request_id not in self._requests:
            self._requests[request_id] = _Request(int(is_remote), [])
            if len(self._requests) > TRACKED_IDS_MAX:
                self._requests.popitem(last=False)
            if len(self._requests) > AGING_FROM_IDS and not self._aging:
                self._aging = list(self._requests)
                self._scheduler.call_later(TRACKED_S, self._drop_aged)

    def _drop_aged(self) -> None:
        while self._aging:
            self._requests.pop(self._aging.pop(), None)

    def add_record(self, request_id: str | None, forget: Forget, record: object) -> None:
        """Register a record that is stored under a request ID.

        Args:
            request_id: The ID. Nothing happens if it is not tracked.
            forget: Deletes a batch of such records once the ID is released.
            record: Identifies the record to `forget`.
        """
        if request := self._requests.get(request_id or ""):
            request.records.append((forget, record))
            if len(request.records) > REQUESTS_SWEPT_ROWS:  # a program reuses an ID of its own
                del self._requests[request_id or ""]

    @contextmanager
    def using(self, request_id: str | None) -> Generator[None]:
        """Enclose a call or one of its attempts. The outermost block releases the ID.

        If a block raises an error whose outcome is not `not_applied`, the ID is no longer tracked,
        and keeps its full lifetime.
        """
        request = self._requests.get(request_id := request_id or "") or _Request(1, [])
        request.users += 1
        try:
            yield
        except BaseException as error:
            if not isinstance(error, QuorateError) or error.outcome != "not_applied":
                self._requests.pop(request_id, None)
            raise
        finally:
            request.users -= 1
            if not request.users:
                self.release([request_id])

    def release(self, request_ids: Iterable[str]) -> None:
        """Delete the records of these IDs soon. IDs that are not tracked are ignored."""
        for request_id in request_ids:
            request = self._requests.pop(request_id, None)
            for forget, record in request.records if request else ():
                self.forget_soon(forget, record)

    def forget_soon(self, forget: Forget, record: object) -> None:
        """Add a record to the next batch that `forget` deletes."""
        if not self._due:
            self._scheduler.call_later(FORGET_DELAY_S, self._forget_due)
        self._due.setdefault(forget, []).append(record)

    def _forget_due(self) -> None:
        due, self._due = self._due, {}
        for forget, records in due.items():
            for start in range(0, len(records), REQUESTS_SWEPT_ROWS):
                with suppress(QuorateError):  # the records then expire as those of any other ID
                    forget(records[start : start + REQUESTS_SWEPT_ROWS])
