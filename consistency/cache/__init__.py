"""Cluster-wide caches, and the local layer of a store.

Cache entries are stored in the Raft group. A record's revision serves as its generation: revisions
never repeat, so invalidation is a plain delete. Each caller gets its own decoded copy of a value.
"""
