"""The subject `group`: linearizable keys, leases, locks and membership of the Raft group."""
