"""The store API: reads, writes, receipts and CRDT handles.

Start with `store.py`, then `writes.py` and `reads.py`. `visible_state.py` combines the two planes.
"""
