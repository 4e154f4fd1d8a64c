"""The calls with which a client uses the Raft group: keys, names, locks, elections and leases.

They have no routes. A client runs the same `KV`, `Registry` and `Leases` classes as a host, and
sends their commands and reads through these calls.
"""

from quorate.hosts.operations.operation import ClientCall

CLIENT_HANDLERS = "group"
CLIENT_CALLS = (
    ClientCall("pulse"),
    ClientCall("health"),
    ClientCall("group.identity", handler="group_identity:identity"),
    ClientCall("group.leader"),
    ClientCall("group.has_lost"),
    ClientCall("group.lasting_errors", role="application"),
    ClientCall("group.propose", writes=True),
    ClientCall("group.forget", role="application"),
    ClientCall("group.time", handler="group:read_time"),
    ClientCall("group.read"),
    ClientCall("group.ready"),
    ClientCall("group.watch"),
    ClientCall("group.watch_keys"),
    ClientCall("group.granted"),
    ClientCall("group.elected"),
    ClientCall("leases.renew", role="application"),
)
