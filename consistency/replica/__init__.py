"""The store replica of one host. Updates go to memory, then to the log, then to the other owners.

Invariants:
- An acknowledged durable update is on this disk and eventually reaches every owner of its key.
- `applied[actor]` never claims an update that is not on this disk.
- The same updates give identical states, in any order of arrival.

Start with `components.py`, then `local_writes.py`, `redo_log.py` and `outgoing.py`.
"""
