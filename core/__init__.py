"""The bottom layer: clocks, value encoding, storage, connections, the Raft group, its state machine
and its API.

This layer knows nothing of agents' runtime, consistency levels, HTTP or chaos tests. `group`
imports `raft`, which imports `machine`, `storage` and `wire`. Those three do not import each other,
and all may import the top-level modules. See `docs/internals/architecture.md` and
`docs/internals/raft.md`.
"""
