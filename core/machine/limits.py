"""The limits of the state machine.

All hosts must give the same results, so changing a limit that commands are checked against requires
a new `COMMAND_VERSION` in `commands.py`.
"""

from typing import Final

NAMESPACE_BYTES_MAX: Final = 48
KEY_BYTES_MAX: Final = 448
"""The UTF-8 size of keys and of names, locks and elections. With its namespace or lease, a stored
key must fit LMDB's 511 bytes. Hashing the tail would allow more, but break range reads.
"""
VALUE_BYTES_MAX: Final = 1024 * 1024
LOCATION_BYTES_MAX: Final = 4096
"""The size of a registered name's value, and of an election leader's value."""
META_BYTES_MAX: Final = 4096
OWNER_BYTES_MAX: Final = 256

LARGE_VALUE_BYTES_MAX: Final = 32 * 1024 * 1024 + 64 * 1024
"""The encoded size of a value in chunks: 32 MiB, and room for its encoding and a record."""
UPLOAD_ID_BYTES: Final = 16
UPLOAD_CHUNKS_MAX: Final = 256
CHUNK_BYTES_MAX: Final = 256 * 1024
COMMAND_UPLOADS_MAX: Final = 1024
UPLOAD_KEPT_MS: Final = 300_000
RELEASED_KEPT_MS: Final = 90_000
"""How long an upload is kept after its last chunk, and after its last holder is gone. Both count
from the last tick, which can be a minute old.
"""
COLLECTED_CHUNKS_MAX: Final = 128
"""One tick stops deleting uploads when it reaches this limit."""

BATCH_COMMANDS_MAX: Final = 8192
TXN_OPS_MAX: Final = 128
"""The number of comparisons in a transaction, and of operations in each branch."""
TXN_RANGE_KEYS_MAX: Final = 1000
TXN_READ_BYTES_MAX: Final = 1024 * 1024
"""The total size of a transaction's reads. A read beyond it returns `too_large`."""
DELETE_PREFIX_KEYS_MAX: Final = 1000
TOMBSTONES_MAX: Final = 1000
TOMBSTONES_SCAN_BYTES_MAX: Final = 4 * 1024 * 1024
"""The tombstones that one command collects, and the rows among which it looks for old ones."""

KEY_TTL_MS_MAX: Final = 100 * 365 * 24 * 3600 * 1000
TIME_MS_MAX: Final = 1 << 60
EXPIRED_KEYS_MAX: Final = 1000
EXPIRED_BYTES_MAX: Final = 16 * 1024 * 1024
"""One tick stops deleting expired keys when it reaches either limit."""

LEASE_TTL_MS_MIN: Final = 1
LEASE_TTL_MS_MAX: Final = 7 * 24 * 3600 * 1000
LEASE_ATTACHMENTS_MAX: Final = 16_384
"""A lease ends in one command, which spends about 10 us on each attached item."""
QUEUE_WAITERS_MAX: Final = 1024
SHARDS_MAX: Final = 4096
"""One command can grant them all, at about 25 us each."""
SHARDS_NAME_BYTES_MAX: Final = 400

SESSIONS_MAX: Final = 4096
SESSION_RESULTS_MAX: Final = 16_384
"""Results a session keeps until its client acknowledges them."""
SESSION_CARRIED_BYTES_MAX: Final = 32 * 1024 * 1024
"""The size of the values in a session's stored results, such as transaction reads."""

AGENT_SPEC_BYTES_MAX: Final = 64 * 1024
AGENT_KIND_BYTES_MAX: Final = 256
AGENT_HOST_BYTES_MAX: Final = 256
AGENT_OWNERS_MAX: Final = 16
AGENT_ROWS_MAX: Final = 16_384
"""The rows of one agent: owned agents, links, monitors in both directions and unacknowledged
notifications. One command visits them all when the agent stops.
"""
AGENT_REMINDERS_MAX: Final = 1024
REMINDER_ID_BYTES_MAX: Final = 256
REMINDER_BYTES_MAX: Final = 16 * 1024
AGENT_WRITES_MAX: Final = 32_768
AGENT_MARKS_MAX: Final = 256
"""The writes and marks of one commit. Before command version 12, hosts send at most 128 writes."""
REASON_BYTES_MAX: Final = 1024
REASON_CHARS_MAX: Final = 512
"""Longer stop reasons that the state machine composes are truncated."""
CASCADE_THINGS_MAX: Final = 16_384
"""The agents and rows that one command removes, at about 10 us each. `agent_sweep` removes the
rest, because the end of a lease cannot be rejected as too large.
"""

FINGERPRINT_BYTES_MAX: Final = 32
REQUEST_KEY_BYTES: Final = 16
REQUESTS_BYTES_MAX: Final = 256 * 1024 * 1024
"""The size of the request IDs and results of the last one to two hours: two million writes."""
REQUESTS_CROWDED_RATIO: Final = 0.5
"""From this part of the budget on, health warns, and new request IDs count towards a share."""
REQUESTS_SHARE_RATIO: Final = 0.25
"""The part of the budget that one namespace, store or topic can add while it is crowded."""
REQUEST_OVERHEAD_BYTES: Final = 64
REQUESTS_SWEPT_ROWS: Final = 1000
"""The number of old request IDs that one command deletes."""

JOB_QUEUE_BYTES_MAX: Final = 128
JOB_ID_BYTES_MAX: Final = 256
JOB_KEY_BYTES_MAX: Final = 256
JOB_REQUEST_BYTES_MAX: Final = 1024
JOB_CLASSES_BYTES_MAX: Final = 1024 * 1024
JOB_CARRIED_BYTES_MAX: Final = 64 * 1024
JOB_CARRIED_DEPTH_MAX: Final = 8
"""The size and nesting of a job's trace context."""
JOB_STAGES_MAX: Final = 64
JOB_TRIES_OR_JOBS_MAX: Final = 10**9
"""The highest number of attempts or of jobs in a queue's options."""
JOB_WAIT_MS_MAX: Final = 10 * 365 * 24 * 3600 * 1000
JOB_TIME_MS_MAX: Final = 1 << 50
JOBS_PER_COMMAND_MAX: Final = 1024
JOB_COMMAND_BYTES_MAX: Final = 2 * 1024 * 1024
"""The number of jobs that one command puts, reports on or takes, and the size of its values."""
JOBS_SWEPT_MAX: Final = 500
"""The number of jobs that one command advances, expires or purges, at about 10 us each."""
JOBS_MOVED_MAX: Final = 250
JOBS_MOVED_BYTES_MAX: Final = 4 * 1024 * 1024
"""One command stops migrating old rows when it reaches either limit."""
JOB_WAITERS_MAX: Final = 1024
"""The length of a stage's waiting list. Further workers get the jobs that those leave."""
JOB_TAKERS_BARRED_MAX: Final = 1024
JOB_QUEUE_IDLE_MS: Final = 600_000
"""How long the counters and waiting lists of an empty queue are kept."""

IDS_MAX: Final = (1 << 63) - 1
STAMPS_MAX: Final = (1 << 62) - 1
"""The highest stamp in a command. A record's stamp can exceed it by one for each write."""
DIGESTS_KEPT_ENTRIES: Final = 1024
AGENT_FENCES_KEPT: Final = 65_536
"""The size of the caches of agent record headers and of lease generations."""
LINES_KEPT: Final = 64
LINES_KEPT_WAITERS_MIN: Final = 8
"""How many queues of locks or elections are cached, and their minimum length."""
EVENTS_KEEP_REVISIONS: Final = 100_000
EVENTS_KEEP_BYTES: Final = 256 * 1024 * 1024
"""The size of the history, unless an operator has stored another limit."""
EVENTS_TRIM_BYTES: Final = 8 * 1024 * 1024
"""The size of the old events that one entry deletes, beyond the size of its own."""
EVENTS_LUMP_REVISIONS: Final = 1024
EVENTS_ROW_BYTES: Final = 15 * 1024
"""The events of consecutive entries share a row until it reaches this size."""
EVENTS_RING_EVENTS: Final = 8192
EVENTS_RING_BYTES: Final = 16 * 1024 * 1024
"""The number and size of recent events in memory. The cache is trimmed at twice these limits."""
EVENTS_PAGE_BYTES: Final = 4 * 1024 * 1024
"""A page of events ends with the revision that reaches this many bytes of values."""
SCAN_PAGE_RECORDS: Final = 64
"""The number of records in one scan. Each value can be a megabyte."""
NAMES_PAGE_RECORDS: Final = 512
READ_RECORDS: Final = 1000
"""The default limit of a read."""
