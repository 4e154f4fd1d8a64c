"""The replicated state machine. It is deterministic and does no I/O.

Every host applies the same entries to its `Machine` and gets the same state, results and digest,
regardless of its clock, hash seed, flushes and restarts. The state is kept in the store that is
passed in, not in memory. Start with `machine.py`. The commands and their results are described in
`docs/internals/formats.md`.
"""
