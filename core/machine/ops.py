"""The operation codes. A code is never reused, and a new one needs a new `COMMAND_VERSION`."""

from typing import Final

OPEN_SESSION: Final = 1
CLOSE_SESSION: Final = 2

PUT: Final = 10
DELETE: Final = 11
DELETE_PREFIX: Final = 12
COMPARE_AND_SET: Final = 13
TXN: Final = 14
GET: Final = 15
"""Like RANGE, valid only inside a transaction. Ordinary reads do not go through the log."""
RANGE: Final = 16
PUT_STAMPED: Final = 17
"""Since version 2."""
COLLECT_TOMBSTONES: Final = 18
"""Since version 9."""
INCREMENT: Final = 19
"""Since version 10."""
EXTEND: Final = 9
"""Since version 12."""
KEY_WRITES: Final = (PUT, DELETE, DELETE_PREFIX, COMPARE_AND_SET, INCREMENT, EXTEND)
"""The writes that begin with a namespace and a key, and that clients may send."""
OF_KEYS: Final = (*KEY_WRITES, GET, RANGE)

LEASE_GRANT: Final = 20
LEASE_REVOKE: Final = 21
LEASE_EXPIRE: Final = 22

LOCK_ACQUIRE: Final = 30
LOCK_RELEASE: Final = 31

ELECTION_CAMPAIGN: Final = 40
ELECTION_RESIGN: Final = 41
ELECTION_PROCLAIM: Final = 42
SHARDS_EXCHANGE: Final = 43
"""Since version 12."""

NAME_REGISTER: Final = 50
NAME_UNREGISTER: Final = 51
NAME_UPDATE_META: Final = 52

AGENT_START: Final = 60
"""The agent operations were added in version 3."""
AGENT_BIND: Final = 61
AGENT_STOP: Final = 62
AGENT_UPDATE: Final = 63
AGENT_COMMIT: Final = 64
AGENT_OWN: Final = 65
AGENT_LINK: Final = 66
AGENT_MONITOR: Final = 67
AGENT_SWEEP: Final = 68

ONCE: Final = 80
"""The two request ID operations were added in version 4."""
TURN_REQUESTS: Final = 81
FORGET_REQUESTS: Final = 82
"""Since version 8."""

TICK: Final = 90
"""Since version 5."""

JOBS_PUT: Final = 100
"""The job operations were added in version 6."""
JOBS_EXCHANGE: Final = 101
JOB_RETRY: Final = 102
JOB_CANCEL: Final = 103
JOBS_RULES: Final = 104
JOBS_PURGE: Final = 105
JOBS_SWEEP: Final = 106
JOBS_EXPIRE: Final = 107
JOBS_DELIVER: Final = 108
JOB_FINISH: Final = 109
"""Valid only inside a transaction. Since version 9."""

PUT_CHUNK: Final = 110
"""The two operations for large values were added in version 7."""
WITH_UPLOADS: Final = 111

NO_VALUE: Final = -2
"""As the `version` of `put_stamped`: the key must be missing or deleted. Since version 9."""
REPORT_VALUE: Final = -3
"""The same argument: any version, and the result says if the key had a value. Since version 12."""
