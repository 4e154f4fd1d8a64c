"""The storage interface of the state machine, and its table names.

Reads must see every earlier write immediately, and scans must return keys in order.
"""

from typing import Final, Protocol

KV: Final = "kv"
LEASES: Final = "leases"
ATTACHED: Final = "attached"
LOCKS: Final = "locks"
ELECTIONS: Final = "elections"
NAMES: Final = "names"
SESSIONS: Final = "sessions"
EVENTS: Final = "events"
META: Final = "meta"
AGENTS: Final = "agents"
AGENT_ROWS: Final = "agent_rows"
REQUESTS: Final = "requests"
JOBS: Final = "jobs"
LARGE: Final = "large"
TOMBSTONES: Final = "tombstones"

TABLES: Final = (
    *(KV, LEASES, ATTACHED, LOCKS, ELECTIONS, NAMES, SESSIONS, EVENTS, META),
    *(AGENTS, AGENT_ROWS, REQUESTS, JOBS, LARGE, TOMBSTONES),
)
"""The tables a store for the machine must have."""


class Store(Protocol):
    """The state store as the machine sees it."""

    def get(self, table: str, key: bytes, /) -> bytes | None: ...

    def put(self, table: str, key: bytes, value: bytes, /) -> None: ...

    def get_many(self, table: str, keys: list[bytes], /) -> list[bytes | None]: ...

    def put_many(self, table: str, records: dict[bytes, bytes], /) -> None: ...

    def delete(self, table: str, key: bytes, /) -> None: ...

    def scan(
        self,
        table: str,
        start: bytes = b"",
        stop: bytes | None = None,
        *,
        reverse: bool = False,
        limit: int | None = None,
        bytes_max: int | None = None,
    ) -> list[tuple[bytes, bytes]]:
        """Return up to `limit` records with start <= key < stop, in key order or in reverse.

        The scan also ends after the record that reaches `bytes_max`.
        """
        ...


def prefix_stop(prefix: bytes) -> bytes | None:
    """Return the first key after all keys with `prefix`, or None if it is empty or all 0xff."""
    stripped = prefix.rstrip(b"\xff")
    if not stripped:
        return None
    return stripped[:-1] + bytes((stripped[-1] + 1,))
