"""The API of the Raft group: keys, names, leases, locks, elections, barriers, limits and breakers.

Every call ends by its deadline and reports whether it happened. A command takes effect once,
however often it is sent. A cancelled or abandoned call leaks nothing. This package uses only the
driver's `submit` and `read_index`, and the state machine's results and reads. Start with
`group.py`, `proposer.py` and the table in `failure_rules.py`.
"""
