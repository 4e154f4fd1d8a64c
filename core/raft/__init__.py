"""The Raft implementation: quorate's own rules, journal and driver on PySyncObj's node class.

Start with `driver.py`, which defines the order of all work, and `node.py`, which composes the Raft
rules. `node_state.py` connects them to PySyncObj, called "the base". `docs/internals/raft.md` lists
the node's parts, the base's hazards (S1, S2, ...) and where each is fixed.
"""
