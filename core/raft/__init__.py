"""The Raft implementation: quorate's own rules, journal and driver on PySyncObj's node class.

Start with `driver.py`, which defines the order of all work. The Raft rules are in `follower.py`,
`elections.py`, `leader.py`, `leadership_transfer.py` and `membership.py`, each a subclass of the
one before. `engine_base.py` connects them to PySyncObj, called "the base". Messages leave through a
`Net` that the host passes in. `docs/raft.md` lists the base's hazards (S1, S2, ...) and where each
is fixed.
"""
