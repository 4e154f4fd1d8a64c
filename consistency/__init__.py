"""Stores with a consistency level per update, and the caches, event logs and checkers around them.

A key exists on two planes: as a record in the Raft group, and in this host's replica of the stores.
Programs call the `store` package. The decision logic (`replica`, `merkle`, `ring`, `crdt`,
`versions`, `check`) does no I/O: clocks, random generators, disks and connections are passed in.
`docs/reference/stores.md` lists the guarantees, and `docs/internals/architecture.md` describes the
design.
"""
