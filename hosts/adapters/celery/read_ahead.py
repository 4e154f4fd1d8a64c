"""Saves requests for a caller that gets the results of its tasks one at a time.

Results that are ready are read together. The task that was sent last needs no read at all, because
a watch that starts before the task was sent cannot miss its result.

Invariant: a value is never used for a task that was sent or forgotten after its read began.
"""

from __future__ import annotations

import time
from contextlib import suppress
from itertools import islice
from typing import Any, Final

import quorate
from quorate.hosts.adapters.celery.link import Link
from quorate.hosts.client.key_watch import KeyWatch  # tidy-ok: kv.watch takes only a prefix

EXPECTED_KEYS_MAX: Final = 10_000
READ_KEYS_MAX: Final = 64
SMALL_BYTES: Final = 16 * 1024
"""Larger results are not kept, and do not start a read of others."""
RECENT_S: Final = 5.0
"""The host reads its history for a watch that starts in the past, so that start must be recent."""


class ReadAhead:
    """The results that a caller can still ask for. Any thread can call it, also from `__del__`."""

    def __init__(self) -> None:
        self._expected: dict[str, list[Any]] = {}
        """By key, oldest first. A list holds the value once it has been read."""
        self._is_reading = False
        self._last: tuple[str, quorate.Watch | None, float] = "", None, 0.0

    def expect(self, key: str, link: Link | None) -> None:
        self._last = key, link and KeyWatch(link.kv, [key]), time.monotonic()  # no request yet
        if len(self._expected) >= EXPECTED_KEYS_MAX:
            self._expected.clear()
        self._expected[key] = []

    def watch_of(self, key: str) -> quorate.Watch | None:
        """Return a watch from before a task was sent, if that was the last one and is recent."""
        (last, watch, sent_at), self._last = self._last, ("", None, 0.0)
        is_recent = key == last and time.monotonic() < sent_at + RECENT_S
        return watch if is_recent and key in self._expected else None

    def pop(self, key: str) -> Any:
        """Stop expecting a key, and return its value if it has been read."""
        found = self._expected.pop(key, None)
        return found[0] if found else None

    def start(self, link: Link, last: Any) -> None:
        """Read the oldest results in the background. `last` is the one that the caller just got."""
        if self._is_reading or len(last) > SMALL_BYTES:
            return
        unread = (one for one in self._expected.copy().items() if not one[1])
        if len(wanted := dict(islice(unread, READ_KEYS_MAX))) > 1:
            self._is_reading = True
            link.soon(link.spawn, self._read(link.kv, wanted))

    async def _read(self, kv: quorate.KV, wanted: dict[str, list[Any]]) -> None:
        found: dict[str, Any] = dict.fromkeys(wanted)  # after an error, each key is read singly
        try:
            with suppress(quorate.QuorateError):
                found = await kv.get_many(wanted)
            for key, value in found.items():
                is_small = isinstance(value, str | bytes) and len(value) <= SMALL_BYTES
                wanted[key].append(value if is_small else None)
        finally:
            self._is_reading = False
