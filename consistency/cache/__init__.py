"""The local, shared and persistent layers of a store, and cluster-wide caches.

Cache entries are stored in the Raft group. A record's revision serves as its generation: revisions
never repeat, so invalidation is a plain delete. Each caller gets its own decoded copy of a value.
"""
