"""The handles of keys, leases, locks, elections, names and limits, built on `core/group`."""
